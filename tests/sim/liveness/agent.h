// SimAgent: a real RendezvousSession and DialPlan on a model of the channel, TCP and the members' client
// port. The members behind that port are real node loops. README.md says what the model leaves out.
#pragma once

#include <deque>
#include <functional>
#include <list>
#include <map>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "client/channel/dial_plan.h"
#include "client/sessions/rendezvous_session.h"
#include "tests/support/node_loop_support.h"

namespace rallypoint::sim::live {

class SimAgent;

/// The client port of one member.
struct Port {
  /// Starts the member with the server's default timeouts.
  void open(server::TestNode& member, uint64_t seed);
  /// Passes the answers of the member's last turn to their callers.
  void deliver_answers();
  /// The member's process ends, and the kernel closes its connections.
  void crash(Instant now);
  void restart();

  server::TestNode* node = nullptr;
  bool is_down = false;  ///< it refuses connections; a frozen member only has node->stopped
  uint64_t deaths = 0;
  std::unordered_map<uint64_t, SimAgent*> callers;  ///< by token
  std::vector<server::Request> requests;            ///< for the node's next turn
};

class SimAgent {
 public:
  using Session = client::RendezvousSession;
  using OnNews = std::function<void(const Session::News& news)>;
  using OnAnswer = std::function<void(const Status& status, const std::string& message)>;
  enum class Workers : uint8_t { kNone, kRunning, kFrozen };

  /// A null endpoint is an address that drops all packets. `now` is the simulation's clock.
  /// With `on_news`, the caller joins and keeps the workers. Otherwise the agent joins each round by itself.
  SimAgent(Session::Settings settings, std::vector<Port*> endpoints, const Instant& now, Instant& wake_at,
           uint64_t seed, OnNews on_news = {});

  /// Must run at wake_at, and may run more often.
  void step();
  /// Makes a repeatable call beside those of the session. `method` must outlive it, and `key` may be empty.
  void call(std::string_view method, std::string request, Duration timeout, std::string key, OnAnswer done);
  /// The caller must let step() run after it has changed the session.
  Session& session() { return session_; }
  /// A member has answered one of its calls.
  void answer(Port& port, uint64_t token, Status status, std::string message);
  /// The process ends, and the kernel closes its connections.
  void kill();
  /// Its workers fail, if they run, and it joins again.
  void fail_workers();
  /// A third party resets its connections, and both ends see that at once.
  void reset_connections();
  [[nodiscard]] const std::string& name() const { return session_.settings().node.name(); }
  [[nodiscard]] uint64_t round() const { return session_.round().round().number(); }
  /// The member of its current connection; null if there is none.
  [[nodiscard]] Port* port() const { return current_ == nullptr ? nullptr : current_->port; }

  Instant& wake_at;        ///< in an array of all agents, which is quick to scan
  Instant stopped_until;   ///< the agent and its workers do not run
  Instant cut_until;       ///< all its packets are lost
  bool can_dial = true;    ///< false: only its existing connections work
  bool is_movable = true;  ///< false: it tells members that it knows no other one, as behind a proxy
  Workers workers = Workers::kNone;
  uint64_t stops = 0, freezes = 0;
  Duration longest_freeze;

 private:
  struct Packet {
    enum class Type : uint8_t { kCall, kAnswer, kCancel, kPing, kClose };
    Type type;
    Session::Send call = {};  ///< of an answer and a cancellation only the id
    Status status = {};
    std::string message = {};  ///< of a call its idempotency key
  };
  /// One direction of a TCP connection.
  struct Pipe {
    std::deque<Packet> packets;
    Instant retransmit_at;
    Duration backoff;
  };
  struct Link {
    Port* port = nullptr;
    uint64_t port_deaths = 0;
    Pipe up, down;
    bool agent_closed = false, member_closed = false;
    Instant agent_heard_at, member_heard_at;
    std::optional<Instant> pinged_at;
    std::map<uint64_t, uint64_t> ids;  ///< of the calls that the member holds, by token
  };
  struct Call {
    Session::Send send;
    Instant began_at;
    Link* link = nullptr;
    bool precedes_ping = false;
    std::string key = {};
    OnAnswer done = {};  ///< empty for a call of the session
  };

  bool delivers(Pipe& pipe);
  void serve(Link& link);
  static void hang_up(Link& link, bool by_member);
  void receive(Link& link);
  void keep_alive(Link& link);
  void end_calls(const Link& link, bool heartbeats_too);
  void end_call(uint64_t id, const Status& status, const std::string& message = {});
  void expire_calls();
  void take_actions();
  void take_news(Session::News::What what);
  void send_calls();
  void dial();
  void plan_wake();

  const Instant& now_;
  Session session_;
  OnNews on_news_;
  std::vector<Port*> endpoints_;
  Random random_;
  client::DialPlan plan_;
  std::map<size_t, Instant> dials_;  ///< when each pending dial began, by endpoint
  std::list<Link> links_;
  Link* current_ = nullptr;
  std::map<uint64_t, Call> calls_;
  uint64_t next_call_id_ = uint64_t{1} << 32;  ///< above those of the session
  Instant frozen_at_;
};

inline constexpr Duration kStep = Duration::millis(10);
inline constexpr Instant kForever{INT64_MAX};

}  // namespace rallypoint::sim::live
