#include "server/lifecycle/backups/backup_thread.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "server/common/obs/logging.h"
#include "server/common/system/private_files.h"
#include "server/common/threads/background_pacer.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

constexpr Duration kFoundingPause = Duration::millis(100);

/// The leader comes last, because it has the most to do.
std::optional<BackupSchedule::Turn> backup_turn_in(const ClusterView& view) {
  if (!view.has_leader() || !view.unhealthy_reason.empty() || view.members.empty()) return std::nullopt;
  // A state that is in doubt must not push the good backups out.
  if (!view.difference.empty() ||
      std::ranges::count(view.alarms, etcdserverpb::CORRUPT, &ClusterView::Alarm::type) != 0)
    return std::nullopt;
  const auto is_before = [&](const Member& member) {
    return std::pair(member.id == view.leader_id, member.id) < std::pair(view.is_leader(), view.member_id);
  };
  return BackupSchedule::Turn{static_cast<size_t>(std::ranges::count_if(view.members, is_before)),
                              view.members.size()};
}

}  // namespace

void BackupThread::start() {
  if (!options_.backup_dir.empty()) thread_ = std::thread([this] { run(); });
}

void BackupThread::stop() {
  {
    const std::lock_guard lock(mutex_);
    is_stopping_ = true;
  }
  changed_.notify_all();
  if (thread_.joinable()) thread_.join();
}

void BackupThread::describe(ClusterView& view) const {
  if (options_.backup_dir.empty()) return;
  view.backup_interval = options_.backup_interval;
  const std::lock_guard lock(mutex_);
  view.backup_error = error_;
  if (newest_saved_at_)
    view.newest_backup_unix_ns = clock_.wall_unix_ns() - (clock_.monotonic() - *newest_saved_at_).us * 1000;
}

void BackupThread::deliver(std::vector<Reply>&& replies) {
  {
    const std::lock_guard lock(mutex_);
    for (Reply& reply : replies) replies_.push_back(std::move(reply));
  }
  changed_.notify_all();
}

bool BackupThread::sleep_until(Instant time) {
  std::unique_lock lock(mutex_);
  return !changed_.wait_for(lock, std::chrono::microseconds((time - clock_.monotonic()).us),
                            [this] { return is_stopping_.load(); });
}

void BackupThread::run() {
  make_private(options_.backup_dir,
               [](std::string_view name) { return BackupName::parse(std::string(name)).has_value(); });
  ClusterView view = backend_.cluster_view();
  for (; view.cluster_id == 0 || view.member_id == 0; view = backend_.cluster_view())
    if (!sleep_until(clock_.monotonic() + kFoundingPause)) return;

  // Nobody waits for this backup, so it is paced as if clients were always active.
  std::atomic<uint64_t> steps = 0;
  const BackgroundPacer pacer(steps);
  const auto is_cancelled = [&] {
    steps.fetch_add(1, std::memory_order_relaxed);
    BackgroundPacer::step();
    return is_stopping_.load();
  };
  BackupDirectory directory(fs_, options_.backup_dir, view.cluster_id, check_, is_cancelled,
                            options_.data_dir + "/backup.part");
  BackupSchedule schedule(
      {view.cluster_id, view.member_id, options_.backup_interval, options_.backup_keep}, directory, clock_,
      [this](const auto& write) { return fetch(write); },
      [this](std::optional<Instant> saved_at) {
        const std::lock_guard lock(mutex_);
        newest_saved_at_ = saved_at;
      });
  for (Instant due = clock_.monotonic(); sleep_until(due);) {
    due = schedule.run(backup_turn_in(backend_.cluster_view()));
    const std::lock_guard lock(mutex_);
    error_ = schedule.last_result().message();
  }
}

void BackupThread::submit(Request request) {
  std::vector<Request> batch;
  batch.push_back(std::move(request));
  backend_.submit(std::move(batch));
}

Result<Reply> BackupThread::ask(Request request) {
  submit(std::move(request));
  std::unique_lock lock(mutex_);
  for (;;) {
    changed_.wait(lock, [this] { return is_stopping_ || !replies_.empty(); });
    if (is_stopping_) return Status(Code::kCancelled, "the member stops");
    Reply reply = std::move(replies_.front());
    replies_.pop_front();
    if (reply.token != token_) continue;
    if (const auto* error = std::get_if<Status>(&reply.body)) return *error;
    return reply;
  }
}

Status BackupThread::fetch(const std::function<Status(std::string_view)>& write) {
  if (const auto read = ask(V3Read{next_call(), V3Read::Kind::kAuthBarrier, nullptr, true, {}});
      !read.is_ok())
    return {read.status().code(),
            "this member can't confirm that its data is current: " + read.status().message()};
  const Call call = next_call();
  for (Result<Reply> reply = ask(V3Snapshot{call});; reply = ask(V3More{call})) {
    if (!reply.is_ok()) return reply.status();
    const Bytes& message = std::get<Bytes>(reply->body);
    etcdserverpb::SnapshotResponse part;
    const bool is_parsed = part.ParseFromArray(message.data(), static_cast<int>(message.size()));
    RALLY_CHECK(is_parsed, "bytes", message.size());
    Status written = write(part.blob());
    if (reply->final) return written;
    if (written.is_ok()) continue;
    submit(CancelCall{call});
    return written;
  }
}

}  // namespace rallypoint::server
