// Whether a member is current, and if not, why. server/node/requests/freshness_tracker.h has the rule. The
// node loop publishes the result, and the net loops, the probes and the metrics read it.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::server {

enum class Freshness : uint8_t { kCurrent, kStarting, kNoData, kNoRoom, kNoContact, kStalled, kBehind };

struct alignas(4) ServiceState {
  Freshness freshness = Freshness::kCurrent;
  /// True if the member ends the calls of clients that can use another member.
  bool sends_away = false;
  bool has_leader = true;

  [[nodiscard]] bool is_current() const { return freshness == Freshness::kCurrent; }
  [[nodiscard]] bool is_starting() const {
    return freshness == Freshness::kStarting || freshness == Freshness::kNoData;
  }
  friend bool operator==(const ServiceState&, const ServiceState&) = default;
};

struct FreshnessCause {
  Freshness freshness;
  std::string_view label;  ///< The metric's label. A released one never changes.
  std::string_view text;
};

inline constexpr std::array<FreshnessCause, 6> kFreshnessCauses{{
    {Freshness::kStarting, "starting", "it has not caught up with a leader since its start"},
    {Freshness::kNoData, "no_data", "it has not received the cluster's data yet"},
    {Freshness::kNoRoom, "no_room", "it waits for room on its disk"},
    {Freshness::kNoContact, "no_contact", "no leader answers it; check the other members and the links"},
    {Freshness::kStalled, "stalled", "it applies none of the new writes; check its disk and its links"},
    {Freshness::kBehind, "behind", "it applies the writes late; check its links, its disk and its load"},
}};

/// The sentence for operators. It is empty for a current member.
inline std::string describe(Freshness freshness) {
  for (const FreshnessCause& cause : kFreshnessCauses)
    if (cause.freshness == freshness) return "this member is not current: " + std::string(cause.text);
  return {};
}

/// A call whose client has found no other member is served for this time, and then sent away again, because
/// the others may have recovered. One that still gets its events stays longer, since a compaction between two
/// tries would cancel a watch.
constexpr Duration stay_of_returned_call(Freshness freshness) {
  return Duration::seconds(freshness == Freshness::kBehind ? 10 : 2);
}

/// Ends a call that its client should send to another member. A write may have been executed.
Status not_current_error(Freshness freshness);

}  // namespace rallypoint::server
