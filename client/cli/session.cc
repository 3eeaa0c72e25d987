#include "client/cli/session.h"

#include <boost/asio/executor_work_guard.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>
#include <csignal>
#include <optional>

namespace rallypoint::client::cli {

Session::Session(ChannelOptions options) : loop_(1), channel_(loop_, std::move(options)) {}

void Session::catch_signals() {
  if (signals_) return;
  signals_.emplace(loop_, SIGINT, SIGTERM);
  await_signal();
}

void Session::await_signal() {
  interrupted_ = false;
  signals_->async_wait([this](boost::system::error_code error, int) {
    // A signal that came just before forget_signal() must not interrupt what follows it.
    if (!error && signals_) interrupted_ = true;
  });
}

void Session::forget_signal() {
  interrupted_ = false;
  signals_.reset();
}

bool Session::run_until(const std::function<bool()>& done, Duration limit) {
  auto work = keep_running();
  std::optional<boost::asio::steady_timer> timer;
  const auto over = std::make_shared<bool>(false);
  if (limit.us > 0) {
    timer.emplace(loop_, std::chrono::microseconds(limit.us));
    timer->async_wait([over](boost::system::error_code error) { *over = !error; });
  }
  while (!done() && !interrupted_ && !*over) loop_.run_one();
  return done();
}

CallOptions held() {
  CallOptions options;
  options.timeout = Duration::micros(-1);
  return options;
}

}  // namespace rallypoint::client::cli
