#include "server/coordination/follower_stats.h"

#include <algorithm>
#include <cmath>

namespace rallypoint::server {
namespace {

/// An append without an answer for so long was lost on its way; the next one is measured.
constexpr Duration kLost = Duration::seconds(1);

}  // namespace

void FollowerStats::sent(const raft::Message& message, Instant now) {
  if (const auto* beat = std::get_if<raft::Heartbeat>(&message.body); beat != nullptr && beat->round != 0) {
    Follower& follower = followers_[message.to];
    if (follower.round == 0 || now - follower.round_since >= kLost) follower.round = beat->round, follower.round_since = now;
    return;
  }
  const auto* append = std::get_if<raft::AppendRequest>(&message.body);
  if (append == nullptr || append->entries.empty()) return;
  Follower& follower = followers_[message.to];
  if (!follower.measured.is_zero() && now - follower.since < kLost) return;
  follower.measured = append->previous.index + append->entries.size();
  follower.since = now;
}

void FollowerStats::received(const raft::Message& message, Instant now) {
  if (const auto* beat = std::get_if<raft::HeartbeatReply>(&message.body)) {
    Follower& follower = followers_[message.from];
    if (follower.round == 0 || beat->round < follower.round) return;
    follower.round = 0;
    follower.view.round_trips.add(now - follower.round_since);
    return;
  }
  const auto* reply = std::get_if<raft::AppendReply>(&message.body);
  if (reply == nullptr) return;
  Follower& follower = followers_[message.from];
  ++(reply->accepted ? follower.view.append_success : follower.view.append_failure);
  if (!reply->accepted || follower.measured.is_zero() || reply->match < follower.measured) return;
  follower.measured = Index();
  const double ms = static_cast<double>((now - follower.since).us) / 1000;
  FollowerView& view = follower.view;
  view.latency_current_ms = ms;
  view.latency_minimum_ms = follower.times == 0 ? ms : std::min(view.latency_minimum_ms, ms);
  view.latency_maximum_ms = std::max(view.latency_maximum_ms, ms);
  ++follower.times;
  follower.sum_ms += ms;
  follower.squares_ms += ms * ms;
}

FollowerView FollowerStats::of(NodeId id) const {
  const auto found = followers_.find(id);
  FollowerView view = found == followers_.end() ? FollowerView{} : found->second.view;
  view.id = id.value();
  if (found == followers_.end() || found->second.times == 0) return view;
  const Follower& follower = found->second;
  const double times = static_cast<double>(follower.times);
  view.latency_average_ms = follower.sum_ms / times;
  view.latency_deviation_ms = std::sqrt(std::max(0.0, follower.squares_ms / times - view.latency_average_ms * view.latency_average_ms));
  return view;
}

}  // namespace rallypoint::server
