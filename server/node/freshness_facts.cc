#include "server/node/freshness_facts.h"

#include <algorithm>

namespace rallypoint::server {

FreshnessTracker::Facts freshness_facts(const Replica& replica, const Requests& requests,
                                        const MemberConditions& conditions, const DiskGuard& disk) {
  const std::vector<raft::Member>& voters = replica.core.membership().voters;
  const bool is_registered = requests.incarnation() != 0;
  const bool is_founding =
      replica.applied().is_zero() && !replica.machine->applied().membership.voters.empty();
  const bool lacks_data =
      !is_registered && ((requests.readiness().state() == Readiness::State::kWithoutData && !is_founding) ||
                         replica.core.reception() || replica.is_loading());
  // In release 0.3.0, a client with one endpoint waited for the data for its whole timeout.
  const bool holds_clients = lacks_data && replica.settings.requests.compat <= Compat::k0_3;
  const bool is_only_voter = voters.size() == 1 && voters.front().id == replica.id();
  const auto lagging = std::ranges::count_if(voters, [&](const raft::Member& voter) {
    return voter.id == replica.id() || conditions.of(voter.id, replica.now).is_lagging();
  });
  return {.applied = replica.applied(),
          .has_leader = replica.has_leader(),
          .has_data = !lacks_data,
          .is_registered = is_registered,
          .waits_for_room = disk.is_waiting(),
          .time_without_room = disk.time_without_room(),
          .may_others_serve = !holds_clients && (lacks_data || (!is_founding && !is_only_voter)),
          .do_most_lag = 2 * lagging > std::ssize(voters)};
}

}  // namespace rallypoint::server
