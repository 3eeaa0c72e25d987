// RequestChecks: everything for which the member that gets a call refuses it before it is proposed. pass()
// lists the checks in their order, which decides the error of a write that fails several.
//
// Three checks lie elsewhere. The WriteQueue refuses what the cluster cannot apply in time, and lets a net
// loop refuse the surplus of a lasting overload before all other checks
// (server/coordination/calls/write_queue.h). The leader checks the disks again, because it sees the writes of
// all members (server/node/write_admission.h). The state machine checks permissions and quotas in log order.
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <optional>

#include "server/node/requests/access_gate.h"
#include "server/node/requests/freshness_tracker.h"
#include "server/node/requests/v2_requests.h"
#include "server/node/requests/write_facts.h"

namespace rallypoint::server {

/// What the member knows about the disks of the cluster.
class DiskRoom {
 public:
  struct Shortage {
    bool adds_rows = false;
    uint64_t deleted_keys = 0;
    uint64_t deletable_keys = 0;  ///< A smaller delete of the same keys would fit.
  };
  /// True while too few voters have room, so that all writes that add data must fail.
  [[nodiscard]] virtual bool stops_growth() const = 0;
  /// Returns nothing if a majority has room for the request, or if it is no write.
  [[nodiscard]] virtual std::optional<Shortage> find_shortage(const Request& request) const = 0;

 protected:
  ~DiskRoom() = default;
};

class RequestChecks {
 public:
  struct Parts {
    RequestQueues& queues;
    AccessGate& gate;
    V2Requests& v2;
    V3Requests& v3;
    const Readiness& readiness;
    const FreshnessTracker& freshness;
  };
  explicit RequestChecks(Parts parts) : parts_(parts) {}

  /// Without this call, the disks always have room and no request is known to crash. `guard` may be null.
  void connect(const DiskRoom& disks, const ApplyGuard* guard) {
    disks_ = &disks;
    guard_ = guard;
  }
  /// A process without an identity that is no founder may wait for ever, so its clients must not.
  void set_outside(bool is_outside) { is_outside_ = is_outside; }

  /// Returns true if the request may go on, and sets its user. Otherwise it was refused, or waits at the
  /// gate. `has_waited` is true when the gate gives it back.
  bool pass(Request& request, const RequestContext& context, bool has_waited = false);

 private:
  [[nodiscard]] Status check_member(const Request& request, const StateMachine& machine) const;
  [[nodiscard]] Status check_crashes(const Request& request) const;
  [[nodiscard]] Status check_disks(const Request& request, const WriteFacts& facts) const;
  /// Raises the alarm NOSPACE if the write would exceed the quota.
  Status check_quota(const Request& request, const WriteFacts& facts, const RequestContext& context);

  const Parts parts_;
  const DiskRoom* disks_ = nullptr;
  const ApplyGuard* guard_ = nullptr;
  bool is_outside_ = false;
};

/// True if the leader answers this renewal, because this member would do so late or never.
bool is_relayed(const V3KeepAlive& renewal, const FreshnessTracker& freshness, const StateMachine& machine);

}  // namespace rallypoint::server
