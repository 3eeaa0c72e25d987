// RendezvousClient: one agent's part in a run, over a channel: it joins, is told of the news of its round, and stays a member
// through the death of any member of the cluster (client/sessions/rendezvous_session.h has the rules, and how it is fenced).
//
//   RendezvousClient agent(channel, settings, [&](const News& news) {
//     if (news.what == News::What::kJoined) start_workers(agent.round());
//     if (news.what == News::What::kBroken) stop_workers(), agent.join();
//     if (news.what == News::What::kLost) stop_workers();   // at once
//   });
//   agent.join();
//
// With Settings::resumable an outage of the cluster only pauses the workers: freeze them at kSuspended, continue them at kResumed.
//
// As the channel: the thread of its loop only. Handlers are called from that loop, never inside a function of this class, and
// may call everything here and destroy the client.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "client/channel.h"
#include "client/sessions/rendezvous_session.h"

namespace rallypoint::client {

class RendezvousClient {
 public:
  using Settings = RendezvousSession::Settings;
  using News = RendezvousSession::News;
  using State = RendezvousSession::State;
  using OnNews = std::function<void(const News& news)>;
  using Done = std::function<void(Result<v1::RunResponse> answer)>;

  /// The channel's options must come from options_for(), or the fence does not hold; it must outlive the client.
  RendezvousClient(Channel& channel, Settings settings, OnNews on_news);
  /// Says nothing to the cluster: without leave() it misses the agent after reconnect_ms.
  ~RendezvousClient();
  RendezvousClient(const RendezvousClient&) = delete;
  RendezvousClient& operator=(const RendezvousClient&) = delete;

  /// A channel's options with the keepalive that the fence counts on.
  static ChannelOptions options_for(ChannelOptions options);
  /// A random number that is not 0, for settings.node.
  static uint64_t new_incarnation();

  /// Waits for a round newer than the last one; news say how it ended. While it is a member: its round is over for it.
  void join(Duration timeout = {});
  /// Stops waiting or watching, and tells nobody.
  void stop();

  /// Its workers have ended, well (finished) or not. It takes no part any more from this moment on.
  void leave(const std::string& reason, bool finished, Done done);
  /// A worker of this node failed, the node itself is well: the round breaks for all, and this agent hears of it as the others.
  void fail(const std::string& reason, Done done);
  /// Silent on purpose for so long, e.g. while a checkpoint is written; defers a change of size.
  void promise(Duration how_long, const std::string& reason, Done done);
  /// After OK, no later round starts within `how_long` of this call, unless this agent joins or leaves.
  void hold(Duration how_long, const std::string& reason, Done done);
  void health(bool healthy, const std::string& reason, Duration valid_for, Done done);
  void close(const std::string& reason, bool succeeded, Done done);
  void reopen(Done done);
  void describe(Done done);

  [[nodiscard]] State state() const;
  /// Of the newest round that it had a seat in.
  [[nodiscard]] const v1::JoinResponse& round() const;
  [[nodiscard]] const Settings& settings() const;

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
