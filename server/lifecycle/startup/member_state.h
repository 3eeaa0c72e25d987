// The state MEMBER of a Lifecycle (server/lifecycle/startup/lifecycle.h): the directory has an identity, and
// the process checks from time to time whether that is still valid.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "server/lifecycle/founding/self_check.h"
#include "server/lifecycle/startup/member_data.h"

namespace rallypoint::server {

class MemberState {
 public:
  /// `node` is empty if it runs already.
  MemberState(LifecycleContext& context, pb::Identity file, std::optional<Bootstrapped> node, Instant now)
      : context_(context), data_(context, std::move(file)), node_(std::move(node)), leader_seen_at_(now) {}

  /// Reads the log of the node. False: the member was removed, and the directory must be loaded again.
  Result<bool> load(const pb::ClusterAnswer& description);
  /// These two require that the node was not taken.
  [[nodiscard]] bool is_fresh() const { return node_->fresh; }
  Result<Bootstrapped> take_node();
  void close_node() { node_.reset(); }

  /// `own` is the whole answer of this process.
  LifecycleVerdict update(pb::ClusterAnswer own, const NodeNews& news, Instant now);
  [[nodiscard]] Duration survey_period(Instant now) const;
  /// Returns the URLs to ask.
  std::vector<std::string> begin_survey();
  /// Each survey goes here first, and then to judge().
  void observe(const Survey& survey, Instant now);
  LifecycleVerdict judge(const Survey& survey);

  [[nodiscard]] bool is_calm() const { return data_.own.leader() != 0 && !is_in_doubt_; }
  /// Those that it asks may not know it, because it has moved or is in another cluster.
  [[nodiscard]] bool may_be_unknown() const { return data_.own.leader() == 0 || !rival_urls_.empty(); }
  MemberData& data() { return data_; }
  [[nodiscard]] const MemberData& data() const { return data_; }

 private:
  void store_peers();
  void follow_version(Instant now);
  void expect_older_release(Instant now);
  void adapt_marker(Instant now);
  void set_advice(Advice advice);
  LifecycleVerdict act_on(const Finding& finding);
  LifecycleVerdict give_up_unless_written(std::function<Status()> give_up);
  /// True if the member could act before a peer has had the chance to object.
  [[nodiscard]] bool decides_alone() const;

  LifecycleContext& context_;
  MemberData data_;
  std::optional<Bootstrapped> node_;  ///< until take_node()
  Instant leader_seen_at_;
  bool has_seen_leader_ = false;
  bool is_in_doubt_ = false;                      ///< A survey is due soon.
  std::optional<ClusterVersion> marker_version_;  ///< empty until the cluster has shown its version
  std::optional<Instant> marker_retry_at_;        ///< empty if the marker suits that version
  bool expects_older_release_ = false;            ///< It has seen a downgrade, or a peer of such a release.
  uint64_t logged_at_start_ = 0;                  ///< the last index of its log
  std::string stored_peers_;
  std::vector<std::string> callers_;
  std::vector<std::string> rival_urls_;  ///< Other clusters have answered there in the last survey.
  std::vector<std::string> moved_urls_;
};

}  // namespace rallypoint::server
