#include "storage/mvcc/pieces.h"

#include "raft/base/yield.h"
#include "storage/mvcc/row.h"

namespace rallypoint::mvcc {
namespace {

/// A read from the engine counts as copying this much more.
constexpr size_t kLoadedRowBytes = 4 << 10;
constexpr size_t kPrefetchedRows = 8;

}  // namespace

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
    if (joined_.size() - before + loaded_.size() * kLoadedRowBytes >= bytes_max) return false;
    if (next_row_ + kPrefetchedRows < piece.rows.size())
      prefetch_row(piece.rows[next_row_ + kPrefetchedRows].bytes, 512);
    if (next_row_ < piece.rows.size()) {
      RALLY_RETURN_IF_ERROR(join_row(piece.field, std::move(piece.rows[next_row_++])));
    } else {
      joined_ += std::exchange(piece, {}).text;
      ++next_piece_;
      next_row_ = 0;
    }
  }
  return true;
}

Status Pieces::join_row(uint32_t field, Row row) {
  yield_point();
  if (row.bytes.empty()) {
    Result<Bytes> read = read_row(*engine_, row.revision, row.crc);
    if (!read.is_ok()) return read.status();
    row.bytes = std::move(*read);
    loaded_.push_back(row);
    if (--missing_rows_ == 0) engine_.reset();
  }
  wire::append_message(joined_, field, row.bytes.view());
  return Status::ok();
}

}  // namespace rallypoint::mvcc
