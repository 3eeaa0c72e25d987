// NodeLoop in the middle of long work on the state, such as deleting a million keys (raft/base/yield.h). A leader that is silent
// meanwhile would be replaced by one that has to do the same.
#include <algorithm>

#include "server/node/node_loop.h"

namespace rallypoint::server {
namespace {
/// At most so many pass at a time.
constexpr Ticks kTicksMax = 10;
/// A turn that took longer has kept somebody waiting whose time runs out by our clock.
constexpr Duration kLongTurn = Duration::millis(200);
}  // namespace

/// Raft goes on, so far as it needs no state: appends, votes and heartbeats with their answers. Everything else keeps its order and
/// waits for the turn's end.
void NodeLoop::serve_peers() {
  const Instant now = time_.monotonic();
  if (now - yielded_ < settings_.breath) return;
  yielded_ = now;
  if (settings_.guard != nullptr) settings_.guard->pause();
  moved_us_.store(now.us, std::memory_order_relaxed);
  if (ports_.serve) ports_.serve();
  for (NodeEvent& event : mailbox_.try_take()) events_.push_back(std::move(event));
  for (NodeEvent& event : std::exchange(events_, {})) {
    auto* messages = std::get_if<std::vector<raft::Message>>(&event);
    const auto* persisted = std::get_if<raft::Persisted>(&event);
    if (auto* lost = std::get_if<PeerLost>(&event); lost != nullptr && lost->heard_in.is_zero()) lost->heard_in = core_.soft_state().term;
    if (messages != nullptr) take(*messages);
    else if (persisted != nullptr) core_.step(*persisted);
    else events_.push_back(std::move(event));
  }
  const Ticks due = static_cast<Ticks>(std::max<int64_t>(0, (now - ticked_).us) / settings_.tick.us);
  for (Ticks i = std::max(yield_ticks_, due - std::min(due, kTicksMax)); i < due; ++i) core_.tick();
  yield_ticks_ = due;
  raft::Output output = core_.take_output();
  if (!output.writes.empty()) ports_.write(std::exchange(output.writes, {}), false);
  if (!output.messages.empty()) ports_.send(std::exchange(output.messages, {}));
  put_off_.append(std::move(output));
  if (ports_.serve) ports_.serve();
  if (settings_.guard != nullptr) settings_.guard->go_on();
}

/// Renewals of leases and signs of life of agents and members may have come in the meantime: nobody heard them.
void NodeLoop::make_up_for(Duration turn) {
  if (turn < kLongTurn) return;
  machine_->v3().lessor().put_off(turn);
  requests_.agent_liveness().put_off(turn);
}

}  // namespace rallypoint::server
