// ViewPublisher: keeps the node loop's statistics, and publishes a ClusterView for other threads. Status
// pages, health checks and metrics read that copy, so they work even while the loop is blocked.
//
// Owned by the node loop. Any thread may call view(), report(), is_catching_up() and service_state(); only
// the loop's thread may call the other methods.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <optional>

#include "server/coordination/follower_stats.h"
#include "server/coordination/size_keeper.h"
#include "server/node/log_compactor.h"
#include "server/node/replica.h"

namespace rallypoint::server {

class ViewPublisher {
 public:
  ViewPublisher(const Replica& replica, const Requests& requests, const DigestChecker& digests,
                const LogCompactor& log_compactor, const SizeKeeper& size_keeper);

  [[nodiscard]] ClusterView view() const;
  /// The answer to a query at the peer port, without what only the process around the loop knows.
  [[nodiscard]] pb::ClusterAnswer report() const;
  /// True until this member is ready (server/node/requests/readiness.h).
  [[nodiscard]] bool is_catching_up() const { return is_catching_up_; }
  [[nodiscard]] ServiceState service_state() const { return service_; }
  /// Must be called when the membership or a registration has changed.
  void publish();
  void publish_if_due() {
    if (replica_.now - published_at_ >= kInterval) publish_with_same_members();
  }
  /// Publishes only the revision and the counts of keys, leases and operations. That is cheap enough for each
  /// batch.
  void publish_counts();
  /// Shows health checks that the loop is making progress.
  void set_active_at(Instant now) { active_at_us_.store(now.us, std::memory_order_relaxed); }

  void set_disk_advice(std::string text);

  void count_requests(const std::vector<Request>& batch);
  void count_received(const raft::Message& message);
  void count_sent(const raft::Message& message);
  void count_apply(Duration took);
  void count_engine_write(Duration took) { counted_.commits.add(took); }
  void count_late_heartbeat() { ++counted_.late_heartbeats; }
  void count_new_leader();
  void count_state_check();
  void begin_defragmentation() { defragmenting_since_ = replica_.now; }
  void end_defragmentation(bool is_ok);

 private:
  static constexpr Duration kInterval = Duration::millis(50);

  void publish_with_same_members();
  void report_if_ready();
  void add_members(ClusterView& view) const;
  void add_raft_state(ClusterView& view) const;
  [[nodiscard]] pb::ClusterAnswer::Stage stage() const;
  [[nodiscard]] bool is_unused() const;
  void add_traffic(ClusterView& view) const;
  void add_store(ClusterView& view) const;
  [[nodiscard]] Reason unhealthy_cause() const;

  const Replica& replica_;
  const Requests& requests_;
  const DigestChecker& digests_;
  const LogCompactor& log_compactor_;
  const SizeKeeper& size_keeper_;
  ClusterView counted_;  ///< the next view; it is kept, so that publishing allocates no memory
  FollowerStats followers_;
  Instant published_at_;
  std::optional<Instant> defragmenting_since_;
  bool was_ready_ = false;

  std::atomic<int64_t> active_at_us_{0};
  std::atomic<bool> is_catching_up_{false};
  std::atomic<ServiceState> service_;
  mutable std::mutex mutex_;
  ClusterView published_;  ///< guarded by mutex_, like the following
  struct {
    pb::ClusterInfo info;
    pb::ClusterAnswer::Stage stage = pb::ClusterAnswer::WAITING;
    bool is_unused = false;
    raft::EntryId last;
    std::vector<raft::Member> voters;
    std::vector<raft::Receipt> receipts;
    std::map<uint64_t, std::string> refusals;
  } reported_;
};

/// The sentence for a cause that ViewPublisher finds, or "". Released clients read these sentences.
const char* unhealthy_text(Reason cause);

}  // namespace rallypoint::server
