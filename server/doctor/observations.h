// Observations: what only time tells about a cluster. It knows since when each member is down, and whether a
// client compacts regularly.
//
// It looks at the member's own view about once a second, and forgets everything at a restart. Pure;
// Examinations owns it.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>

#include "rendezvous/doctor.pb.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

class Observations {
 public:
  void observe(const ClusterView& view, Instant now) {
    observe_links(view, now);
    // The view is empty until the member has loaded its state.
    if (view.store.revision != 0) observe_compaction(view.store.compacted, now);
  }

  /// Sets `down_us` and `was_never_up` of a member that had no link at the last observation.
  void add_down_time(v1::ExaminedMember& member, Instant now) const {
    const auto link = links_.find(member.id());
    if (link == links_.end() || !link->second.down_since) return;
    member.set_down_us((now - *link->second.down_since).us);
    member.set_was_never_up(!link->second.was_up);
  }

  /// True if there were several compactions, and the next one is not overdue.
  [[nodiscard]] bool is_compacted_regularly(Instant now) const {
    if (compactions_.size() < kRegularCompactions) return false;
    // Half of this span is one interval, so one compaction may be left out.
    return now - compactions_.back() <= compactions_.back() - compactions_.front();
  }

 private:
  static constexpr size_t kRegularCompactions = 3;

  struct Link {
    std::optional<Instant> down_since;
    bool was_up = false;
  };

  void observe_links(const ClusterView& view, Instant now) {
    std::erase_if(links_, [&](const auto& link) { return view.find(link.first) == nullptr; });
    for (const Member& member : view.members) {
      Link& link = links_[member.id];
      if (member.id == view.member_id || view.is_connected_to(member.id))
        link = {.was_up = true};
      else if (!link.down_since)
        link.down_since = now;
    }
  }

  void observe_compaction(int64_t compacted, Instant now) {
    if (compacted_ && compacted > *compacted_) compactions_.push_back(now);
    if (compactions_.size() > kRegularCompactions) compactions_.pop_front();
    compacted_ = compacted;
  }

  std::map<uint64_t, Link> links_;
  std::optional<int64_t> compacted_;
  std::deque<Instant> compactions_;  ///< The newest ones, oldest first.
};

}  // namespace rallypoint::server
