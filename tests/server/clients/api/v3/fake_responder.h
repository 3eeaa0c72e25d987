// FakeResponder: an HTTP session as one handler sees it.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>

#include "raft/base/check.h"
#include "server/clients/rpc/exchange.h"
#include "server/clients/rpc/rpc.h"

namespace rallypoint::server {

class FakeResponder final : public Responder, private ReplySink {
 public:
  void respond(const ResponseHead& head, std::string_view text) override {
    RALLY_CHECK(status == 0);
    take(head);
    body = text;
    ended = true;
  }
  void begin_stream(const ResponseHead& head) override {
    RALLY_CHECK(status == 0);
    take(head);
    streaming = true;
  }
  void stream_part(std::string_view part) override {
    RALLY_CHECK(streaming && !ended);
    body += part;
  }
  void end_stream() override {
    RALLY_CHECK(streaming && !ended);
    ended = true;
    streaming = false;
  }
  bool is_streaming() const override { return streaming; }
  Call await(const Handler&, bool) override { return new_call(); }
  void submit(Request&& request) override { requests.push_back(std::move(request)); }
  void keep(std::unique_ptr<Exchange> kept) override { exchange = std::move(kept); }
  std::unique_ptr<Exchange> release() override { return std::move(exchange); }
  Call new_call() override { return {this, ++token}; }
  bool is_backed_up() const override { return queued_bytes() > kRpcStreamHighWater; }
  size_t queued_bytes() const override { return queued; }
  void wake_after(Duration) override {}
  void run_aside(std::function<void()> work, bool is_very_long) override {
    aside.push_back(std::move(work));
    very_long_jobs += is_very_long ? 1 : 0;
  }
  /// Does what the other thread would do, and passes its replies on.
  void finish_aside() {
    for (; !aside.empty(); aside.pop_front()) aside.front()();
  }
  std::string& scratch() override { return scratch_.clear(), scratch_; }

  int status = 0;
  std::string content_type, body;
  std::map<std::string, std::string> fields;
  bool streaming = false, ended = false;
  std::unique_ptr<Exchange> exchange;
  std::deque<Request> requests;
  std::deque<std::function<void()>> aside;
  int very_long_jobs = 0;
  size_t queued = 0;
  uint64_t token = 0;

 private:
  void deliver(std::vector<Reply>&& replies) override {
    for (Reply& reply : replies)
      if (exchange && !ended && reply.token == token) exchange->on_reply(std::move(reply));
  }
  void take(const ResponseHead& head) {
    status = head.status();
    content_type = head.content_type();
    for (const auto& [name, value] : head) fields.emplace(name, value);
  }
  std::string scratch_;
};

}  // namespace rallypoint::server
