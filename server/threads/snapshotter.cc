#include "server/threads/snapshotter.h"

#include <openssl/evp.h>

#include <chrono>
#include <utility>

#include "server/obs/logging.h"
#include "server/system/gradual_release.h"
#include "server/threads/background_pacer.h"
#include "server/threads/snapshot_point.h"
#include "storage/backup/backup.h"
#include "storage/snapshot/saved_snapshot.h"

namespace rallypoint::server {
namespace {
constexpr size_t kPartBytes = 256 << 10;
/// A snapshot for followers takes as much space as the state, sooner or later, so it goes when nobody has read it for so long.
constexpr std::chrono::seconds kUnreadSnapshotTime{30};
uint64_t padded(uint64_t bytes) { return (bytes + storage::kSnapshotPadBytes - 1) / storage::kSnapshotPadBytes * storage::kSnapshotPadBytes; }
}  // namespace

/// How far one client has read.
struct Snapshotter::Saving {
  std::shared_ptr<SharedDump> dump;
  uint64_t offset = 0;
  std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> digest{EVP_MD_CTX_new(), EVP_MD_CTX_free};
};

Snapshotter::Snapshotter(storage::FileSystem& file_system, storage::StateDirectory state, Callbacks callbacks)
    : file_system_(file_system), state_(std::move(state)), directory_(state_.snapshots()), in_use_{state_.current().path}, callbacks_(std::move(callbacks)) {}

Snapshotter::~Snapshotter() { stop(); }

void Snapshotter::start() {
  thread_ = std::thread([this] { run(); });
}

void Snapshotter::stop() {
  is_stop_requested_ = true;
  if (!thread_.joinable()) return;
  jobs_.post([this] { stopping_ = true; });
  thread_.join();
  while (!saving_.empty()) end_saving(saving_.begin()->first);
}

void Snapshotter::run() {
  while (!stopping_) {
    auto jobs = path_.empty() ? jobs_.take() : jobs_.take_until(std::chrono::steady_clock::now() + kUnreadSnapshotTime);
    if (jobs.empty()) remove_outgoing();
    for (auto& job : jobs) job();
  }
}

void Snapshotter::make(std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta, uint32_t format) {
  // The view is taken here, on the node loop, so that it is exactly the state at `meta`.
  std::shared_ptr<storage::EngineView> view = callbacks_.open_view(*engine);
  jobs_.post([this, engine = std::move(engine), view = std::move(view), meta, format]() mutable {
    remove_outgoing();
    const bool takes_files = callbacks_.link_files && callbacks_.files_format <= format;
    auto made = takes_files ? link_files(*engine) : dump_rows(*view, meta);
    if (const Code code = made.status().code(); takes_files && code != Code::kOk && code != Code::kDataLoss && code != Code::kCancelled) {
      log_warning("the files of the state can't be linked, so a follower gets its rows", {{"error", made.status()}});
      remove_outgoing();
      made = dump_rows(*view, meta);
    }
    view.reset();  // before its engine
    engine.reset();
    if (!made.is_ok()) return remove_outgoing(), callbacks_.failed(made.status());
    is_checked_ = true;
    ++dumps_;
    log_info("made a snapshot for a follower",
             {{"index", made->meta.index.value()}, {"bytes", made->size}, {"content", reader_->is_folder() ? "files" : "rows"}});
    callbacks_.ready(std::move(*made));
  });
}

Result<raft::SnapshotReady> Snapshotter::link_files(storage::Engine& engine) {
  path_ = directory_ + "/outgoing" + std::string(storage::kUnfinishedSuffix);
  RALLY_RETURN_IF_ERROR(file_system_.create_directories(path_));
  const auto meta = callbacks_.link_files(engine, path_ + "/files", [this] { return is_stop_requested_.load(); });
  if (!meta.is_ok()) return meta.status();
  auto reader = storage::SnapshotReader::open_folder(file_system_, path_ + "/files", point_of(*meta));
  if (!reader.is_ok()) return reader.status();
  reader_ = std::move(*reader);
  return raft::SnapshotReady{*meta, reader_->bytes(), callbacks_.files_format};
}

Result<raft::SnapshotReady> Snapshotter::dump_rows(const storage::EngineView& view, const raft::SnapshotMeta& meta) {
  auto written = storage::write_snapshot(file_system_, directory_, point_of(meta), view, [this] { return is_stop_requested_.load(); });
  if (!written.is_ok()) return written.status();
  path_ = written->path;
  auto reader = storage::SnapshotReader::open(file_system_, path_);
  if (!reader.is_ok()) return reader.status();
  reader_ = std::move(*reader);
  return raft::SnapshotReady{meta, written->bytes};
}

/// Only the last one that was made here: a snapshot that was received may still have to be loaded.
void Snapshotter::remove_outgoing() {
  reader_.reset();
  if (path_.empty()) return;
  if (const Status status = file_system_.remove_all(std::exchange(path_, {})); !status.is_ok())
    log_warning("an old snapshot can't be removed", {{"error", status}});
}

void Snapshotter::read(const raft::SnapshotRead& request) {
  jobs_.post([this, request] { do_read(request); });
}

void Snapshotter::do_read(const raft::SnapshotRead& request) {
  raft::SnapshotBytes answer{request.to, request.index, request.offset, {}, false, true};
  // What has rotted here since it was written would end the follower that gets it, and the next try as well.
  const bool begins = request.offset == 0;
  if (begins && reader_ != nullptr && !std::exchange(is_checked_, false)) {
    // A folder's files are those of the state, which has its own checks, and they are here only for a short time.
    if (auto whole = reader_->is_folder() ? storage::SnapshotInfo() : storage::verify_snapshot(file_system_, path_); !whole.is_ok()) {
      log_error("a snapshot for a follower has been damaged on this disk; a new one is made", {{"error", whole.status()}});
      reader_.reset();
    }
  }
  if (begins) begun_[request.to] = dumps_;
  // Two dumps of the same index need not be equal byte for byte: no follower gets a mixture.
  if (reader_ != nullptr && reader_->point().index == request.index && begun_[request.to] == dumps_) {
    if (auto piece = reader_->read(request.offset, request.bytes); piece.is_ok()) {
      answer.data = piece->data;
      answer.last = piece->last;
      answer.failed = false;
    }
  }
  callbacks_.bytes(std::move(answer));
}

void Snapshotter::serve(const SnapshotJob& job, std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta) {
  if (job.what == SnapshotJob::What::kNext) return jobs_.post([this, id = job.id] { give_part(id); });
  if (job.what == SnapshotJob::What::kEnd) return jobs_.post([this, id = job.id] { end_saving(id); });
  std::shared_ptr<storage::EngineView> view = callbacks_.open_view(*engine);
  jobs_.post([this, job, engine = std::move(engine), view = std::move(view), meta]() mutable {
    SharedDump& dump = *job.dump;
    if (dump.clients_++ == 0) {
      dump.directory_ = directory_ + "/save-" + std::to_string(job.id) + std::string(storage::kUnfinishedSuffix);
      dump.status_ = write_dump(dump, *view, meta);
    }
    view.reset();  // before its engine
    engine.reset();
    auto saving = std::make_unique<Saving>();
    saving->dump = job.dump;
    EVP_DigestInit_ex(saving->digest.get(), EVP_sha256(), nullptr);
    saving_[job.id] = std::move(saving);
    give_part(job.id);
  });
}

Status Snapshotter::write_dump(SharedDump& dump, const storage::EngineView& view, const raft::SnapshotMeta& meta) {
  BackgroundPacer pacer(dump.applied_);
  const auto path = storage::write_backup(file_system_, dump.directory_, point_of(meta), view, [&] {
    BackgroundPacer::step();
    return dump.is_abandoned_ || is_stop_requested_;
  });
  if (!path.is_ok()) return path.status();
  auto file = file_system_.open(*path, storage::FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  dump.file_ = std::move(*file);
  dump.path_ = *path;
  const auto bytes = dump.file_->size();
  if (bytes.is_ok()) dump.bytes_ = *bytes;
  return bytes.status();
}

void Snapshotter::end_saving(uint64_t id) {
  const auto saving = saving_.extract(id);
  if (saving.empty()) return;
  SharedDump& dump = *saving.mapped()->dump;
  if (--dump.clients_ != 0) return;
  const GradualRelease release(dump.path_, [this] { return is_stop_requested_ || has_work(); });
  dump.file_.reset();
  (void)file_system_.remove_all(dump.directory_);
}

void Snapshotter::load(const raft::SnapshotMeta& meta) {
  newest_received_ = meta.index.value();
  jobs_.post([this, meta] {
    if (meta.index.value() != newest_received_) return;  // its file may be gone
    if (Status status = do_load(meta); !status.is_ok()) callbacks_.fatal(status);
  });
}

Status Snapshotter::do_load(const raft::SnapshotMeta& meta) {
  auto engine = state_.install(point_of(meta), callbacks_.open_engine);
  if (!engine.is_ok()) return engine.status();
  in_use_.push_back(state_.current().path);
  log_info("installed a snapshot", {{"index", meta.index.value()}});
  RALLY_RETURN_IF_ERROR(callbacks_.installed(std::move(*engine), meta));
  return storage::remove_snapshots(file_system_, directory_, meta.index);
}

void Snapshotter::retire(std::shared_ptr<void> state) {
  jobs_.post([this, state = std::move(state)]() mutable {
    state.reset();
    if (Status status = file_system_.remove_all(in_use_.front()); !status.is_ok())
      log_warning("the state before the snapshot can't be removed", {{"path", in_use_.front()}, {"error", status}});
    in_use_.pop_front();
  });
}

void Snapshotter::give_part(uint64_t id) {
  auto it = saving_.find(id);
  if (it == saving_.end()) return;
  Saving& saving = *it->second;
  if (!saving.dump->status_.is_ok()) return callbacks_.part({id, saving.dump->status_, {}, 0, true});
  const SharedDump& dump = *saving.dump;
  SnapshotPart part{id, {}, {}, 0, saving.offset >= dump.bytes_};
  if (part.is_last) {
    part.bytes.resize(storage::kSnapshotDigestBytes);
    EVP_DigestFinal_ex(saving.digest.get(), reinterpret_cast<unsigned char*>(part.bytes.data()), nullptr);
  } else if (auto piece = dump.file_->read_at(saving.offset, kPartBytes); piece.is_ok() && !piece->empty()) {
    saving.offset += piece->size();
    part.bytes = std::move(*piece);
    if (saving.offset >= dump.bytes_) part.bytes.resize(part.bytes.size() + padded(saving.offset) - saving.offset);
    else part.remaining_bytes = padded(dump.bytes_) - saving.offset;
    EVP_DigestUpdate(saving.digest.get(), part.bytes.data(), part.bytes.size());
  } else {
    part.status = piece.is_ok() ? Status::data_loss("the snapshot in " + dump.directory_ + " became shorter while it was sent") : piece.status();
  }
  callbacks_.part(std::move(part));
}

}  // namespace rallypoint::server
