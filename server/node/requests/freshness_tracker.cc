#include "server/node/requests/freshness_tracker.h"

#include <algorithm>
#include <utility>

#include "raft/base/server_bug.h"

namespace rallypoint::server {

FreshnessTracker::FreshnessTracker(Duration election_timeout)
    : lag_limit_(std::max(kLagLimitMin, Duration::micros(2 * election_timeout.us))) {}

bool FreshnessTracker::take_probe_due(Instant now) {
  if (now < next_probe_at_) return false;
  next_probe_at_ = now + kProbeInterval;
  if (probes_.size() == kProbesMax) probes_.erase(probes_.begin() + 1);
  probes_.push_back(now);
  return true;
}

void FreshnessTracker::on_read_index(Instant now, std::optional<Duration> took) {
  if (!answered_at_ || now - *answered_at_ >= lag_limit_) contact_since_ = now;
  answered_at_ = now;
  if (!took || (*took > round_trip_ && now < round_trip_expires_at_)) return;
  round_trip_ = *took;
  round_trip_expires_at_ = now + kRoundTripMemory;
}

void FreshnessTracker::on_probe_applied(Instant asked) {
  while (!probes_.empty() && probes_.front() <= asked) probes_.pop_front();
}

void FreshnessTracker::update(const Facts& facts, Instant now) {
  const bool has_progress = std::exchange(applied_, facts.applied) != facts.applied;
  if (has_progress) progress_at_ = now;
  if (has_progress && RALLY_SERVER_BUG(kProgressCountsAsCurrent)) probes_.clear();
  lag_ = probes_.empty() ? Duration() : now - probes_.front();
  if (!is_lag_short()) long_lag_at_ = now;

  const Freshness freshness = judge(facts, now);
  bool sends_away = freshness != Freshness::kCurrent && facts.may_others_serve;
  // A restart takes less than an election.
  if (freshness == Freshness::kStarting && lag_ < lag_limit_ && facts.time_without_room < kShortLag)
    sends_away = false;
  if (freshness == Freshness::kBehind && facts.do_most_lag) sends_away = false;
  if (freshness == Freshness::kNoRoom && RALLY_SERVER_BUG(kFullMemberKeepsClients)) sends_away = false;
  state_ = {freshness, sends_away, facts.has_leader};
}

Freshness FreshnessTracker::judge(const Facts& facts, Instant now) const {
  if (facts.waits_for_room) return Freshness::kNoRoom;
  if (!facts.has_data) return Freshness::kNoData;
  if (!facts.is_registered) return Freshness::kStarting;
  // No election explains this lag, and a write that the member proposed now could only time out.
  if (facts.time_without_room >= kShortLag) return Freshness::kStalled;
  const bool is_recovering = state_.freshness == Freshness::kNoContact
                                 ? !is_lag_short()
                                 : is_lagging() && now - long_lag_at_ < kRecoveryTime;
  if (lag_ < lag_limit_ && !is_recovering) return Freshness::kCurrent;
  if (!has_contact(now)) return state_.is_starting() ? Freshness::kStarting : Freshness::kNoContact;
  return !is_lag_short() && now - progress_at_ >= lag_limit_ ? Freshness::kStalled : Freshness::kBehind;
}

/// After an outage, the first read index may arrive a moment before the entries that it covers.
bool FreshnessTracker::has_contact(Instant now) const {
  return answered_at_ && now - *answered_at_ < lag_limit_ && now - contact_since_ >= kShortLag;
}

bool FreshnessTracker::is_lagging() const {
  return state_.freshness == Freshness::kNoRoom || state_.freshness == Freshness::kStalled ||
         state_.freshness == Freshness::kBehind;
}

}  // namespace rallypoint::server
