#include "client/rendezvous_client.h"

#include <algorithm>
#include <boost/asio/ip/host_name.hpp>
#include <boost/asio/post.hpp>
#include <map>
#include <random>

#include "client/rally_methods.h"

namespace rallypoint::client {

namespace {

RendezvousClient::Settings with_own_host(RendezvousClient::Settings settings) {
  boost::system::error_code ignored;
  if (settings.host.empty()) settings.host = boost::asio::ip::host_name(ignored);
  // The cluster would refuse a join with invalid UTF-8.
  if (std::ranges::any_of(settings.host, [](unsigned char byte) { return byte > '~'; })) settings.host.clear();
  return settings;
}

}  // namespace

struct RendezvousClient::Parts : std::enable_shared_from_this<Parts> {
  Parts(Channel& channel, Settings settings, OnNews on_news)
      : channel(channel), session(with_own_host(std::move(settings))), on_news(std::move(on_news)), timer(channel.make_timer()) {}

  /// Does what the session wants, and tells its news, later: nothing of it happens inside a call from outside.
  void pump() {
    auto actions = session.take_actions();
    for (const uint64_t id : actions.cancels)
      if (const auto it = calls.find(id); it != calls.end()) {
        channel.cancel(it->second);
        calls.erase(it);
      }
    if (actions.leaves_member) channel.report_lost_state();
    for (auto& send : actions.sends) {
      CallOptions options;
      options.repeatable = send.resend;
      options.movable = true;
      options.contact = std::move(send.contact);
      options.timeout = send.timeout.us > 0 ? send.timeout : Duration::micros(-1);
      calls[send.id] = channel.call(send.method, std::move(send.request), options, [weak = weak_from_this(), id = send.id](Status status, std::string message) {
        const auto self = weak.lock();
        if (self == nullptr) return;
        self->calls.erase(id);
        self->session.set_source({self->channel.member(), self->channel.member_count()});
        self->session.answered(id, status, message, self->channel.now());
        self->pump();
      });
    }
    for (auto& news : actions.news)
      boost::asio::post(channel.loop(), [weak = weak_from_this(), news = std::move(news)] {
        if (const auto self = weak.lock()) self->on_news(news);
      });
    schedule();
  }
  void schedule() {
    const auto next = session.next_tick(channel.now());
    if (!next) return timer->cancel();
    timer->set(*next, [this] {
      session.tick(channel.now());
      pump();
    });
  }
  template <class M>
  void ask(const M& method, const typename M::Request& request, Done done) {
    call(channel, method, request, {}, Answered<M>(std::move(done)));
  }

  Channel& channel;
  RendezvousSession session;
  OnNews on_news;
  const std::unique_ptr<Timer> timer;
  std::map<uint64_t, CallId> calls;
};

RendezvousClient::RendezvousClient(Channel& channel, Settings settings, OnNews on_news)
    : parts_(std::make_shared<Parts>(channel, std::move(settings), std::move(on_news))) {}

RendezvousClient::~RendezvousClient() {
  parts_->session.stop(parts_->channel.now());
  parts_->pump();
}

ChannelOptions RendezvousClient::options_for(ChannelOptions options) {
  options.keepalive = std::min(options.keepalive, RendezvousSession::kKeepalive);
  options.keepalive_timeout = std::min(options.keepalive_timeout, RendezvousSession::kKeepaliveTimeout);
  return options;
}

uint64_t RendezvousClient::new_incarnation() {
  std::random_device device;
  for (;;)
    if (const uint64_t number = uint64_t{device()} << 32 | device(); number != 0) return number;
}

void RendezvousClient::join(Duration timeout) {
  parts_->session.join(parts_->channel.now(), timeout);
  parts_->pump();
}

void RendezvousClient::stop() {
  parts_->session.stop(parts_->channel.now());
  parts_->pump();
}

void RendezvousClient::leave(const std::string& reason, bool finished, Done done) {
  v1::LeaveRequest request;
  request.set_stopped_first(!finished && parts_->session.is_member());
  stop();
  request.set_run(settings().run);
  request.set_node(settings().node.name());
  request.set_incarnation(settings().node.incarnation());
  request.set_reason(reason);
  request.set_finished(finished);
  parts_->ask(kLeave, request, std::move(done));
}

void RendezvousClient::fail(const std::string& reason, Done done) {
  v1::FailRequest request;
  request.set_run(settings().run);
  request.set_node(settings().node.name());
  request.set_round(round().round().number());
  request.set_reason(reason);
  parts_->ask(kFail, request, std::move(done));
}

void RendezvousClient::promise(Duration how_long, const std::string& reason, Done done) {
  v1::PromiseRequest request;
  request.set_run(settings().run);
  request.set_node(settings().node.name());
  request.set_incarnation(settings().node.incarnation());
  request.set_for_ms(how_long.us / 1000);
  request.set_reason(reason);
  parts_->ask(kPromise, request, std::move(done));
}

void RendezvousClient::hold(Duration how_long, const std::string& reason, Done done) {
  v1::HoldRequest request;
  request.set_run(settings().run);
  request.set_node(settings().node.name());
  request.set_incarnation(settings().node.incarnation());
  request.set_round(round().round().number());
  request.set_for_ms(how_long.us / 1000);
  request.set_reason(reason);
  parts_->ask(kHoldRound, request, std::move(done));
}

void RendezvousClient::health(bool healthy, const std::string& reason, Duration valid_for, Done done) {
  v1::HealthRequest request;
  request.set_run(settings().run);
  request.set_node(settings().node.name());
  request.set_healthy(healthy);
  request.set_reason(reason);
  request.set_valid_ms(valid_for.us / 1000);
  parts_->ask(kHealth, request, std::move(done));
}

void RendezvousClient::close(const std::string& reason, bool succeeded, Done done) {
  v1::CloseRequest request;
  request.set_run(settings().run);
  request.set_by(settings().node.name());
  request.set_reason(reason);
  request.set_succeeded(succeeded);
  parts_->ask(kClose, request, std::move(done));
}

void RendezvousClient::reopen(Done done) {
  v1::ReopenRequest request;
  request.set_run(settings().run);
  request.set_by(settings().node.name());
  parts_->ask(kReopen, request, std::move(done));
}

void RendezvousClient::describe(Done done) {
  v1::DescribeRequest request;
  request.set_run(settings().run);
  parts_->ask(kDescribe, request, std::move(done));
}

RendezvousClient::State RendezvousClient::state() const { return parts_->session.state(); }
const v1::JoinResponse& RendezvousClient::round() const { return parts_->session.round(); }
const RendezvousClient::Settings& RendezvousClient::settings() const { return parts_->session.settings(); }

}  // namespace rallypoint::client
