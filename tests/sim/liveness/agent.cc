#include "tests/sim/liveness/agent.h"

#include <algorithm>
#include <utility>

#include "raft/base/liveness.h"
#include "rendezvous/dispatch.h"

namespace rallypoint::sim::live {
namespace {

constexpr Duration kRetransmitMin = Duration::millis(200), kSynInterval = Duration::seconds(1);  // Linux

rendezvous::Method method_at(std::string_view path) {
  std::optional<rendezvous::Method> method;
  rendezvous::for_each_method([&]<class Row>(Row) {
    if (Row::kRow.path == path) method = Row::kRow;
  });
  RALLY_CHECK(method.has_value(), "there is no method", path);
  return *method;
}

SimAgent::Session::Send only_id(uint64_t id) {
  SimAgent::Session::Send send;
  send.id = id;
  return send;
}

void cancel_at(Port& port, uint64_t token, bool by_member) {
  port.callers.erase(token);
  port.requests.emplace_back(server::CancelCall{{&port.node->answers, token}, by_member});
}

}  // namespace

void Port::open(server::TestNode& member, uint64_t seed) {
  node = &member;
  node->settings.seed = seed;
  node->settings.raft.heartbeat_ticks = 10;
  node->settings.raft.election_ticks = 100;
  node->settings.raft.leader_silence_ticks = 60;
  node->settings.raft.disk_stall_ticks = 300;
  // TestNode sends no snapshots.
  node->settings.compact_bytes = node->settings.compact_entries = uint64_t{1} << 40;
  node->restart();
}

void Port::deliver_answers() {
  for (const auto& [token, replies] : std::exchange(node->answers.by_token, {})) {
    const auto caller = callers.extract(token);
    if (!caller) continue;
    const auto* error = std::get_if<Status>(&replies.front().body);
    if (error == nullptr)
      caller.mapped()->answer(*this, token, Status::ok(), std::get<Bytes>(replies.front().body).to_string());
    else
      caller.mapped()->answer(
          *this, token,
          error->code() == Code::kOutcomeUnknown ? Status::unavailable(error->message()) : *error, {});
  }
}

void Port::crash(Instant now) {
  is_down = node->stopped = true;
  ++deaths;
  for (const auto& [token, agent] : std::exchange(callers, {})) agent->wake_at = now;
}

void Port::restart() {
  node->restart();
  is_down = node->stopped = false;
}

SimAgent::SimAgent(Session::Settings settings, std::vector<Port*> endpoints, const Instant& now,
                   Instant& wake_at, uint64_t seed, OnNews on_news)
    : wake_at(wake_at),
      now_(now),
      session_(std::move(settings)),
      on_news_(std::move(on_news)),
      endpoints_(std::move(endpoints)),
      random_(seed),
      plan_(endpoints_.size()) {
  for (size_t i = 1; i < endpoints_.size(); ++i) std::swap(endpoints_[i], endpoints_[random_.below(i + 1)]);
  if (!on_news_) session_.join(now_);
  wake_at = now_;
}

void SimAgent::call(std::string_view method, std::string request, Duration timeout, std::string key,
                    OnAnswer done) {
  const uint64_t id = next_call_id_++;
  calls_[id] = {.send = {id, method, std::move(request), /*resend=*/true, timeout},
                .began_at = now_,
                .key = std::move(key),
                .done = std::move(done)};
  wake_at = now_;
}

void SimAgent::step() {
  for (Link& link : links_) serve(link);
  if (now_ >= stopped_until) {
    session_.tick(now_);
    for (Link& link : links_) receive(link);
    for (Link& link : links_) keep_alive(link);
    expire_calls();
    take_actions();
    send_calls();
  }
  links_.remove_if([](const Link& link) { return link.agent_closed && link.member_closed; });
  plan_wake();
}

void SimAgent::plan_wake() {
  wake_at = now_ + Session::kTick;
  const auto wake_by = [&](Instant at) { wake_at = std::min(wake_at, at); };
  for (const Link& link : links_) {
    if (link.member_closed || link.port->node->stopped) continue;
    wake_by(link.member_heard_at + liveness::kNotice);
    if (!link.up.packets.empty()) wake_by(link.up.retransmit_at);
  }
  if (now_ < stopped_until) return wake_by(stopped_until);
  wake_by(session_.next_tick(now_).value_or(kForever));
  for (const auto& [id, call] : calls_)
    if (call.done && call.send.timeout.us > 0) wake_by(call.began_at + call.send.timeout);
  for (const Link& link : links_)
    if (!link.agent_closed && !link.down.packets.empty()) wake_by(link.down.retransmit_at);
  for (const auto& [endpoint, began_at] : dials_)
    wake_by(began_at + (now_ == began_at                 ? kStep
                        : now_ < began_at + kSynInterval ? kSynInterval
                                                         : liveness::kDialTimeout));
  if (current_ == nullptr) wake_by(plan_.next_time().value_or(kForever));
}

// ---- the network and the member's side ----

bool SimAgent::delivers(Pipe& pipe) {
  if (pipe.packets.empty() || now_ < pipe.retransmit_at) return false;
  pipe.backoff =
      now_ < cut_until ? std::max(kRetransmitMin, Duration::micros(2 * pipe.backoff.us)) : Duration();
  pipe.retransmit_at = now_ + pipe.backoff;
  return now_ >= cut_until;
}

void SimAgent::serve(Link& link) {
  Port& port = *link.port;
  if (link.member_closed) return;
  if (link.port_deaths != port.deaths) {
    link.ids.clear();
    return hang_up(link, true);
  }
  if (port.node->stopped) return;
  for (; delivers(link.up); link.up.packets.pop_front()) {
    Packet& packet = link.up.packets.front();
    link.member_heard_at = now_;
    if (packet.type == Packet::Type::kClose) return hang_up(link, false);
    if (packet.type == Packet::Type::kPing) link.down.packets.push_back({Packet::Type::kPing});
    if (packet.type == Packet::Type::kCancel) {
      const auto held = std::find_if(link.ids.begin(), link.ids.end(),
                                     [&](const auto& one) { return one.second == packet.call.id; });
      if (held == link.ids.end()) continue;
      cancel_at(port, held->first, false);
      link.ids.erase(held);
    }
    if (packet.type != Packet::Type::kCall) continue;
    server::RallyCall call;
    call.call = {&port.node->answers, ++port.node->tokens};
    const rendezvous::Method method = method_at(packet.call.method);
    call.kind = method.kind;
    call.message = Bytes(std::move(packet.call.request));
    call.logged = method.logged == rendezvous::Logged::kAlways;
    call.idempotency_key = std::move(packet.message);
    call.timeout = packet.call.timeout;
    call.movable = is_movable;
    link.ids[call.call.token] = packet.call.id;
    port.callers[call.call.token] = this;
    port.requests.emplace_back(std::move(call));
  }
  if (now_ - link.member_heard_at < liveness::kNotice) return;
  for (const auto& [token, id] : link.ids)
    link.down.packets.push_back(
        {Packet::Type::kAnswer, only_id(id), Status::unavailable("the client was silent")});
  hang_up(link, true);
}

void SimAgent::hang_up(Link& link, bool by_member) {
  for (const auto& [token, id] : std::exchange(link.ids, {})) cancel_at(*link.port, token, by_member);
  link.member_closed = true;
  link.down.packets.push_back({Packet::Type::kClose});
}

void SimAgent::answer(Port& port, uint64_t token, Status status, std::string message) {
  const auto link = std::find_if(links_.begin(), links_.end(), [&](const Link& one) {
    return one.port == &port && one.ids.contains(token);
  });
  RALLY_CHECK(link != links_.end(), "no connection holds call", token);
  link->down.packets.push_back({Packet::Type::kAnswer, only_id(link->ids.extract(token).mapped()),
                                std::move(status), std::move(message)});
  wake_at = now_;
}

void SimAgent::kill() {
  stopped_until = kForever;
  for (Link& link : links_) link.up.packets.push_back({Packet::Type::kClose});
  wake_at = now_;
}

void SimAgent::fail_workers() {
  if (workers != Workers::kRunning) return;
  take_news(Session::News::What::kBroken);
  wake_at = now_;
}

void SimAgent::reset_connections() {
  if (now_ < cut_until) return;
  for (Link& link : links_) {
    hang_up(link, false);
    link.down.retransmit_at = now_;
    if (now_ >= stopped_until) receive(link);
  }
  wake_at = now_;
}

// ---- the channel ----

void SimAgent::receive(Link& link) {
  for (; !link.agent_closed && delivers(link.down); link.down.packets.pop_front()) {
    const Packet& packet = link.down.packets.front();
    if (packet.type == Packet::Type::kClose) {
      link.agent_closed = true;
      end_calls(link, true);
    } else if (packet.type == Packet::Type::kPing) {
      const Instant pinged_at = link.agent_heard_at = *std::exchange(link.pinged_at, std::nullopt);
      for (auto& [id, call] : calls_)
        if (call.link == &link && call.send.contact && call.precedes_ping)
          call.send.contact->heard_at = pinged_at;
    } else if (const auto call = calls_.find(packet.call.id);
               call != calls_.end() && call->second.link == &link) {
      if (packet.status.code() == Code::kUnavailable && current_ == &link) current_ = nullptr;
      end_call(packet.call.id, packet.status, packet.message);
    }
  }
}

void SimAgent::keep_alive(Link& link) {
  if (link.agent_closed) return;
  if (link.pinged_at && now_ - *link.pinged_at >= liveness::kPingTimeout) end_calls(link, false);
  bool is_used = current_ == &link;
  for (const auto& [id, call] : calls_) {
    if (call.link != &link) continue;
    is_used = true;
    if (call.send.contact) link.agent_heard_at = std::min(link.agent_heard_at, call.send.contact->heard_at);
  }
  if (!is_used) {
    link.agent_closed = true;
    link.up.packets.push_back({Packet::Type::kClose});
  } else if (!link.pinged_at && now_ - link.agent_heard_at >= liveness::kPingInterval) {
    link.pinged_at = now_;
    link.up.packets.push_back({Packet::Type::kPing});
    for (auto& [id, call] : calls_) call.precedes_ping |= call.link == &link;
  }
}

void SimAgent::end_calls(const Link& link, bool heartbeats_too) {
  if (current_ == &link) current_ = nullptr;
  std::vector<uint64_t> ids;
  for (const auto& [id, call] : calls_) {
    if (call.link != &link) continue;
    if (const auto& contact = call.send.contact)
      (heartbeats_too ? contact->is_closed : contact->was_silent) = true;
    if (heartbeats_too || !call.send.contact) ids.push_back(id);
  }
  for (const uint64_t id : ids) end_call(id, Status::unavailable("the connection is closed or silent"));
}

void SimAgent::end_call(uint64_t id, const Status& status, const std::string& message) {
  if (Call& call = calls_.at(id); call.send.resend && status.code() == Code::kUnavailable) {
    call.link = nullptr;
    return;
  }
  const OnAnswer done = std::move(calls_.extract(id).mapped().done);
  done ? done(status, message) : session_.answered(id, status, message, now_);
}

void SimAgent::expire_calls() {
  for (const auto& [id, call] : calls_) {
    if (call.send.timeout.us == 0 || now_ < call.began_at + call.send.timeout) continue;
    if (call.link == current_) current_ = nullptr;
    return end_call(id,
                    Status(Code::kDeadlineExceeded, "no answer in time"));  // others follow in the next step
  }
}

void SimAgent::take_actions() {
  for (auto actions = session_.take_actions(); !actions.empty(); actions = session_.take_actions()) {
    for (const uint64_t id : actions.cancels)
      if (const auto call = calls_.extract(id); call && call.mapped().link != nullptr)
        call.mapped().link->up.packets.push_back({Packet::Type::kCancel, only_id(id)});
    for (const Session::Send& send : actions.sends) {
      if (send.contact) send.contact->is_tracked = true;
      calls_[send.id] = {send, now_};
    }
    for (const Session::News& news : actions.news) on_news_ ? on_news_(news) : take_news(news.what);
  }
}

void SimAgent::take_news(Session::News::What what) {
  using What = Session::News::What;
  if (what == What::kNewcomers) return;
  if (workers == Workers::kFrozen) longest_freeze = std::max(longest_freeze, now_ - frozen_at_);
  if (what == What::kJoined || what == What::kResumed) {
    workers = Workers::kRunning;
  } else if (what == What::kSuspended) {
    workers = Workers::kFrozen;
    frozen_at_ = now_;
    ++freezes;
  } else {
    workers = Workers::kNone;
    ++stops;
    session_.join(now_);
  }
}

void SimAgent::send_calls() {
  if (current_ == nullptr) dial();
  if (current_ == nullptr) return;
  for (auto& [id, call] : calls_) {
    if (call.link != nullptr) continue;
    call.link = current_;
    if (call.send.contact) call.send.contact->was_sent = true;
    current_->up.packets.push_back({Packet::Type::kCall, call.send, {}, call.key});
  }
}

void SimAgent::dial() {
  for (auto it = dials_.begin(); it != dials_.end();) {
    const auto [endpoint, began_at] = *it++;
    Port* port = endpoints_[endpoint];
    const Duration age = now_ - began_at;
    const bool syn_arrives =
        port != nullptr && can_dial && now_ >= cut_until && (age == kStep || age == kSynInterval);
    if (age >= liveness::kDialTimeout || (syn_arrives && port->is_down)) {
      dials_.erase(endpoint);
      plan_.failed(endpoint, now_, random_);
    } else if (syn_arrives && !port->node->stopped) {
      current_ = &links_.emplace_back();
      current_->port = port;
      current_->port_deaths = port->deaths;
      current_->agent_heard_at = current_->member_heard_at = now_;
      dials_.clear();
      return plan_.succeeded(endpoint);
    }
  }
  if (std::all_of(calls_.begin(), calls_.end(), [](const auto& one) { return one.second.link != nullptr; }))
    return;
  if (const auto endpoint = plan_.take(now_)) dials_[*endpoint] = now_;
}

}  // namespace rallypoint::sim::live
