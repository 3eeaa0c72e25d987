// ClientPort: what stands between simulated clients and the members' node loops in place of sockets: requests and replies
// take their time, in order per member; a member that is gone breaks all calls that it held. Checks that each call has one answer,
// and in time. If the profile says so, some clients vanish in the middle of a call; their handlers see a broken connection.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <vector>

#include "server/common/protocol/api.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

/// What a reply says: an answer, a refusal (nothing was done), or nothing that can be relied on.
enum class Result3 : uint8_t { kAnswer, kRefused, kUnknown };
/// As server/common/protocol/api.h promises: only OutcomeUnknown and DeadlineExceeded leave it open whether something was done, Unavailable does not.
Result3 judge(const server::Reply* reply);
/// The answer's message; it must parse.
template <class Message>
Message parse(const server::Reply& reply) {
  Message message;
  const bool parsed = std::holds_alternative<Bytes>(reply.body) && message.ParseFromString(std::get<Bytes>(reply.body).to_string());
  NODE_REQUIRE(parsed, property::kAnswers, "malformed answer to", reply.token);
  return message;
}

class ClientPort {
 public:
  /// A reply, or null: the connection broke, and nothing more comes.
  using Handler = std::function<void(const server::Reply* reply)>;
  using Make = std::function<server::Request(server::Call)>;

  explicit ClientPort(World& world) : world_(world), last_in_(world.profile.nodes), last_out_(world.profile.nodes) {}

  /// Who makes the calls from now on, unless their `make` says otherwise.
  void set_caller(auth::Caller caller) { caller_ = caller; }
  /// A new call at a member; `make` gets the call and gives the request. Returns its token.
  uint64_t call(size_t node, const Make& make, Handler handler);
  /// A write with an idempotency key: while it is not known whether it was done, it is sent again through any member, at most so many
  /// times. `repeated`: what to count then.
  void call_until_known(const Make& make, const char* repeated, Handler handler, int tries = 10, bool may_be_done = false);
  /// Another message of a call; lost if the call has ended.
  void more(uint64_t token, const Make& make);
  /// The client goes away: the handler is not called any more.
  void hang_up(uint64_t token);
  /// All clients go away, and new calls fail.
  void close();
  /// Any member that accepts connections, if there is one. A call to another one would count as an unknown outcome.
  [[nodiscard]] size_t pick_reachable() const;

  void reply(size_t node, uint64_t life, server::Reply&& reply);
  void node_gone(size_t node);

 private:
  struct Open {
    size_t node = 0;
    uint64_t life = 0;
    Handler handler;
    bool ended = false;  ///< the last reply is on its way to the client
    bool is_v2 = false;
    bool is_watch_stream = false;
  };
  void vanish_later(uint64_t token);
  Duration send(const Open& open, server::Request request);
  void check_answered(uint64_t token, Instant asked, Duration waits);
  Duration in_order(std::vector<Instant>& last, size_t node);

  World& world_;
  std::map<uint64_t, Open> calls_;
  std::vector<Instant> last_in_, last_out_;
  uint64_t next_ = 1;
  bool is_closed_ = false;
  auth::Caller caller_ = auth::Caller::kAnonymous;
};

}  // namespace rallypoint::node_sim
