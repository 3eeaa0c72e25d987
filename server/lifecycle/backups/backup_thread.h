// BackupThread runs the scheduled backups of a member (backup_schedule.h).
//
// It gets a backup from the node loop as a client of Maintenance.Snapshot does. So a slow or hanging backup
// directory delays no other work of the member. A linearizable read comes first: a member that is cut off
// must not replace good backups with copies of an old state. The thread works for at most a third of the
// time.
//
// The node owns it. Any thread may call describe() and deliver().
#pragma once

#include <atomic>
#include <condition_variable>
#include <deque>
#include <mutex>
#include <optional>
#include <thread>

#include "server/common/config/options.h"
#include "server/common/protocol/api.h"
#include "server/lifecycle/backups/backup_schedule.h"

namespace rallypoint::server {

class BackupThread final : public ReplySink {
 public:
  /// All arguments must outlive it.
  BackupThread(const Options& options, storage::FileSystem& fs, Backend& backend, const Clock& clock,
               storage::BackupCheck check)
      : options_(options), fs_(fs), backend_(backend), clock_(clock), check_(check) {}
  ~BackupThread() override { stop(); }

  /// Does nothing without --backup-dir.
  void start();
  /// Abandons the backup that is being written.
  void stop();
  /// Sets the fields about backups.
  void describe(ClusterView& view) const;
  void deliver(std::vector<Reply>&& replies) override;

 private:
  void run();
  /// Returns false if the thread must stop.
  bool sleep_until(Instant time);
  Status fetch(const std::function<Status(std::string_view)>& write);
  Call next_call() { return {this, ++token_, auth::Caller::kMember}; }
  /// Submits the request, and waits for a reply to the newest call.
  Result<Reply> ask(Request request);
  void submit(Request request);

  const Options& options_;
  storage::FileSystem& fs_;
  Backend& backend_;
  const Clock& clock_;
  const storage::BackupCheck check_;
  uint64_t token_ = 0;
  std::atomic<bool> is_stopping_ = false;
  mutable std::mutex mutex_;
  std::condition_variable changed_;
  std::deque<Reply> replies_;               ///< guarded by mutex_; each request gets at most one
  std::optional<Instant> newest_saved_at_;  ///< guarded by mutex_
  std::string error_;                       ///< guarded by mutex_; of the last attempt
  std::thread thread_;
};

}  // namespace rallypoint::server
