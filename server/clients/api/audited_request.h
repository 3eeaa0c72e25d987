// AuditedRequest: the line of one request in the audit log, which is written when its last owner drops it.
// WriteFollower: learns the outcome of a write even if its client has gone, so that the line is true.
//
//   handler --write--> node --reply--> WriteFollower --reply--> net loop
//
// The node knows a followed write by another sink, so it ignores the handler's CancelCall and always replies.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <unordered_map>
#include <vector>

#include "server/clients/api/audit_log.h"
#include "server/clients/auth/admission.h"
#include "server/clients/rpc/requester.h"

namespace rallypoint::server {

class WriteFollower;

/// It belongs to the net loop's thread. Only set_outcome() and the destructor may run on the node's.
class AuditedRequest final : public RequestAudit, public std::enable_shared_from_this<AuditedRequest> {
 public:
  AuditedRequest(std::shared_ptr<AuditLog> log, WriteFollower& follower, const Requester& requester,
                 std::string action);
  ~AuditedRequest();
  AuditedRequest(const AuditedRequest&) = delete;
  AuditedRequest& operator=(const AuditedRequest&) = delete;

  /// Call it after the admission has decided.
  void set_user(const auth::Policy& policy, auth::Caller caller, const Admission& admission);
  /// What the node has answered to the write.
  void set_outcome(const Reply& reply);

  void add_object(std::string_view field, std::string_view value) override {
    record.add_object(field, value);
  }
  Call follow_write(Call call, bool may_wait) override;

  AuditRecord record;  ///< Its result is what the client was told.

 private:
  const std::shared_ptr<AuditLog> log_;
  WriteFollower& follower_;
  std::string outcome_;  ///< Empty unless a write was submitted.
  bool has_timed_out_ = false;
};

/// The gate owns it. Thread safe.
class WriteFollower {
 public:
  /// Returns the call under which the write must be submitted.
  Call follow(Call call, std::shared_ptr<AuditedRequest> request);
  /// Writes the lines of the writes that still have no answer.
  void give_up();

 private:
  /// Of one net loop. Further writes are not followed, and can be cancelled.
  static constexpr size_t kWritesMax = 4096;

  /// Each net loop has its own, because the node tells connections apart by their sink and token.
  struct Sink final : ReplySink {
    explicit Sink(ReplySink& loop) : loop(loop) {}
    void deliver(std::vector<Reply>&& replies) override;

    ReplySink& loop;
    std::mutex mutex;
    std::unordered_map<uint64_t, std::shared_ptr<AuditedRequest>> writes;  ///< by token
  };

  std::mutex mutex_;
  std::map<ReplySink*, Sink> sinks_;
};

}  // namespace rallypoint::server
