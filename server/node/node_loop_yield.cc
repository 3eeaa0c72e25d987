// What the node loop does in the middle of a long turn (raft/base/yield.h).
#include <algorithm>
#include <iterator>
#include <utility>

#include "server/node/node_loop.h"

namespace rallypoint::server {
namespace {

/// A turn of this length extends the deadlines of leases and of the service.
constexpr Duration kLongTurn = Duration::millis(200);

bool is_serializable_range(const Request& request) {
  const auto* read = std::get_if<V3Read>(&request);
  return read != nullptr && read->kind == V3Read::Kind::kRange && !read->linearizable;
}

}  // namespace

/// Keeps Raft running during long work on the state, such as deleting a million keys. A silent leader would
/// be replaced by one that has to do the same work. The state is half changed, so nothing here may write to
/// it.
void NodeLoop::on_yield() {
  const Instant now = replica_.time.monotonic();
  if (now - active_at_ < replica_.settings.yield_interval) return;
  active_at_ = now;
  view_.set_active_at(now);
  const Callbacks& callbacks = replica_.callbacks;
  ApplyGuard* const guard = replica_.settings.guard;
  if (guard != nullptr) guard->pause();
  if (callbacks.serve) callbacks.serve();

  for (NodeEvent& event : mailbox_.try_take()) next_events_.push_back(std::move(event));
  handle_raft_events_only(events_);
  handle_raft_events_only(next_events_);
  for (Ticks left = ticks_.take_in_yield(now); left > 0; --left) replica_.core.tick();
  raft::Output output = replica_.core.take_output();
  if (!output.writes.empty()) callbacks.write(std::exchange(output.writes, {}), /*may_wait=*/false);
  if (!output.messages.empty()) callbacks.send(std::exchange(output.messages, {}));
  deferred_output_.append(std::move(output));
  if (applier_.is_applying() && requests_.readiness().is_ready()) serve_serializable_ranges(now);

  if (callbacks.serve) callbacks.serve();
  if (guard != nullptr) guard->go_on();
}

/// They read the revision before the running write, which has only added later versions.
void NodeLoop::serve_serializable_ranges(Instant now) {
  std::vector<Request> ranges;
  // Net loops rely on batches being taken in order (server/clients/rpc/submit_window.h).
  bool has_earlier_batch = std::any_of(events_.begin(), events_.end(), [](const NodeEvent& event) {
    return std::holds_alternative<std::vector<Request>>(event);
  });
  for (NodeEvent& event : std::exchange(next_events_, {})) {
    if (auto* task = std::get_if<ReadTask>(&event)) {
      handle(*task);
      continue;
    }
    if (auto* batch = std::get_if<std::vector<Request>>(&event)) {
      const auto first =
          std::stable_partition(batch->begin(), batch->end(), std::not_fn(is_serializable_range));
      std::move(first, batch->end(), std::back_inserter(ranges));
      batch->erase(first, batch->end());
      has_earlier_batch |= !batch->empty();
      if (!has_earlier_batch) {
        ++batches_taken_;
        continue;
      }
    }
    next_events_.push_back(std::move(event));
  }
  view_.count_requests(ranges);
  requests_.take_reads(std::move(ranges), {*replica_.machine, now, replica_.position()}, ttl_clock());
  start_read_tasks();
}

/// Measurements of the disk would be out of date after the turn. All other events stay, in their order.
void NodeLoop::handle_raft_events_only(std::deque<NodeEvent>& events) {
  for (NodeEvent& event : std::exchange(events, {})) {
    if (auto* lost = std::get_if<PeerLost>(&event); lost != nullptr && lost->heard_in.is_zero())
      lost->heard_in = replica_.core.soft_state().term;
    if (auto* messages = std::get_if<std::vector<raft::Message>>(&event)) {
      // The cost of an entry cannot be estimated from a state that is half changed.
      std::vector<raft::Message> urgent, deferred;
      for (raft::Message& message : *messages)
        (disk_guard_.limits_entries_of(message) ? deferred : urgent).push_back(std::move(message));
      handle(urgent);
      if (!deferred.empty()) events.emplace_back(std::move(deferred));
    } else if (auto* persisted = std::get_if<raft::Persisted>(&event)) {
      handle(*persisted);
    } else if (!std::holds_alternative<DiskMeasured>(event)) {
      events.push_back(std::move(event));
    }
  }
}

/// Lease renewals and the service's messages were not handled while the loop was blocked.
void NodeLoop::extend_deadlines(Duration blocked) {
  if (blocked < kLongTurn) return;
  replica_.machine->v3().lessor().put_off(blocked);
  requests_.service().extend_deadlines(blocked);
}

}  // namespace rallypoint::server
