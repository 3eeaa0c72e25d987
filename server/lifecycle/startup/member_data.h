// The data of a member, whether that votes or is held: its identity, what it answers, and the files that
// begin and end a hold. A state of the Lifecycle owns it. The functions that write block.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "server/lifecycle/startup/lifecycle_context.h"

namespace rallypoint::server {

class MemberData {
 public:
  MemberData(const LifecycleContext& context, pb::Identity identity, pb::ClusterAnswer answer = {})
      : file(std::move(identity)), own(std::move(answer)), context_(context) {}

  /// Records that this member never yields to these clusters by itself.
  Status keep_beside(const std::vector<uint64_t>& successors);
  [[nodiscard]] pb::WayBack way_back_from_here() const;
  /// Begins a hold.
  Status write_stopped(pb::WayBack way, pb::WayBack::Cause cause, std::string reason, bool may_return);
  /// Ends a hold that write_stopped() has begun.
  Status vote_again(const std::vector<uint64_t>& successors);

  pb::Identity file;  ///< as on the disk, or as it will be
  pb::ClusterAnswer own;

 private:
  const LifecycleContext& context_;
};

}  // namespace rallypoint::server
