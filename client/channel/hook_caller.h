// HookCaller: calls the user's hooks (client/options.h) in a later turn of the loop, so that a hook may use
// or destroy the channel. The Dispatcher owns it, and only the loop's thread uses it.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/post.hpp>
#include <memory>
#include <string>
#include <utility>

#include "client/options.h"

namespace rallypoint::client {

class HookCaller {
 public:
  HookCaller(boost::asio::io_context& loop, Hooks hooks)
      : loop_(loop), hooks_(std::make_shared<Hooks>(std::move(hooks))) {}

  void log(LogLevel level, std::string line) { call_later(&Hooks::on_log, level, std::move(line)); }
  void report(ConnectionEvent event) { call_later(&Hooks::on_connection, std::move(event)); }
  /// No hook is called afterwards.
  void close() { hooks_.reset(); }

 private:
  template <class Hook, class... Arguments>
  void call_later(Hook Hooks::* hook, Arguments... arguments) {
    if (!hooks_ || !(*hooks_.*hook)) return;
    boost::asio::post(loop_, [weak = std::weak_ptr<Hooks>(hooks_), hook, ... values = std::move(arguments)] {
      if (const auto hooks = weak.lock()) (*hooks.*hook)(values...);
    });
  }

  boost::asio::io_context& loop_;
  std::shared_ptr<Hooks> hooks_;
};

}  // namespace rallypoint::client
