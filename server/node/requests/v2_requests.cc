#include "server/node/requests/v2_requests.h"

#include <utility>
#include <vector>

#include "server/common/protocol/v2_json.h"
#include "server/node/requests/access_checks.h"
#include "server/state/access_rules.h"
#include "server/state/command.pb.h"
#include "server/state/v2_command.h"

namespace rallypoint::server {
namespace {

Reply v2_reply_at(uint64_t etcd_index, const RaftPosition& at) {
  Reply reply;
  reply.etcd_index = etcd_index;
  reply.raft_index = at.applied.value();
  reply.raft_term = at.term.value();
  return reply;
}

}  // namespace

void V2Requests::admit(V2Write&& write, const RequestContext& context) {
  const Instant deadline = context.now + settings_.timeout;
  if (!context.machine.tree().would_fail(write.request)) return propose(write, deadline);
  const Call call = write.call;
  queues_.reads.add({call, std::move(write), deadline});
}

void V2Requests::admit(V2Read&& read, const RequestContext& context, const v2::Clock& clock) {
  if (!read.linearizable) return execute_read(read, context, clock);
  const Call call = read.call;
  queues_.reads.add({call, std::move(read), context.now + settings_.timeout});
}

void V2Requests::admit(const V2Watch& watch, const RequestContext& context) {
  const v2::Tree& tree = context.machine.tree();
  const uint64_t id = next_watch_id_++;
  const auto added = hub_.add(id, watch.request, tree.history(), tree.index());
  if (const auto* error = std::get_if<v2::Error>(&added)) return reply(watch.call, *error, context);

  Reply headers = v2_reply_at(tree.index(), context.at);
  headers.registered = true;
  headers.final = false;
  queues_.replies.add(watch.call, std::move(headers));

  const Watch entry{watch.call, tree.index(), watch.request};
  const auto& started = std::get<v2::WatcherHub::Started>(added);
  for (const v2::EventPtr& event : started.events)
    send_event(entry, event, {}, !started.registered && &event == &started.events.back(), context.at);
  if (!started.registered) return;
  watches_[id] = entry;
  watch_of_call_[call_key(watch.call)] = id;
}

void V2Requests::execute_read(const V2Read& read, const RequestContext& context, const v2::Clock& clock) {
  const v2::Tree& tree = context.machine.tree();
  const auto cost = tree.cost_of(read.request, settings_.at_once_nodes_max);
  if (queues_.long_reads.admit_at_once(read.call, cost.nodes, cost.bytes))
    return reply(read.call, tree.read(read.request, clock), context);
  queues_.long_reads.add(read.call, make_long_read(read.request), context.at);
}

void V2Requests::execute_read(const V2Write& write, Instant deadline, const RequestContext& context) {
  if (const auto error = context.machine.tree().would_fail(write.request))
    return reply(write.call, *error, context);
  propose(write, deadline);
}

void V2Requests::propose(const V2Write& write, Instant deadline) {
  pb::Command command;
  command.set_bytes_max(settings_.quota_bytes);
  to_proto(write.request, *command.mutable_v2_write());
  queues_.proposals.add(write.call, Proposals::Kind::kV2, command.SerializeAsString(), deadline);
}

void V2Requests::write_applied(Call call, v2::Outcome outcome, const RequestContext& context) {
  reply(call, std::move(outcome), context);
}

void V2Requests::entries_applied(const Effects& effects, const RequestContext& context) {
  if (hub_.size() == 0) return;
  std::vector<v2::WatcherHub::Delivery> deliveries;
  for (const v2::EventPtr& event : effects.events) {
    deliveries.clear();
    hub_.match(event, deliveries);
    // Several watchers share one encoding. For a single watcher its net loop encodes the event.
    const Bytes encoded = deliveries.size() > 1 ? Bytes(encode_event(*event)) : Bytes();
    for (const auto& delivery : deliveries) {
      const auto it = watches_.find(delivery.token);
      if (it == watches_.end()) continue;
      send_event(it->second, event, encoded, delivery.last, context.at);
      if (!delivery.last) continue;
      watch_of_call_.erase(call_key(it->second.call));
      watches_.erase(it);
    }
  }
}

void V2Requests::state_replaced(const RequestContext& context) {
  for (const uint64_t id : hub_.end_all()) {
    if (const auto it = watches_.find(id); it != watches_.end())
      reply(it->second.call, v2::WatcherHub::cleared_by_recovery(context.machine.tree().index()), context);
  }
  watches_.clear();
  watch_of_call_.clear();
}

void V2Requests::policy_changed(const PolicyChange& change, const RequestContext& context) {
  for (auto it = watches_.begin(); it != watches_.end();) {
    const Watch& watch = (it++)->second;
    if (!change.may_restrict(watch.call.caller)) continue;
    Status status = AccessRules(context.machine, watch.call.caller).check(watch.request);
    if (status.is_ok()) continue;
    queues_.replies.fail(watch.call, std::move(status), context.at);
    cancel(watch.call);
  }
}

void V2Requests::cancel(Call call) {
  queues_.reads.cancel(call);
  queues_.long_reads.cancel(call);
  const auto it = watch_of_call_.find(call_key(call));
  if (it == watch_of_call_.end()) return;
  hub_.cancel(it->second);
  watches_.erase(it->second);
  watch_of_call_.erase(it);
}

void V2Requests::reply(Call call, v2::Outcome outcome, const RequestContext& context) {
  Reply out = v2_reply_at(context.machine.tree().index(), context.at);
  if (auto* event = std::get_if<v2::EventPtr>(&outcome)) {
    if ((*event)->etcd_index != 0) out.etcd_index = (*event)->etcd_index;
    out.body = std::move(*event);
  } else {
    out.etcd_index = std::get<v2::Error>(outcome).index;
    out.body = std::move(std::get<v2::Error>(outcome));
  }
  queues_.replies.add(call, std::move(out));
}

void V2Requests::send_event(const Watch& watch, v2::EventPtr event, Bytes encoded, bool is_last,
                            const RaftPosition& at) {
  Reply out = v2_reply_at(watch.etcd_index, at);
  out.body = std::move(event);
  out.encoded = std::move(encoded);
  out.final = is_last;
  queues_.replies.add(watch.call, std::move(out));
}

}  // namespace rallypoint::server
