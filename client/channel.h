// Channel: sends gRPC calls to any member of a cluster. It keeps one HTTP/2 connection, writes the calls of
// one turn of the loop together, logs in, and changes to another member when its member fails.
//
// Threads. Only the thread that runs the io_context may use a channel, and all handlers run there. They may
// call every function of the channel and destroy it, but must not block or throw. client/client.h is
// thread-safe.
//
// Retries. If a call's connection breaks or the answer is Unavailable, the channel sends the call again, with
// growing pauses, until its deadline. It does so only if the call is repeatable, has an idempotency key, or
// cannot have been executed. If the cluster has lost the answer to a call with a key, the call ends with
// DeadlineExceeded. After DeadlineExceeded or Unavailable, a call may or may not have been executed.
//
// The parts: client/channel/dispatcher.h (the states of calls), client/channel/dialer.h (the choice of the member),
// client/channel/login.h (tokens) and client/channel/connection.h (HTTP/2).
#pragma once

#include <boost/asio/io_context.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/channel/call_contact.h"
#include "client/options.h"
#include "client/channel/timers.h"
#include "raft/base/liveness.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::client {

struct ChannelOptions {
  /// At least one of host:port, http://host:port, https://host:port and unix://path, with IPv6 addresses in
  /// brackets. They are tried in a random order, which spreads the clients over the members. So are the
  /// addresses of a name, which may belong to different members.
  std::vector<std::string> endpoints = {"127.0.0.1:2379"};
  /// For each member, including the name lookup and the handshakes. Dials overlap (client/channel/dial_plan.h).
  Duration dial_timeout = liveness::kDialTimeout;
  /// For calls that set no timeout. 0 means none.
  Duration call_timeout = Duration::seconds(10);
  /// While calls are open, the member gets a PING at this interval.
  Duration keepalive = Duration::seconds(6);
  /// The channel leaves a member that answers neither the PING nor a call within this time.
  Duration keepalive_timeout = Duration::seconds(2);
  /// A longer answer ends its call with ResourceExhausted.
  uint32_t message_bytes_max = 64u << 20;
  TlsOptions tls = {};
  Credentials credentials = {};
  Hooks hooks = {};
  /// If it is set, the channel connects to this IP address instead of looking up the endpoint's host. The
  /// host still names the member in TLS and HTTP/2. It selects one of the members that share a name.
  std::string address = {};
};

/// Returns the error that every call of a channel with these options would end with. It uses no network.
Status check_options(const ChannelOptions& options);

using Metadata = std::vector<std::pair<std::string, std::string>>;

struct CallOptions {
  /// 0 means ChannelOptions::call_timeout, and a negative value means none.
  Duration timeout;
  /// Executing the call twice does no harm.
  bool repeatable = false;
  /// The call waits at the member for an event, so its timeout does not count against the member.
  bool held = false;
  /// A member that is not current may end the call with Unavailable, as it may any call that can be retried.
  /// If the call is also repeatable, it follows the channel to the next member. Other calls stay at their
  /// member until it answers or ends them.
  bool movable = false;
  /// 1 to 128 bytes, or empty for none.
  std::string idempotency_key;
  /// The call must not be executed twice. Without a key, it gets one from client/channel/call_session.h.
  bool once = false;
  /// The call changes nothing until it can be answered, like a pop from an empty queue. So it was not
  /// executed in the time for which a live member held it.
  bool changes_last = false;
  /// The names must be in lower case.
  Metadata metadata;
  /// The call ends with Unavailable as soon as a dial of each endpoint has failed.
  bool fail_fast = false;
  /// Set for a heartbeat call, which must not be repeatable.
  std::shared_ptr<CallContact> contact = nullptr;
};

/// Identifies a call of one channel. No call has the id 0.
using CallId = uint64_t;

/// A stream of messages in both directions. Dropping the last reference cancels it. It ends with Unavailable
/// when its connection breaks or its token must be renewed; its owner then opens another one.
class Stream {
 public:
  virtual ~Stream() = default;
  virtual void send(std::string message) = 0;
  /// Tells the member that no more messages follow. Answers still arrive.
  virtual void close_sending() = 0;
  /// No handler is called afterwards.
  virtual void cancel() = 0;
  /// Cancels the stream because an answer is overdue. Later calls go to another member.
  virtual void give_up() = 0;
  /// Reports an error that arrived inside a message. Returns true if a new token can help, in which case the
  /// next stream will have one.
  virtual bool renew_token(const Status& /*error*/) { return false; }
};

struct StreamHandlers {
  std::function<void(std::string_view message)> on_message;
  /// Called once, after the last message, unless the stream was cancelled.
  std::function<void(Status status)> on_end;
};

class Dispatcher;

/// A channel does not look for the leader, because a follower forwards writes and confirms reads itself. So
/// clients spread over all members, and an election breaks no connection.
class Channel {
 public:
  using Done = std::function<void(Status status, std::string response)>;

  /// The first call connects. With invalid options, every call ends with the error of check_options().
  /// `timers` must outlive the channel.
  Channel(boost::asio::io_context& loop, ChannelOptions options, Timers& timers = system_timers());
  /// Ends the open calls with Cancelled before it returns.
  ~Channel();
  Channel(const Channel&) = delete;
  Channel& operator=(const Channel&) = delete;

  /// Starts a call of a method such as "/etcdserverpb.KV/Range". The request and the response are serialized
  /// protobuf messages. `done` is called once, and never inside this function.
  CallId call(std::string_view method, std::string request, CallOptions options, Done done);
  /// Cancels the call at the member. Its `done` is not called.
  void cancel(CallId id);

  /// Opens a stream, and sends `first` unless it is empty. A stream is never retried: it ends with
  /// Unavailable when a dial of each endpoint has failed. It has no deadline unless `options` sets one.
  std::shared_ptr<Stream> open(std::string_view method, std::string first, CallOptions options,
                               StreamHandlers handlers);

  /// Returns a channel with a connection of its own, and with the options and endpoints of this one but no hooks.
  [[nodiscard]] std::unique_ptr<Channel> make_sibling() const;

  /// The connected member as the options name it, or an empty string.
  [[nodiscard]] std::string endpoint() const;
  /// The same, with the address if the endpoint's name stands for several members.
  [[nodiscard]] std::string member() const;
  /// How many members the endpoints are known to stand for.
  [[nodiscard]] size_t member_count() const;
  /// The connected member lacks state that the cluster had. New calls go to the next endpoint.
  void report_lost_state();
  /// How often that was reported. When it grows, numbers such as attempts may repeat.
  [[nodiscard]] uint64_t state_losses() const { return state_losses_; }
  /// Open calls stay at their member. If the list is empty, calls that wait for a connection keep waiting.
  void set_endpoints(std::vector<std::string> endpoints);

  [[nodiscard]] boost::asio::io_context& loop() const;
  /// Classes that are built on the channel use its clock and timers.
  [[nodiscard]] Instant now() const;
  [[nodiscard]] std::unique_ptr<Timer> make_timer() const;

 private:
  boost::asio::io_context& loop_;
  Timers& timers_;
  const Duration call_timeout_;
  const std::shared_ptr<Dispatcher> dispatcher_;
  uint64_t state_losses_ = 0;
};

}  // namespace rallypoint::client
