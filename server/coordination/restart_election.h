// RestartElection spares a cluster the election timeout after all its members have restarted.
//
// Until a process has seen a leader, it tells the other voters the end of its log. If all of them have done
// so, no leader can be left, and the one with the newest log campaigns at once. Otherwise, and beside older
// releases, the usual timeout applies. The election itself follows the usual rules, with a pre-vote.
//
// Pure; owned by the node loop.
#pragma once

#include <algorithm>
#include <map>
#include <string>

#include "raft/base/byte_order.h"
#include "raft/membership.h"
#include "raft/types.h"

namespace rallypoint::server {

class RestartElection {
 public:
  static Bytes notice_of(const raft::EntryId& last) {
    std::string notice;
    append_big_endian<uint64_t>(notice, last.term.value());
    append_big_endian<uint64_t>(notice, last.index.value());
    return Bytes(std::move(notice));
  }
  void on_notice(NodeId from, const Bytes& notice, Instant now) { heard_[from] = {notice.to_string(), now}; }

  /// Called at each tick without a leader. Returns true if the notice is to be sent.
  bool take_notice_due() { return ++ticks_ <= kEagerTicks || ticks_ % kNoticeTicks == 0; }

  /// Returns true if this member is to campaign now.
  bool take_turn(NodeId self, const raft::EntryId& last, const raft::Membership& membership, Instant now) {
    if (tries_ == kTriesMax || now < next_try_ || raft::is_joint(membership)) return false;
    const Bytes own = notice_of(last);
    const auto lets_us_go_first = [&](const raft::Member& voter) {
      const auto it = heard_.find(voter.id);
      if (it == heard_.end() || now - it->second.at > kNoticeLifetime) return voter.id == self;
      return it->second.notice < own.view() || (it->second.notice == own.view() && self < voter.id);
    };
    if (!std::all_of(membership.voters.begin(), membership.voters.end(), lets_us_go_first)) return false;
    ++tries_;
    next_try_ = now + kRetryAfter;
    return true;
  }

 private:
  static constexpr uint64_t kEagerTicks = 100, kNoticeTicks = 10;
  static constexpr Duration kNoticeLifetime = Duration::millis(200);
  /// The first requests are lost if this member's own links are not up yet.
  static constexpr int kTriesMax = 3;
  static constexpr Duration kRetryAfter = Duration::millis(50);
  struct Heard {
    std::string notice;  ///< Its bytes sort like the logs.
    Instant at;
  };

  std::map<NodeId, Heard> heard_;
  uint64_t ticks_ = 0;
  int tries_ = 0;
  Instant next_try_;
};

}  // namespace rallypoint::server
