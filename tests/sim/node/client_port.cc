#include "tests/sim/node/client_port.h"

#include "tests/sim/node/history.h"
#include "tests/sim/node/node.h"
#include "tests/support/test_accounts.h"

namespace rallypoint::node_sim {
namespace {

/// How long the caller of a request waits; 0 = for as long as it takes.
Duration patience_of(const server::Request& request) {
  // It ends at a tick after the member's own time-out.
  if (std::holds_alternative<server::V3KeepAlive>(request)) return server::V3Requests::Settings{}.timeout + Duration::millis(150);
  return std::visit(
      [](const auto& asked) {
        if constexpr (requires { asked.timeout; }) return asked.timeout;
        else return Duration{};
      },
      request);
}

template <class... Kinds>
bool is_one_of(const server::Request& request) {
  return (std::holds_alternative<Kinds>(request) || ...);
}

/// Calls share a few connections. All charges of a run end with it.
server::Account account_of(uint64_t token) {
  thread_local server::TestAccounts accounts;
  return accounts[token % 16];
}

}  // namespace

Result3 judge(const server::Reply* reply) {
  if (reply == nullptr) return Result3::kUnknown;
  const auto* status = std::get_if<Status>(&reply->body);
  if (status == nullptr) return Result3::kAnswer;
  // DeadlineExceeded: what was done with an earlier try is forgotten (server/state/kept_answers.h).
  return status->code() == Code::kOutcomeUnknown || status->code() == Code::kDeadlineExceeded ? Result3::kUnknown : Result3::kRefused;
}

Duration ClientPort::in_order(std::vector<Instant>& last, size_t node) {
  last[node] = std::max(last[node], world_.now() + world_.between(Duration::micros(20), world_.profile.client_hop));
  return last[node] - world_.now();
}

/// Returns when it arrives.
Duration ClientPort::send(const Open& open, server::Request request) {
  SimNode& node = world_.node(open.node);
  auto shared = std::make_shared<server::Request>(std::move(request));
  const Duration hop = in_order(last_in_, open.node);
  world_.scheduler.after(hop, [&node, life = open.life, shared] {
    std::vector<server::Request> requests;
    requests.push_back(std::move(*shared));
    node.receive_if(life, std::move(requests));
  });
  return hop;
}

/// The member must have answered `waits` after `asked`, or after it was last stopped: it does not know how long a call has lain in its
/// socket.
void ClientPort::check_answered(uint64_t token, Instant asked, Duration waits) {
  world_.scheduler.after(asked + waits - world_.now(), [this, token, asked, waits] {
    const auto it = calls_.find(token);
    if (it == calls_.end() || it->second.ended) return;
    const SimNode& node = world_.node(it->second.node);
    if (!node.is_up() || node.life() != it->second.life) return;  // its connection breaks
    const Instant awake = node.is_frozen() ? world_.now() : node.thawed_at();
    NODE_REQUIRE(awake > asked, property::kAnswers, "node", node.id(), "has not answered token", token, "within", waits);
    check_answered(token, awake, waits);
  });
}

void ClientPort::call_until_known(const Make& make, const char* repeated, Handler handler, int tries, bool may_be_done) {
  call(world_.random.below(world_.size()), make, [=, this, handler = std::move(handler)](const server::Reply* reply) {
    const auto* status = reply == nullptr ? nullptr : std::get_if<Status>(&reply->body);
    const bool is_known = judge(reply) != Result3::kUnknown && !(may_be_done && status != nullptr && status->code() == Code::kUnavailable);
    if (status != nullptr && status->code() == Code::kDeadlineExceeded) world_.counters.add("answers forgotten");
    if (is_known) return handler(reply);
    if (tries == 1) return handler(nullptr);
    world_.counters.add(repeated);
    world_.scheduler.after(world_.between(Duration::millis(1), Duration::millis(200)),
                           [=, this] { call_until_known(make, repeated, handler, tries - 1, true); });
  });
}

uint64_t ClientPort::call(size_t index, const Make& make, Handler handler) {
  const uint64_t token = next_++;
  world_.counters.add("calls");
  SimNode& node = world_.node(index);
  if (!node.is_up() || is_closed_) {
    world_.scheduler.after(Duration::millis(1), [handler = std::move(handler)] { handler(nullptr); });
    return token;
  }
  Open& open = calls_[token] = {index, node.life(), std::move(handler), false};
  server::Request request = make({&node.sink(), token, caller_, account_of(token)});
  open.is_v2 = is_one_of<server::V2Write, server::V2Read, server::V2Watch>(request);
  open.is_watch_stream = is_one_of<server::V3WatchMessage>(request);
  if (!world_.calm && world_.random.chance(world_.profile.vanish_in_100, 100)) vanish_later(token);
  const Duration patience = patience_of(request);
  const Duration hop = send(open, std::move(request));
  if (patience.us > 0) check_answered(token, world_.now() + hop, Duration::micros(patience.us + patience.us * world_.profile.drift_ppm / 1'000'000));
  return token;
}

void ClientPort::more(uint64_t token, const Make& make) {
  auto it = calls_.find(token);
  if (it == calls_.end() || it->second.ended) return;
  SimNode& node = world_.node(it->second.node);
  if (node.is_up() && node.life() == it->second.life) send(it->second, make({&node.sink(), token, caller_, account_of(token)}));
}

void ClientPort::hang_up(uint64_t token) {
  more(token, [&](server::Call call) { return calls_.at(token).is_v2 ? server::Request(server::CancelWatch{call}) : server::CancelCall{call}; });
  calls_.erase(token);
}

void ClientPort::vanish_later(uint64_t token) {
  world_.scheduler.after(world_.between({}, Duration::millis(world_.random.chance(2, 3) ? 15 : 500)), [this, token] {
    const auto it = calls_.find(token);
    if (it == calls_.end()) return;
    world_.counters.add("clients vanished in a call");
    const Handler handler = std::move(it->second.handler);
    hang_up(token);
    handler(nullptr);
  });
}

void ClientPort::close() {
  is_closed_ = true;
  while (!calls_.empty()) hang_up(calls_.begin()->first);
}

size_t ClientPort::pick_reachable() const {
  size_t index = world_.random.below(world_.size());
  for (size_t tries = 0; tries < world_.size() && !world_.node(index).is_up(); ++tries) index = (index + 1) % world_.size();
  return index;
}

void ClientPort::reply(size_t index, uint64_t life, server::Reply&& reply) {
  auto it = calls_.find(reply.token);
  if (it == calls_.end()) return;  // its client is gone
  NODE_REQUIRE(it->second.node == index && it->second.life == life, property::kAnswers, "token", reply.token, "is not of node", index + 1);
  // As the handler does, the port cancels a watch stream that has failed, because further messages of it may be on their way.
  if (it->second.is_watch_stream && it->second.ended) return;
  if (it->second.is_watch_stream && reply.final) more(reply.token, [](server::Call call) { return server::CancelCall{call}; });
  NODE_REQUIRE(!it->second.ended, property::kAnswers, "token", reply.token, "answered again by node", index + 1);
  it->second.ended = reply.final;
  auto shared = std::make_shared<server::Reply>(std::move(reply));
  // The checkers see a member's state only after a whole turn. So if it stops in this one, a reply that is ahead of them is lost.
  auto is_lost = std::make_shared<bool>(false);
  if (const SimNode& node = world_.node(index); node.machine().v3().keyspace().revision() > world_.history->last())
    world_.scheduler.after({}, [this, is_lost, revision = node.machine().v3().keyspace().revision()] { *is_lost = revision > world_.history->last(); });
  world_.scheduler.after(in_order(last_out_, index), [this, shared, is_lost] {
    auto call = calls_.find(shared->token);
    if (call == calls_.end() || *is_lost) return;
    Handler handler = call->second.handler;
    if (shared->final) calls_.erase(call);
    handler(shared.get());
  });
}

void ClientPort::node_gone(size_t node) {
  std::vector<uint64_t> broken;
  for (auto& [token, open] : calls_)
    if (open.node == node) broken.push_back(token);
  for (uint64_t token : broken) {
    // What was on its way may still come before the client sees its connection end.
    world_.scheduler.after(in_order(last_out_, node), [this, token] {
      auto it = calls_.find(token);
      if (it == calls_.end()) return;
      Handler handler = std::move(it->second.handler);
      calls_.erase(it);
      handler(nullptr);
    });
  }
}

}  // namespace rallypoint::node_sim
