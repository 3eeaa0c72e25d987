// The states WAITING and HELD of a Lifecycle (server/lifecycle/startup/lifecycle.h): the process is in no
// cluster. It runs a node without data, and carries out what its Enrollment decides.
#pragma once

#include <optional>
#include <string>

#include "server/lifecycle/founding/enrollment.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "server/lifecycle/startup/member_data.h"

namespace rallypoint::server {

/// Where the node without data lies if the directory has other data.
inline constexpr const char* kWaitingDirectory = "/waiting-member";

/// A lone founder accepts no client for this time at most. It then has a cluster, or says why it waits.
inline constexpr Duration kHoldClientsMax{kWaitForCallers.us + Duration::millis(500).us};

/// True if the process founds an empty cluster alone, unless a cluster calls it within kWaitForCallers.
/// Either way its next node can serve, so its clients should wait for that one. It takes what the Lifecycle
/// reports.
bool is_about_to_found_alone(const pb::ClusterAnswer& description, const Advice& advice);

class WaitingState {
 public:
  /// `file` is the identity on the disk. It may be empty, restored, or that of the held data.
  WaitingState(LifecycleContext& context, const pb::Identity& file, EtcdFolder etcd,
               std::optional<pb::WayBack> way_back, std::optional<Hold> hold, Instant now);

  /// True while it may still get an identity before its ports open.
  [[nodiscard]] bool expects_to_join(Instant now) const;
  Result<Bootstrapped> take_node();
  /// Completes a query if this process asks to be added.
  void ask_to_join(pb::JoinRequest& request, Instant now) const;
  Enrollment::Decision decide(const Survey& survey, Instant now);
  /// Carries out any decision but kVoteAgain.
  LifecycleVerdict enroll(Enrollment::Decision decision, Instant now);

  /// The node that enroll() has made for the new member, if any.
  std::optional<Bootstrapped> take_members_node() { return std::exchange(members_node_, std::nullopt); }
  /// It has a cluster's id once enroll() has founded or joined one.
  [[nodiscard]] const pb::Identity& file() const { return file_; }
  Enrollment& enrollment() { return enrollment_; }
  [[nodiscard]] const Enrollment& enrollment() const { return enrollment_; }

 private:
  [[nodiscard]] Enrollment::Inputs inputs(std::optional<pb::WayBack> way_back,
                                          std::optional<Hold> hold) const;
  [[nodiscard]] bool has_other_data() const { return is_held_ || file_.has_restored(); }
  void set_advice(Advice advice, Instant now);
  Status import_etcd_data(const Enrollment::Decision& decision);
  Status replace_etcd_data(const Enrollment::Decision& decision);
  Status take_identity(const Enrollment::Decision& decision);

  LifecycleContext& context_;
  pb::Identity file_;  ///< as on the disk, or as it will be
  bool is_held_;
  EtcdFolder etcd_;
  Enrollment enrollment_;
  std::optional<Enrollment::Decision> expected_;  ///< The waiting node runs as this founder.
  std::optional<Bootstrapped> members_node_;
  bool has_older_peer_ = false;  ///< in the last survey, like the following
  bool allows_marker_file_ = false;
};

struct HeldState {
  Hold hold;
  MemberData data;
  WaitingState waiting;
};

}  // namespace rallypoint::server
