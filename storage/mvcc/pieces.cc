#include "storage/mvcc/pieces.h"

#include "raft/base/yield.h"
#include "storage/engine/parallel_reads.h"
#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {
namespace {

/// A read from the engine counts as copying this much more.
constexpr size_t kLoadedRowBytes = 4 << 10;
constexpr size_t kPrefetchedRows = 8;

}  // namespace

Status Pieces::load(const storage::Engine& engine, std::span<Row> rows) {
  std::vector<Status> results(rows.size());
  storage::ParallelReads::run(rows.size(), [&](size_t number) {
    Row& row = rows[number];
    Result<Bytes> read = read_row(engine, row.revision, row.crc);
    results[number] = read.status();
    if (read.is_ok()) row.bytes = std::move(*read);
  });
  for (const Status& result : results) RALLY_RETURN_IF_ERROR(result);
  return Status::ok();
}

void Pieces::add(std::string piece) {
  if (piece.empty()) return;
  piece.shrink_to_fit();  // so that size() is the memory in use
  fill(add_gap(), std::move(piece));
}

void Pieces::add(uint32_t field, std::vector<Row> rows, const std::shared_ptr<storage::Engine>& engine) {
  if (rows.empty()) return;
  for (const Row& row : rows) {
    size_ += wire::message_size(field, row.size);
    if (row.bytes.empty() && missing_rows_++ == 0) engine_ = engine;
  }
  rows_ += rows.capacity();
  pieces_.push_back({{}, field, std::move(rows)});
}

void Pieces::set_needed(std::vector<Row> rows, const std::shared_ptr<storage::Engine>& engine) {
  needed_ = std::make_shared<Pieces>();
  needed_->add(/*field=*/1, std::move(rows), engine);
}

size_t Pieces::add_gap() {
  pieces_.emplace_back();
  return pieces_.size() - 1;
}

void Pieces::fill(size_t gap, std::string piece) {
  size_ += piece.size();
  pieces_[gap].text = std::move(piece);
}

Result<bool> Pieces::join(size_t bytes_max) {
  joined_.reserve(size_);
  loaded_.clear();
  const size_t before = joined_.size();
  while (next_piece_ < pieces_.size()) {
    Piece& piece = pieces_[next_piece_];
    const size_t used = joined_.size() - before + loaded_.size() * kLoadedRowBytes;
    if (used >= bytes_max) return false;
    if (next_row_ + kPrefetchedRows < piece.rows.size())
      prefetch_row(piece.rows[next_row_ + kPrefetchedRows].bytes, 512);
    if (next_row_ < piece.rows.size()) {
      yield_point();
      if (piece.rows[next_row_].bytes.empty()) RALLY_RETURN_IF_ERROR(load_next_rows(bytes_max - used));
      wire::append_message(joined_, piece.field, std::exchange(piece.rows[next_row_++].bytes, {}).view());
    } else {
      joined_ += std::exchange(piece, {}).text;
      ++next_piece_;
      next_row_ = 0;
    }
  }
  return true;
}

Status Pieces::load_next_rows(size_t bytes_max) {
  std::vector<Row*> missing;
  size_t bytes = 0;
  for (size_t piece = next_piece_, at = next_row_; piece < pieces_.size() && bytes < bytes_max;
       ++piece, at = 0) {
    for (std::vector<Row>& rows = pieces_[piece].rows; at < rows.size() && bytes < bytes_max; ++at) {
      bytes += rows[at].size + (rows[at].bytes.empty() ? kLoadedRowBytes : 0);
      if (rows[at].bytes.empty()) loaded_.push_back(*missing.emplace_back(&rows[at]));
    }
  }
  const std::span<Row> rows = std::span(loaded_).last(missing.size());
  RALLY_RETURN_IF_ERROR(load(*engine_, rows));
  for (size_t i = 0; i < rows.size(); ++i) missing[i]->bytes = rows[i].bytes;
  if ((missing_rows_ -= rows.size()) == 0) engine_.reset();
  return Status::ok();
}

}  // namespace rallypoint::mvcc
