// A command's connection to the cluster: a channel with a loop of its own, run by whoever waits for an answer. One thread
// does everything, streams that were opened included: they go on while a call is waited for, and in run_until.
#pragma once

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/signal_set.hpp>
#include <functional>
#include <memory>
#include <optional>
#include <vector>

#include "client/channel.h"
#include "client/v3_methods.h"

namespace rallypoint::client::cli {

class Session {
 public:
  explicit Session(ChannelOptions options);

  /// Waits for the answer, or for a signal if they are caught: Cancelled.
  template <class M>
  Result<typename M::Response> call(const M& method, const typename M::Request& request, CallOptions options = {}) {
    return call_unless([] { return false; }, method, request, std::move(options));
  }
  /// ... or until given_up() is true.
  template <class M>
  Result<typename M::Response> call_unless(const std::function<bool()>& given_up, const M& method, const typename M::Request& request, CallOptions options) {
    const auto answer = std::make_shared<std::optional<Result<typename M::Response>>>();
    const CallId id = client::call(channel_, method, request, std::move(options), Answered<M>([answer](Result<typename M::Response> result) { *answer = std::move(result); }));
    run_until([&] { return answer->has_value() || given_up(); });
    if (answer->has_value()) return std::move(**answer);
    channel_.cancel(id);
    return Status(Code::kCancelled, "interrupted");
  }

  /// Sends the requests together and returns their answers in the same order. A caught signal does not end the
  /// wait, so that the caller learns which of them were executed.
  template <class M>
  std::vector<Result<typename M::Response>> call_all(const M& method, const std::vector<typename M::Request>& requests) {
    std::vector<Result<typename M::Response>> answers(requests.size(), Status::internal("no answer"));
    size_t open = requests.size();
    for (size_t i = 0; i < requests.size(); ++i)
      client::call(channel_, method, requests[i], {}, Answered<M>([&, i](Result<typename M::Response> answer) {
        answers[i] = std::move(answer);
        --open;
      }));
    const auto work = keep_running();
    while (open > 0) loop_.run_one();
    return answers;
  }

  /// From here on SIGINT and SIGTERM are an end that the command sees.
  void catch_signals();
  [[nodiscard]] bool interrupted() const { return interrupted_; }
  /// What follows (giving up a lock) is done all the same; the next signal ends the process.
  void forget_signal();
  /// Clears interrupted() and keeps catching signals.
  void await_signal();

  /// Runs what is open until done() is true (looked at after every event) or a signal was caught: false. `limit` 0 = none.
  bool run_until(const std::function<bool()>& done, Duration limit = {});

  /// Runs the loop for this time, or until a signal is caught.
  void pause(Duration time) { run_until([] { return false; }, time); }

  Channel& channel() { return channel_; }
  boost::asio::io_context& loop() { return loop_; }

 private:
  /// The loop has stopped if nothing was open after the last wait, as when no member could be reached.
  boost::asio::executor_work_guard<boost::asio::io_context::executor_type> keep_running() {
    loop_.restart();
    return boost::asio::make_work_guard(loop_);
  }

  boost::asio::io_context loop_;
  Channel channel_;
  std::optional<boost::asio::signal_set> signals_;
  bool interrupted_ = false;
};

/// Calls that the server holds until there is something to say have no deadline.
CallOptions held();

/// The time before a stream that failed is opened again.
inline constexpr Duration kReopenPause = Duration::millis(200);

}  // namespace rallypoint::client::cli
