// Dispatcher: moves the calls of a channel through their states. set_state() makes every transition.
//
//   kNew --> kAwaitingConnection --> kAwaitingLogin --> kSent --> kEnded
//                    ^                      |             |
//                    |                      v             | Unavailable or a rejected token,
//                    +----------------- kPausing <--------+ if a retry is safe
//
// dispatch() skips the waits that are not needed. A deadline, a final error or cancel() leads from any state
// to kEnded. The caller's handler runs in a later turn of the loop, so it never runs inside one of these
// functions, except for close(). The Channel owns the dispatcher, and only the loop's thread uses it.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "client/channel/channel_call.h"
#include "client/channel/dialer.h"
#include "client/channel/hook_caller.h"
#include "client/channel/login.h"

namespace rallypoint::client {

class Dispatcher final : public std::enable_shared_from_this<Dispatcher>,
                         private Dialer::Owner,
                         private Login::Owner {
 public:
  Dispatcher(boost::asio::io_context& loop, ChannelOptions options, Timers& timers);

  /// Creates a call in the state kNew. The caller sets its handlers and passes it to start(). The reference
  /// is valid for this turn of the loop.
  ChannelCall& add(ChannelCall::Kind kind, std::string_view method, std::string request, CallOptions options);
  void start(ChannelCall& call);
  void cancel(CallId id);
  /// Returns null if the call has ended.
  ChannelCall* find(CallId id);
  /// Ends all calls with Cancelled, and runs their handlers.
  void close();

  /// Ends or retries a call whose HTTP/2 stream has ended.
  void on_try_ended(ChannelCall& call, StreamSink::End end);
  /// Sends new and movable calls to another member, if there is one and `connection` is the current one.
  void leave_member(const Connection* connection, Dialer::Fault fault);
  /// Returns true if a new token can cure the call's error. The next try then gets one.
  bool renew_token(const ChannelCall& call, const Status& error, const Connection* connection = nullptr);
  Dialer& dialer() { return dialer_; }
  [[nodiscard]] const Credentials& credentials() const { return login_.credentials(); }

 private:
  using State = ChannelCall::State;

  [[nodiscard]] bool needs_connection() const override { return !awaiting_connection_.empty(); }
  void on_connected() override;
  void on_dial_failed() override;
  void send_login_call(std::string_view method, std::string request, Channel::Done done) override;
  void on_login_ended(const Status& status) override;

  void set_state(ChannelCall& call, State state);
  void dispatch(ChannelCall& call);
  bool send(ChannelCall& call);
  void on_page(const Connection* connection, StreamSink::End& end);
  void retry_later(ChannelCall& call, Status reason);
  void retry_with_new_token(ChannelCall& call, Status rejection);
  void finish(ChannelCall& call, Status status);
  void deliver_ended();

  void wake_at(Instant time, CallId id);
  void arm_timer();
  void on_timer();
  void on_deadline(ChannelCall& call);
  void on_answer_overdue(const Connection* connection);

  const std::shared_ptr<CallSession>& session_for(const CallOptions& options);
  /// True if a member that is not current may end the call, because it can go on at another member.
  [[nodiscard]] bool may_be_sent_away(const ChannelCall& call) const;

  boost::asio::io_context& loop_;
  Timers& timers_;
  const std::unique_ptr<Timer> timer_;
  Random random_;
  HookCaller hooks_;
  Login login_;
  Dialer dialer_;
  bool is_closed_ = false;
  std::set<std::string>
      page_sources_;       ///< The endpoints that sent an HTTP page since a member last answered.
  std::string last_page_;  ///< Describes the newest of these pages.
  /// The last member that has sent the channel away because it was not current, and when.
  std::string sent_away_by_;
  Instant sent_away_at_;

  CallId last_id_ = 0;
  std::map<CallId, std::unique_ptr<ChannelCall>> calls_;  ///< All calls that have not ended.
  std::set<CallId> awaiting_connection_;
  std::set<CallId> awaiting_login_;
  std::set<std::pair<Instant, CallId>> wake_times_;  ///< Deadlines, and the ends of pauses.
  std::deque<std::unique_ptr<ChannelCall>> ended_;   ///< Their handlers have not run yet.
  bool is_delivery_posted_ = false;

  std::shared_ptr<CallSession> short_session_;               ///< Shared by the calls that end soon.
  std::vector<std::shared_ptr<CallSession>> long_sessions_;  ///< Each serves one long call at a time.
};

}  // namespace rallypoint::client
