// The fence: whoever the cluster gives up has stopped its workers before. The agents' sessions and the members are the real ones,
// in virtual time. Only the connections between them are a model, made of the times that both sides keep, each at its worst.
#include <gtest/gtest.h>

#include <map>
#include <optional>
#include <set>

#include "client/sessions/rendezvous_session.h"
#include "rendezvous/methods.h"
#include "server/clients/rpc/limits.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::server {
namespace {

using client::RendezvousSession;
using What = RendezvousSession::News::What;

Duration duration(HttpLimits::Millis time) { return Duration::millis(time.count()); }

/// An agent with its connection to one member.
class Agent {
 public:
  Agent(TestNodes& nodes, TestNode& member, const RendezvousSession::Settings& settings) : nodes_(nodes), member_(member), session_(settings), heard_(now()), acknowledged_(now()), pinged_(now()) {
    session_.join(now());
  }

  void step() {
    if (const auto next = session_.next_tick(tick_); next && *next <= now()) session_.tick(tick_ = now());
    ask_member();
    be_missed();
    for (const auto& [id, token] : std::map(calls_)) {
      if (cut_off || hung_up_ || !member_.answered(token)) continue;
      const Reply& reply = member_.answers.by_token[token].front();
      held_.erase(token);
      const auto* status = std::get_if<Status>(&reply.body);
      end(id, status == nullptr ? Status::ok() : *status, status == nullptr ? std::get<Bytes>(reply.body).to_string() : "");
    }
    const auto actions = session_.take_actions();
    for (const uint64_t id : actions.cancels) cancel(id);
    for (const auto& send : actions.sends) {
      if (cut_off || hung_up_) continue;  // it goes on trying to find a member
      const bool joins = send.method.ends_with("/Join");
      const uint64_t token = calls_[send.id] = member_.ask(RallyCall{{}, joins ? rendezvous::Kind::kJoin : rendezvous::Kind::kWatch, Bytes(std::string(send.request)), joins, {}});
      held_.insert(token);
    }
    for (const auto& news : actions.news)
      if (!told_.contains(news.what)) told_[news.what] = now();
  }

  [[nodiscard]] bool was_told(What what) const { return told_.contains(what); }
  [[nodiscard]] Instant when(What what) const { return told_.at(what); }

  bool cut_off = false;  ///< from its member too

 private:
  Instant now() const { return nodes_.clock.now; }

  /// A timer of the client's is late by a sixteenth at most (client/channel/connection.cc).
  void ask_member() {
    if (hung_up_) return;
    const Duration interval = Duration::micros(RendezvousSession::kKeepalive.us * 17 / 16);
    if (pinged_ <= acknowledged_ && now() - acknowledged_ >= interval) {
      pinged_ = now();
      if (!cut_off) heard_ = acknowledged_ = now();
    }
    if (pinged_ > acknowledged_ && now() - pinged_ >= RendezvousSession::kKeepaliveTimeout) {
      hung_up_ = true;
      for (const auto& [id, token] : std::map(calls_)) end(id, Status::unavailable("the member has been silent"), "");
    }
  }
  /// The member looks once in a tick (Http2Session::on_tick).
  void be_missed() {
    const HttpLimits limits;
    if (now() - heard_ < duration(limits.held_interval + limits.held_timeout - limits.tick)) return;
    for (const uint64_t token : std::exchange(held_, {})) cancel_at_member(token, true);
  }
  void end(uint64_t id, const Status& status, const std::string& message) {
    calls_.erase(id);
    session_.answered(id, status, message, now());
  }
  void cancel(uint64_t id) {
    const auto it = calls_.find(id);
    if (it == calls_.end()) return;
    if (!cut_off && held_.erase(it->second) != 0) cancel_at_member(it->second, false);
    calls_.erase(it);
  }
  void cancel_at_member(uint64_t token, bool given_up) {
    std::vector<Request> batch;
    batch.emplace_back(CancelCall{{&member_.answers, token}, given_up});
    member_.post(std::move(batch));
  }

  TestNodes& nodes_;
  TestNode& member_;
  RendezvousSession session_;
  std::map<uint64_t, uint64_t> calls_;      ///< the session's ids, the member's tokens
  std::set<uint64_t> held_;                 ///< of these, those that the member believes to be open
  std::map<What, Instant> told_;
  Instant tick_;
  Instant heard_;                  ///< by the member
  Instant acknowledged_, pinged_;  ///< when the last PING that was answered left, and the last of all
  bool hung_up_ = false;
};

struct Times {
  int64_t heartbeat_ms, reconnect_ms;
};

class Fence : public ::testing::TestWithParam<Times> {
 protected:
  static RendezvousSession::Settings settings(const std::string& name, uint64_t incarnation) {
    RendezvousSession::Settings settings;
    settings.run = "job";
    settings.node.set_name(name);
    settings.node.set_incarnation(incarnation);
    settings.node.set_local_world_size(8);
    settings.config.set_min_nodes(2);
    settings.config.set_max_nodes(2);
    settings.config.set_heartbeat_ms(GetParam().heartbeat_ms);
    settings.config.set_reconnect_ms(GetParam().reconnect_ms);
    return settings;
  }

  /// Two agents are in a round. `cut` takes one, or its member, or both from the others. The one that stays hears that the other
  /// was given up, which must know by itself, and earlier.
  static void expect_holds(bool at_leader, bool wanted, const std::function<void(Agent&, TestNode&)>& cut) {
    for (const int64_t phase_ms : {100, 2900, 6200}) {
      TestNodes nodes({1, 2, 3});
      ASSERT_TRUE(nodes.settle());
      TestNode& member = at_leader ? *nodes.leader() : nodes.follower();
      TestNode* other = nullptr;
      for (auto& node : nodes.nodes)
        if (node.get() != &member) other = node.get();
      Agent lost(nodes, member, settings("lost", 1)), stays(nodes, *other, settings("stays", 2));
      std::optional<Agent> successor;  // another machine under the name of the first one
      const auto run_until = [&](const std::function<bool()>& condition) {
        return nodes.run_until([&] {
          lost.step();
          stays.step();
          if (successor) successor->step();
          return condition();
        });
      };
      ASSERT_TRUE(run_until([&] { return lost.was_told(What::kJoined) && stays.was_told(What::kJoined); }));
      const Instant until = nodes.clock.now + Duration::millis(phase_ms);
      run_until([&] { return nodes.clock.now >= until; });
      cut(lost, member);
      const Instant cut_at = nodes.clock.now;
      if (wanted) successor.emplace(nodes, *other, settings("lost", 3));
      ASSERT_TRUE(run_until([&] { return stays.was_told(What::kBroken); }));
      const double given_up = static_cast<double>((nodes.clock.now - cut_at).us) / 1e6;
      ASSERT_TRUE(lost.was_told(What::kLost)) << "given up after " << given_up << " s, and its workers go on; cut off " << phase_ms << " ms after the round began";
      RecordProperty("margin_ms", static_cast<int>((nodes.clock.now - lost.when(What::kLost)).us / 1000));
    }
  }
};

TEST_P(Fence, OfAnAgentThatIsCutOff) {
  for (const bool wanted : {false, true}) expect_holds(false, wanted, [](Agent& agent, TestNode&) { agent.cut_off = true; });
}

TEST_P(Fence, OfAnAgentThatIsCutOffTogetherWithItsMember) {
  for (const bool at_leader : {false, true})
    for (const bool wanted : {false, true}) expect_holds(at_leader, wanted, [](Agent&, TestNode& member) { member.cut_off = true; });
}

TEST_P(Fence, OfAnAgentWhoseMemberDiesWhileItIsCutOff) {
  for (const bool at_leader : {false, true})
    expect_holds(at_leader, false, [](Agent& agent, TestNode& member) { agent.cut_off = member.stopped = true; });
}

INSTANTIATE_TEST_SUITE_P(Times, Fence, ::testing::Values(Times{10'000, 3000}, Times{5000, 3000}, Times{10'000, 10'000}, Times{2000, 1000}, Times{30'000, 3000}),
                         [](const auto& info) { return "Heartbeat" + std::to_string(info.param.heartbeat_ms) + "Reconnect" + std::to_string(info.param.reconnect_ms); });

}  // namespace
}  // namespace rallypoint::server
