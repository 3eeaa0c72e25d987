// ChannelCall: the data of one call or stream of a channel, and how it is written to a connection. The
// Dispatcher owns it and changes its state; client/channel/dispatcher.h has the diagram. Only the loop's
// thread uses it.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/channel/call_session.h"
#include "client/channel/connection.h"
#include "client/channel/login.h"

namespace rallypoint::client {

struct ChannelCall final : StreamSink {
  enum class Kind {
    kUnary,
    kStream,
    kLogin,  ///< A unary call that obtains a token, so it does not wait for one.
  };
  enum class State { kNew, kAwaitingConnection, kAwaitingLogin, kSent, kPausing, kEnded };

  ChannelCall(Dispatcher& dispatcher, CallId id, Kind kind) : dispatcher(dispatcher), id(id), kind(kind) {}

  void on_message(std::string_view message) override;
  void on_end(End end) override;
  CallContact* contact() override { return options.contact.get(); }

  /// Opens an HTTP/2 stream with these and the call's own headers. Returns false if the connection refuses.
  bool open_on(const std::shared_ptr<Connection>& target, Metadata metadata, Instant now);
  void send_message(std::string message);
  void close_sending();
  /// Passes `status` and `response` to the caller's handler, unless the call was cancelled.
  void deliver();

  Dispatcher& dispatcher;
  const CallId id;
  const Kind kind;
  State state = State::kNew;
  bool is_cancelled = false;

  // What the caller has asked for.
  std::string method;
  std::string request;
  CallOptions options;
  std::optional<Instant> deadline;
  Channel::Done done;
  std::shared_ptr<StreamHandlers> handlers;  ///< Shared, because a running handler may cancel its stream.
  std::vector<std::string> unsent_messages;  ///< What a stream's owner sent before the state kSent.
  bool is_sending_closed = false;
  std::optional<SessionCall> session_call;  ///< Set if the channel has chosen the idempotency key.

  // Each of these is valid in one state.
  uint64_t dial_failures_before = 0;       ///< kAwaitingConnection: Dialer::failures() when the wait began.
  std::shared_ptr<Connection> connection;  ///< kSent
  int32_t stream = 0;                      ///< kSent
  Instant retry_at;                        ///< kPausing

  // What the tries so far have shown.
  size_t retries = 0;
  size_t token_rejections = 0;
  Login::Stamp token;  ///< The token of the last try.
  Instant last_sent;
  std::optional<Instant> first_sent;  ///< The call was not executed before this time.
  bool may_be_executed = false;       ///< A try reached a member and got no answer.
  std::optional<std::string> response;
  Status status;  ///< Why the last try failed. In the state kEnded it is the result.
};

}  // namespace rallypoint::client
