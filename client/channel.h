// A channel: calls to a cluster of which any member will do. It keeps a connection to one member (HTTP/2, gRPC's
// protocol), packs the calls of a turn of the loop into one write, and goes to another member when that one is gone, or answers
// nothing though its connection lives.
//
// Everything here is touched by the thread that runs the io_context, and by no other; client/client.h is the blocking,
// thread-safe front.
//
// Sending again. A call whose connection broke, or that was answered Unavailable, is sent again through another member,
// with growing pauses, until its deadline: always if CallOptions::repeatable says that twice is as good as once or if it
// carries an idempotency key (README.md, "Use it"); else only while nothing of it has left this process or its answer says
// that it was not executed. So no call is executed twice that may not be.
//
// The key of a call that must be executed once comes from the channel's session (client/call_session.h). If the cluster has lost
// the answer to such a call, it ends with DeadlineExceeded: whether it was executed is unknown, as after any time-out.
#pragma once

#include <boost/asio/io_context.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/call_contact.h"
#include "client/options.h"
#include "client/timers.h"
#include "raft/base/liveness.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::client {

struct ChannelOptions {
  /// host:port or http://host:port, IPv6 in brackets; at least one. They are tried in a random order, so that clients spread.
  std::vector<std::string> endpoints = {"127.0.0.1:2379"};
  Duration dial_timeout = liveness::kDialTimeout;  ///< per member, name look-up included; dials overlap (client/dial_plan.h)
  Duration call_timeout = Duration::seconds(10);   ///< of calls that set none; 0 = none
  Duration keepalive = Duration::seconds(6);       ///< with calls open, a member that has not answered for so long is asked (PING) ...
  Duration keepalive_timeout = Duration::seconds(2);  ///< ... and given up when neither that answer nor another came for so long
  uint32_t message_bytes_max = 64u << 20;          ///< a longer answer ends its call with ResourceExhausted
  TlsOptions tls = {};
  Credentials credentials = {};
  Hooks hooks = {};
};

/// Returns the error that every call of a channel with these options would end with. It uses no network.
Status check_options(const ChannelOptions& options);

using Metadata = std::vector<std::pair<std::string, std::string>>;

struct CallOptions {
  Duration timeout;             ///< 0 = ChannelOptions::call_timeout; negative = none
  bool repeatable = false;      ///< reads, and writes that may be done twice
  bool held = false;            ///< answered when something happens: that it was not in time says nothing about the member
  /// Held at a member for news: one that gets no news itself, as when its disk hangs, may end it with Unavailable. When the channel
  /// leaves a member, because it keeps silent or can do nothing, this call goes along if it is repeatable; others stay there until they
  /// are answered.
  bool movable = false;
  std::string idempotency_key;  ///< 1 to 128 bytes; empty = none
  bool once = false;            ///< it must not be executed twice: without a key it gets the next one of the channel's session
  /// It changes nothing before it can be answered, as when it takes the next item of a queue: while a member that lives has held it
  /// without an answer, it was not executed.
  bool changes_last = false;
  Metadata metadata;            ///< names in lower case
  /// The call does not wait for a member to come up: it ends with Unavailable when a dial of each endpoint has failed.
  bool fail_fast = false;
  std::shared_ptr<CallContact> contact = nullptr;  ///< for a heartbeat call, which must not be repeatable
};

/// A call that was begun; 0 is none.
using CallId = uint64_t;

/// An open stream of messages in both directions. Dropping the last reference to it cancels it; its handlers are not called
/// afterwards. It ends with its connection: whoever can resume (client/watch.h) opens another one.
class Stream {
 public:
  virtual ~Stream() = default;
  virtual void send(std::string message) = 0;
  /// No more will be sent; the answers still come.
  virtual void close_sending() = 0;
  virtual void cancel() = 0;
  /// The same, because an answer that was due has not come: what begins next goes to another member.
  virtual void give_up() = 0;
};

struct StreamHandlers {
  std::function<void(std::string_view message)> on_message;
  /// Once, the last of all; not after cancel().
  std::function<void(Status status)> on_end;
};

/// It does not look for the leader, on purpose. Any member answers: a follower passes writes on and confirms reads itself
/// (ARCHITECTURE.md). So clients spread over all members, and a change of the leader costs none of them its connection.
class Channel {
 public:
  using Done = std::function<void(Status status, std::string response)>;

  /// Nothing is dialled before the first call. An endpoint that cannot be read as one is an error of every call.
  /// `timers` must outlive the channel.
  Channel(boost::asio::io_context& loop, ChannelOptions options, Timers& timers = system_timers());
  /// Open calls end with Cancelled, before it returns.
  ~Channel();
  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;

  /// One request, one response, both in protobuf's wire form. `method` is e.g. "/etcdserverpb.KV/Range". `done` is called
  /// once, never inside this function.
  CallId call(std::string_view method, std::string request, CallOptions options, Done done);
  /// `done` is not called any more; the server is told.
  void cancel(CallId id);

  /// options.repeatable and the key do not count: a stream is opened once, through a member that answers; if none does, each
  /// having been tried, it ends with Unavailable. Without options.timeout it lasts. A request that is known already may be
  /// sent along with `first` (empty = none).
  std::shared_ptr<Stream> open(std::string_view method, std::string first, CallOptions options, StreamHandlers handlers);

  /// The member that calls go to now, as it was given in the options; empty = not connected.
  [[nodiscard]] std::string endpoint() const;
  /// Another set of members; open calls stay where they are. Without any, those that wait for a connection go on waiting.
  void set_endpoints(std::vector<std::string> endpoints);

  [[nodiscard]] boost::asio::io_context& loop() const;
  /// The time of the channel, for what is built on it.
  [[nodiscard]] Instant now() const;
  [[nodiscard]] std::unique_ptr<Timer> make_timer() const;

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
