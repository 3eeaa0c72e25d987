#include "server/common/threads/snapshotter.h"

#include <openssl/evp.h>

#include <chrono>
#include <utility>

#include "raft/base/server_bug.h"
#include "server/common/obs/logging.h"
#include "server/common/system/gradual_release.h"
#include "server/common/threads/background_pacer.h"
#include "server/common/threads/snapshot_point.h"
#include "storage/backup/backup.h"
#include "storage/fs/disk_budget.h"
#include "storage/snapshot/saved_snapshot.h"

namespace rallypoint::server {
namespace {
constexpr size_t kPartBytes = 256 << 10;
/// A snapshot that was begun so often may expire in a part of the usual time.
constexpr unsigned kRefusedTries = 3;
constexpr int64_t kEarlyExpiryDivisor = 6;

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
  while (!stopping_)
    for (auto& job : jobs_.take()) job();
}

void Snapshotter::make(std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta, const SnapshotOrder& order) {
  // The view is taken here, on the node loop, so that it is exactly the state at `meta`.
  std::shared_ptr<storage::EngineView> view = callbacks_.open_view(*engine);
  jobs_.post([this, engine = std::move(engine), view = std::move(view), meta, order]() mutable {
    remove_outgoing();
    const bool takes_files = callbacks_.read_files && callbacks_.files_format <= order.format;
    auto made = takes_files ? link_files(*engine, suspects_damage_ || !order.is_verified_by_followers) : dump_rows(*view, meta, order);
    if (const Code code = made.status().code(); takes_files && code != Code::kOk && code != Code::kDataLoss && code != Code::kCancelled) {
      log_warning("the files of the state can't be linked, so a follower gets its rows", {{"error", made.status()}});
      remove_outgoing();
      made = dump_rows(*view, meta, order);
    }
    view.reset();  // before its engine
    engine.reset();
    if (!made.is_ok()) return remove_outgoing(), callbacks_.failed(made.status());
    suspects_damage_ = false;
    may_take_space_ = true;
    log_info("made a snapshot for a follower",
             {{"index", made->meta.index.value()}, {"bytes", made->size}, {"content", reader_->is_folder() ? "files" : "rows"}});
    callbacks_.ready(std::move(*made));
  });
}

Result<raft::SnapshotReady> Snapshotter::link_files(storage::Engine& engine, bool verifies) {
  path_ = directory_ + "/outgoing" + std::string(storage::kUnfinishedSuffix);
  RALLY_RETURN_IF_ERROR(file_system_.remove_all(path_));  // An earlier removal may have failed.
  RALLY_RETURN_IF_ERROR(file_system_.create_directories(path_));
  RALLY_RETURN_IF_ERROR(engine.link_files(path_ + "/files"));
  const auto meta = callbacks_.read_files(path_ + "/files", verifies, [this] { return is_stop_requested_.load(); });
  if (!meta.is_ok()) return meta.status();
  auto reader = storage::SnapshotReader::open_folder(file_system_, path_ + "/files", point_of(*meta));
  if (!reader.is_ok()) return reader.status();
  reader_ = std::move(*reader);
  return raft::SnapshotReady{*meta, reader_->bytes(), callbacks_.files_format};
}

Status Snapshotter::check_room(storage::DiskUse use, uint64_t dump_bytes) const {
  return storage::DiskBudget::of(file_system_, directory_).check(use, "a snapshot in " + directory_, dump_bytes);
}

Result<raft::SnapshotReady> Snapshotter::dump_rows(const storage::EngineView& view, const raft::SnapshotMeta& meta, const SnapshotOrder& order) {
  RALLY_RETURN_IF_ERROR(check_room(order.use, order.bytes_min));
  is_essential_dump_ = order.use == storage::DiskUse::kEssential;
  auto written = storage::write_snapshot(file_system_, directory_, point_of(meta), view, [this] { return is_stop_requested_.load(); }, order.use);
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
  sending_.clear();
  is_essential_dump_ = false;
  idle_since_.reset();
  if (path_.empty()) return;
  if (const Status status = file_system_.remove_all(std::exchange(path_, {})); !status.is_ok())
    log_warning("an old snapshot can't be removed", {{"error", status}});
}

void Snapshotter::read(const raft::SnapshotRead& request) {
  jobs_.post([this, request] { do_read(request); });
}

void Snapshotter::discard() {
  jobs_.post([this] { remove_outgoing(); });
}

/// A snapshot that has been damaged on this disk would be refused at every try.
void Snapshotter::begin_sending(NodeId follower) {
  const bool is_first = sending_.empty();
  Sending& sending = sending_[follower];
  ++sending.tries;
  const bool may_have_refused = std::exchange(sending.has_last_piece, false);
  sending.has_begun_again |= may_have_refused;
  Status status;
  if (!reader_->is_folder() && !is_first) status = storage::verify_snapshot(file_system_, path_).status();
  if (reader_->is_folder() && may_have_refused)
    status = callbacks_.read_files(path_ + "/files", /*verifies=*/true, [this] { return is_stop_requested_.load(); }).status();
  if (status.is_ok() || is_stop_requested_) return;
  log_error("a snapshot for a follower has been damaged on this disk; a new one is made", {{"error", status}});
  suspects_damage_ = true;
  remove_outgoing();
}

void Snapshotter::do_read(const raft::SnapshotRead& request) {
  raft::SnapshotBytes answer{request.to, request.index, request.offset, {}, false, true};
  const bool is_newest = reader_ != nullptr && reader_->point().index == request.index;
  if (is_newest && request.offset == 0) begin_sending(request.to);
  // Two dumps of the same index need not be equal byte for byte: no follower gets a mixture.
  if (!is_newest || !sending_.contains(request.to)) return callbacks_.bytes(std::move(answer));
  const auto piece = reader_->read(request.offset, request.bytes);
  if (!piece.is_ok()) {
    suspects_damage_ = true;
    return callbacks_.bytes(std::move(answer));
  }
  Sending& sending = sending_[request.to];
  const uint64_t end = request.offset + piece->data.size();
  // While a follower verifies its first copy, Raft sends the unanswered piece again.
  const bool may_be_verifying = sending.has_last_piece && !sending.has_begun_again;
  if (end > sending.bytes_max || may_be_verifying || RALLY_SERVER_BUG(kSnapshotNeverExpires)) idle_since_.reset();
  sending.bytes_max = std::max(sending.bytes_max, end);
  sending.has_last_piece |= piece->last;
  callbacks_.bytes({request.to, request.index, request.offset, piece->data, piece->last, false});
}

void Snapshotter::free_space(bool is_disk_short, const Clock& time, Duration expiry) {
  if (!may_take_space_.exchange(false)) return;
  jobs_.post([this, is_disk_short, &time, expiry] {
    if (!idle_since_) idle_since_ = time.monotonic();
    const Duration idle = time.monotonic() - *idle_since_;
    if (idle >= expiry || (idle.us >= expiry.us / kEarlyExpiryDivisor && is_refused_and_outdated())) remove_outgoing();
    if (is_disk_short) give_way();
    may_take_space_ = reader_ != nullptr || !saving_.empty();
  });
}

uint64_t Snapshotter::outgoing_bytes() const {
  if (reader_ == nullptr) return 0;
  if (!reader_->is_folder()) return reader_->bytes();
  const auto linked = file_system_.list(path_ + "/files"), live = file_system_.list(in_use_.back());
  if (!linked.is_ok() || !live.is_ok()) return reader_->bytes();
  uint64_t bytes = 0;
  for (const std::string& name : *linked) {
    if (std::ranges::binary_search(*live, name)) continue;
    if (const auto size = file_system_.size_of_all(path_ + "/files/" + name); size.is_ok()) bytes += *size;
  }
  return bytes;
}

/// The followers may have room for a new one, because much data has left the engine since this one was made.
bool Snapshotter::is_refused_and_outdated() const {
  const auto has_refused = [](const auto& one) { return one.second.tries >= kRefusedTries; };
  return !sending_.empty() && reader_->is_folder() && std::ranges::all_of(sending_, has_refused) && outgoing_bytes() > reader_->bytes() / 4;
}

void Snapshotter::give_way() {
  const auto budget = storage::DiskBudget::of(file_system_, directory_);
  if (!budget.is_short()) return;
  // A backup soon frees its space, so it must not cost a follower its snapshot.
  if (!budget.is_full() && budget.free_bytes + largest_backup_bytes_ >= budget.resume_bytes()) return;
  if (const uint64_t bytes = outgoing_bytes(); !budget.is_negligible(bytes) && !is_essential_dump_ && !RALLY_SERVER_BUG(kSnapshotNeverExpires)) {
    log_warning("deleted the snapshot for a follower, because the disk needs its space", {{"bytes", bytes}});
    return remove_outgoing();
  }
  if (!budget.is_full()) return;
  for (const auto& [id, saving] : saving_) {
    SharedDump& dump = *saving->dump;
    if (dump.file_ == nullptr || budget.is_negligible(dump.bytes_)) continue;
    dump.status_ = storage::lack_of_room("the snapshot in " + directory_ + " was deleted, because the disk needs its space; free or add space on this disk, or ask another member");
    dump.file_.reset();
    (void)file_system_.remove_all(dump.directory_);
  }
  note_largest_backup();
}

void Snapshotter::note_largest_backup() {
  uint64_t bytes = 0;
  for (const auto& [id, saving] : saving_)
    if (saving->dump->file_ != nullptr) bytes = std::max(bytes, saving->dump->bytes_);
  largest_backup_bytes_ = bytes;
}

void Snapshotter::verify(StagedSnapshot snapshot) {
  jobs_.post([this, snapshot = std::move(snapshot)]() mutable {
    if (RALLY_SERVER_BUG(kReceivedFilesUnchecked)) return callbacks_.verified(std::move(snapshot));
    const auto found = callbacks_.read_files(snapshot.folder, /*verifies=*/true, [this] { return is_stop_requested_.load(); });
    snapshot.status = found.status();
    if (found.is_ok() && (found->index != snapshot.meta.index || found->term != snapshot.meta.term))
      snapshot.status = Status::data_loss("its state is at index " + std::to_string(found->index.value()) + ", but it was sent as " +
                                          std::to_string(snapshot.meta.index.value()));
    callbacks_.verified(std::move(snapshot));
  });
}

void Snapshotter::serve(const SnapshotJob& job, std::shared_ptr<storage::Engine> engine, const raft::SnapshotMeta& meta) {
  if (job.what == SnapshotJob::What::kNext) return jobs_.post([this, id = job.id] { give_part(id); });
  if (job.what == SnapshotJob::What::kEnd) return jobs_.post([this, id = job.id] { end_saving(id); });
  std::shared_ptr<storage::EngineView> view = callbacks_.open_view(*engine);
  jobs_.post([this, job, engine = std::move(engine), view = std::move(view), meta]() mutable {
    SharedDump& dump = *job.dump;
    if (dump.clients_++ == 0) {
      dump.directory_ = directory_ + "/save-" + std::to_string(job.id) + std::string(storage::kUnfinishedSuffix);
      dump.status_ = check_room(storage::DiskUse::kBackup, job.bytes_min);
      if (dump.status_.is_ok()) largest_backup_bytes_ = UINT64_MAX;
      if (dump.status_.is_ok()) dump.status_ = write_dump(dump, *view, meta);
      may_take_space_ = true;
    }
    view.reset();  // before its engine
    engine.reset();
    auto saving = std::make_unique<Saving>();
    saving->dump = job.dump;
    EVP_DigestInit_ex(saving->digest.get(), EVP_sha256(), nullptr);
    saving_[job.id] = std::move(saving);
    note_largest_backup();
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
  {
    const GradualRelease release(dump.path_, [this] { return is_stop_requested_ || has_work(); });
    dump.file_.reset();
    (void)file_system_.remove_all(dump.directory_);
  }
  note_largest_backup();
}

void Snapshotter::load(const raft::SnapshotMeta& meta) {
  newest_received_ = meta.index.value();
  jobs_.post([this, meta] {
    if (meta.index.value() != newest_received_) return;  // its file may be gone
    if (Status status = do_load(meta); !status.is_ok()) callbacks_.fatal(status);
  });
}

Status Snapshotter::do_load(const raft::SnapshotMeta& meta) {
  remove_outgoing();  // It is older, and would keep the files of the replaced state.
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
