#include "server/common/threads/log_loop.h"

#include <pthread.h>

#include <chrono>

#include "raft/base/server_bug.h"
#include "server/common/obs/logging.h"
#include "server/common/threads/snapshot_point.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {
namespace {
using SteadyClock = std::chrono::steady_clock;
/// So long nothing came: time to mark the log as durable.
constexpr auto kIdle = std::chrono::milliseconds(5);
/// A disk that takes longer must not hold up the node loop.
constexpr Duration kQuick = Duration::millis(1);
/// Nor one that stalled a moment ago.
constexpr Duration kStall = Duration::millis(50), kStallCounts = Duration::seconds(10);
/// Nor may a large write.
constexpr size_t kQuickBytes = 256 << 10;

}  // namespace

LogLoop::LogLoop(storage::FileSystem& file_system, std::unique_ptr<storage::Wal> wal, std::string snapshots, Callbacks callbacks,
                 const Clock& time)
    : file_system_(file_system), wal_(std::move(wal)), snapshots_(std::move(snapshots)), callbacks_(std::move(callbacks)), time_(time),
      files_(*wal_, [this](const Status& status) {
        const std::lock_guard lock(log_mutex_);
        if (!has_failed_) fail(status);
      }) {}

LogLoop::~LogLoop() { stop(); }

void LogLoop::start() {
  files_.start();
  thread_ = std::thread([this] { run(); });
  ::pthread_setname_np(thread_.native_handle(), "log");
}

void LogLoop::stop() {
  if (!thread_.joinable()) return;
  post({{}, true});
  thread_.join();
  files_.stop();
  (void)wal_->kept().remove_leftovers();  // An older release would keep them for ever.
}

void LogLoop::submit(std::vector<raft::Write>&& writes) { post({std::move(writes), false}); }

void LogLoop::post(Item item) {
  ++queued_;
  mailbox_.post(std::move(item));
}

bool LogLoop::write_now(std::vector<raft::Write>& writes) {
  if (queued_ != 0) return false;
  size_t bytes = 0;
  for (const raft::Write& write : writes) {
    if (write.chunk || write.compact_to) return false;
    for (const raft::Entry& entry : write.entries) bytes += entry.payload.size();
  }
  std::unique_lock lock(log_mutex_, std::try_to_lock);
  if (!lock || has_failed_ || bytes > kQuickBytes || usual_ > kQuick || time_.monotonic() < slow_until_) return false;
  if (Status status = append(writes); !status.is_ok()) return fail(status), false;
  written_now_ = true;
  lock.unlock();
  if (asleep_.exchange(false)) post({});
  return true;
}

void LogLoop::run() {
  bool must_mark = true;
  for (;;) {
    std::vector<Item> items = must_mark ? mailbox_.take_until(SteadyClock::now() + kIdle) : mailbox_.take();
    std::lock_guard lock(log_mutex_);
    if (has_failed_) return;
    if (items.empty()) {
      must_mark = std::exchange(written_now_, false);
      if (must_mark) continue;
      if (const Status status = wal_->mark(); !status.is_ok()) return fail(status);
      asleep_ = true;
      continue;
    }
    must_mark = true;
    if (!run(std::move(items))) return;
  }
}

void LogLoop::fail(const Status& status) {
  has_failed_ = true;
  callbacks_.fatal(status);
}

Result<bool> LogLoop::tidy_up() {
  RALLY_RETURN_IF_ERROR(wal_->mark());
  return files_.step();
}

/// false: the loop ends.
bool LogLoop::run(std::vector<Item> items) {
  if (has_failed_) return false;
  bool stop = false;
  std::vector<raft::Write> writes;
  for (Item& item : items) {
    stop |= item.stop;
    if (writes.empty()) writes = std::move(item.writes);
    else std::move(item.writes.begin(), item.writes.end(), std::back_inserter(writes));
  }
  if (Status status = handle(writes); !status.is_ok()) return fail(status), false;
  queued_ -= static_cast<int>(items.size());
  return !stop;
}

Status LogLoop::handle(std::vector<raft::Write>& writes) {
  std::vector<raft::Write> run;  // up to the next chunk
  for (raft::Write& write : writes) {
    const bool has_chunk = write.chunk.has_value();
    run.push_back(std::move(write));
    if (!has_chunk) continue;
    RALLY_RETURN_IF_ERROR(append(run));
    const raft::SnapshotChunk chunk = *run.back().chunk;
    const raft::WriteNumber number = run.back().number;
    run.clear();
    RALLY_RETURN_IF_ERROR(take_chunk(chunk));
    callbacks_.persisted(number);
  }
  if (run.empty()) return Status::ok();
  RALLY_RETURN_IF_ERROR(append(run));
  callbacks_.persisted(run.back().number);
  return files_.is_running() ? Status::ok() : wal_->kept().remove_next().status();
}

raft::LogEntries LogLoop::read(const raft::LogRead& request) const {
  auto entries = wal_->kept().read(request.first, request.last, request.bytes);
  if (entries.is_ok()) return {request.to, request.first, std::move(*entries)};
  log_warning("a follower can't get its entries from the log on this disk, so it gets a snapshot", {{"error", entries.status()}});
  return {request.to, request.first, {}};
}

Status LogLoop::append(const std::vector<raft::Write>& run) {
  const Instant began = time_.monotonic();
  const size_t segments = wal_->segment_count();
  if (Status status = wal_->append(run); !status.is_ok())
    return RALLY_SERVER_BUG(kFullDiskIgnored) && status.code() == Code::kResourceExhausted ? Status::ok() : status;
  if (RALLY_SERVER_BUG(kSyncErrorIgnored)) (void)wal_->sync();
  else if (!RALLY_SERVER_BUG(kLogNotSynced)) RALLY_RETURN_IF_ERROR(wal_->sync());
  uint64_t bytes = 0;
  const raft::Write* cut = nullptr;
  for (const raft::Write& write : run) {
    for (const raft::Entry& entry : write.entries) bytes += entry.payload.size();
    if (write.compact_to) cut = &write;
  }
  stats_.bytes += bytes;
  const Duration taken = time_.monotonic() - began;
  stats_.syncs.add(taken);
  usual_.us += (taken.us - usual_.us) / 8;
  if (taken > kStall) slow_until_ = began + taken + kStallCounts;
  if (wal_->segment_count() != segments) files_.wake();
  if (cut == nullptr) return Status::ok();
  if (!files_.is_running()) return wal_->release(cut->compact_to->index, cut->keep_after);
  RALLY_RETURN_IF_ERROR(wal_->retire(cut->compact_to->index, cut->keep_after));
  files_.wake();
  return Status::ok();
}

Status LogLoop::take_chunk(const raft::SnapshotChunk& chunk) {
  using Then = raft::SnapshotChunk::Then;
  if (chunk.last) return install(chunk);
  if (chunk.then == Then::kDiscard || (chunk.offset == 0 && receiver_ != nullptr)) discard_staged();
  const bool follows_failure = chunk.offset != 0 && receiver_ == nullptr;
  if (chunk.then == Then::kDiscard || follows_failure) return Status::ok();

  StagedSnapshot staged{chunk.reception, chunk.meta, std::max<uint64_t>(chunk.size, chunk.offset + chunk.data.size())};
  if (chunk.offset == 0 && !chunk.data.view().starts_with(storage::kFileSetMagic)) {
    // A dump must also be loaded. If need be, the next start deletes the old state for that.
    const Result<uint64_t> old_bytes = file_system_.size_of_all(snapshots_.substr(0, snapshots_.rfind('/')));
    if (old_bytes.is_ok()) staged.bytes += storage::bytes_above(staged.bytes, *old_bytes);
  }
  const auto budget = storage::DiskBudget::of(file_system_, snapshots_);
  staged.status = budget.check(storage::DiskUse::kEssential, "the leader's snapshot", staged.bytes, chunk.offset);
  if (staged.status.is_ok()) staged.status = stage(chunk);
  if (staged.status.is_ok()) {
    if (chunk.then != Then::kCheck) return Status::ok();
    const Result<std::string> folder = receiver_->complete();
    staged.status = folder.status();
    if (folder.is_ok()) staged.folder = *folder;
  }
  if (!staged.status.is_ok()) discard_staged();
  callbacks_.staged(std::move(staged));
  return Status::ok();
}

void LogLoop::discard_staged() {
  if (std::exchange(receiver_, nullptr) == nullptr) return;
  if (const Status status = storage::SnapshotReceiver::discard(file_system_, snapshots_); !status.is_ok())
    log_warning("an unfinished snapshot can't be removed", {{"error", status}});
}

Status LogLoop::stage(const raft::SnapshotChunk& chunk) {
  const storage::SnapshotPoint point = point_of(chunk.meta);
  if (chunk.offset == 0 || receiver_ == nullptr || !(receiver_->point() == point)) {
    if (chunk.offset != 0)
      return Status::internal("a snapshot chunk at offset " + std::to_string(chunk.offset) + " has nothing before it");
    auto begun = storage::SnapshotReceiver::begin(file_system_, snapshots_, point);
    if (!begun.is_ok()) return begun.status();
    receiver_ = std::move(*begun);
    log_info("receiving a snapshot", {{"index", chunk.meta.index.value()}});
  }
  return receiver_->append(chunk.offset, chunk.data.view());
}

Status LogLoop::install(const raft::SnapshotChunk& chunk) {
  RALLY_RETURN_IF_ERROR(stage(chunk));
  auto file = std::exchange(receiver_, nullptr)->finish();
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR(wal_->restart_at(chunk.meta));
  files_.wake();
  // Only a dump has a count of rows.
  if (file->rows == 0) log_info("received a snapshot", {{"index", chunk.meta.index.value()}, {"bytes", file->bytes}});
  else log_info("received a snapshot", {{"index", chunk.meta.index.value()}, {"rows", file->rows}, {"bytes", file->bytes}});
  callbacks_.received(chunk.meta);
  return Status::ok();
}

}  // namespace rallypoint::server
