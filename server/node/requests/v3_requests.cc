#include "server/node/requests/v3_requests.h"

#include <memory>

#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "server/node/requests/access_checks.h"
#include "server/node/requests/inspect_reads.h"
#include "server/node/requests/lease_reads.h"

namespace rallypoint::server {
namespace {

template <class Message>
const Message& as(const std::unique_ptr<google::protobuf::Message>& message) {
  return static_cast<const Message&>(*message);
}

}  // namespace

V3Requests::V3Requests(NodeId self, const Settings& settings, RequestQueues& queues,
                       LeaseCoordinator& lease_coordinator, LeaseRenewals& renewals)
    : self_(self),
      settings_(settings),
      queues_(queues),
      lease_coordinator_(lease_coordinator),
      renewals_(renewals),
      writes_(self, {settings.timeout, settings.quota_bytes}, queues),
      watches_(settings.watch),
      snapshots_(queues.replies) {}

void V3Requests::admit(V3Write&& write, const RequestContext& context) {
  const Instant until = deadline(write.timeout, context.now);
  writes_.propose(std::move(write), until, context);
}

void V3Requests::admit(V3Read&& read, const RequestContext& context, const v2::Clock& clock) {
  const Call call = read.call;
  const Instant until = deadline(read.timeout, context.now);
  if (read.kind == V3Read::Kind::kLeaseTimeToLive &&
      context.machine.cluster_version() < since::kLeaseTimeInLog) {
    const auto& request = as<etcdserverpb::LeaseTimeToLiveRequest>(read.message);
    const auto kind =
        request.keys() ? LeaseCoordinator::Kind::kTimeLeftAndKeys : LeaseCoordinator::Kind::kTimeLeft;
    return lease_coordinator_.ask({call, request.id(), kind, until});
  }
  if (!read.linearizable) return execute_read(std::move(read), context, clock);
  queues_.reads.add({call, std::move(read), until});
}

void V3Requests::admit(const V3KeepAlive& renewal, const RequestContext& context) {
  renew(renewal, context.now + settings_.timeout, context);
}

void V3Requests::admit(const V3WatchMessage& message, const RequestContext& context) {
  watches_.hub().handle(watches_.open(message.call), as<etcdserverpb::WatchRequest>(message.message),
                        context.machine.v3().keyspace(), header(context.at), context.now);
}

void V3Requests::admit(const V3Snapshot& snapshot, const RequestContext& context) {
  snapshots_.add(snapshot.call, context.at);
}

void V3Requests::execute_read(V3Read&& read, const RequestContext& context, const v2::Clock& clock) {
  using Kind = V3Read::Kind;
  const bool returns_keys =
      read.kind == Kind::kRange || read.kind == Kind::kRangeStream || read.kind == Kind::kTxn;
  if (returns_keys && context.machine.v3().has_alarm(etcdserverpb::CORRUPT))
    return queues_.replies.fail(read.call, Status::data_loss("etcdserver: corrupt cluster"), context.at);
  switch (read.kind) {
    case Kind::kRange:
    case Kind::kTxn:
      return read_keys(std::move(read), context);
    case Kind::kRangeStream:
    case Kind::kHash:
    case Kind::kHashKv:
      return read_in_slices(std::move(read), context.at);
    case Kind::kLeaseTimeToLive:
    case Kind::kLeaseLeases:
      return read_leases(read, {context.machine, clock, context.at, header(context.at)}, queues_);
    case Kind::kInspect:
    case Kind::kInspectMember:
      return inspect(read, {context.machine, clock, context.at, header(context.at)}, queues_,
                     directory_counts_);
    case Kind::kAlarms:
      return read_alarms(read, context);
    case Kind::kAuthBarrier:
    case Kind::kMemberList:
    case Kind::kStatus:
      // The handler builds the answer from the ClusterView. It needs only the header from here.
      return queues_.replies.add(read.call, Bytes(response_header(context).SerializeAsString()));
  }
}

void V3Requests::read_keys(V3Read&& read, const RequestContext& context) {
  using etcdserverpb::RangeRequest;
  using etcdserverpb::TxnRequest;
  const mvcc::Keyspace& keyspace = context.machine.v3().keyspace();
  const RaftPosition& at = context.at;
  const bool is_txn = read.kind == V3Read::Kind::kTxn;
  const ObservedRange range{is_txn ? nullptr : settings_.reads.range_observer};
  const size_t keys_max = settings_.reads.at_once_keys_max;
  const auto cost = is_txn ? keyspace.cost_of(as<TxnRequest>(read.message), keys_max)
                           : keyspace.cost_of(as<RangeRequest>(read.message), keys_max);
  if (!queues_.long_reads.admit_at_once(read.call, cost.keys, cost.bytes))
    return read_in_slices(std::move(read), at, range);
  if (!cost.is_cached && settings_.reads.has_workers) {
    const Call call = read.call;
    return queues_.long_reads.start_now(call, make_long_read(std::move(read), settings_.part_bytes),
                                        {context.machine, {}, at, header(at)}, range);
  }
  auto outcome = is_txn ? keyspace.read_txn(as<TxnRequest>(read.message), header(at))
                        : keyspace.range(as<RangeRequest>(read.message), header(at));
  range.end(outcome.is_ok() && outcome->status.is_ok());
  if (!outcome.is_ok()) {
    // The member does not stop here. It stops when a write fails on the same disk.
    return queues_.replies.fail(
        read.call, Status::data_loss("the state of this member can't be read: " + outcome.status().message()),
        at);
  }
  if (!outcome->status.is_ok()) return queues_.replies.fail(read.call, std::move(outcome->status), at);
  queues_.replies.add(read.call, Bytes(std::move(outcome->response)));
}

void V3Requests::read_in_slices(V3Read&& read, const RaftPosition& at, ObservedRange range) {
  const Call call = read.call;
  queues_.long_reads.add(call, make_long_read(std::move(read), settings_.part_bytes), at, range);
}

void V3Requests::read_alarms(const V3Read& read, const RequestContext& context) {
  etcdserverpb::AlarmResponse response;
  *response.mutable_header() = response_header(context);
  const int wanted = read.message ? as<etcdserverpb::AlarmRequest>(read.message).alarm() : etcdserverpb::NONE;
  for (const auto& [alarm, is_automatic] : context.machine.v3().alarms()) {
    if (wanted != etcdserverpb::NONE && wanted != alarm.second) continue;
    auto* member = response.add_alarms();
    member->set_memberid(alarm.first);
    member->set_alarm(static_cast<etcdserverpb::AlarmType>(alarm.second));
  }
  queues_.replies.add(read.call, Bytes(response.SerializeAsString()));
}

void V3Requests::renew(const V3KeepAlive& renewal, Instant deadline, const RequestContext& context) {
  if (context.machine.cluster_version() < since::kLeaseTimeInLog)
    return lease_coordinator_.ask({renewal.call, renewal.lease, LeaseCoordinator::Kind::kRenew, deadline});
  // Renewals share a command, so their permissions are checked at a read index first. Without authentication
  // that step is skipped, and the command is refused if `auth enable` precedes it in the log.
  if (!context.machine.auth().policy().enabled && renewal.call.caller == auth::Caller::kAnonymous &&
      renewals_.needs_entry(renewal.lease, context.machine, context.now))
    return renewals_.ask(renewal.call, renewal.lease, deadline);
  queues_.reads.add({renewal.call, renewal, deadline});
}

void V3Requests::execute_read(const V3KeepAlive& renewal, Instant deadline, const RequestContext& context) {
  const Call checked{renewal.call.sink, renewal.call.token, auth::Caller::kMember};
  if (renewals_.needs_entry(renewal.lease, context.machine, context.now))
    return renewals_.ask(checked, renewal.lease, deadline);
  renewals_.answer(renewal.call, renewal.lease, context.machine, context.at);
}

void V3Requests::take_over_lease_questions(const RequestContext& context) {
  for (const LeaseCoordinator::Question& question : lease_coordinator_.take_all()) {
    if (question.kind == LeaseCoordinator::Kind::kRenew) {
      renew({question.call, question.lease}, question.deadline, context);
      continue;
    }
    auto message = std::make_unique<etcdserverpb::LeaseTimeToLiveRequest>();
    message->set_id(question.lease);
    message->set_keys(question.kind == LeaseCoordinator::Kind::kTimeLeftAndKeys);
    V3Read read{question.call, V3Read::Kind::kLeaseTimeToLive, std::move(message), true, {}};
    queues_.reads.add({question.call, std::move(read), question.deadline});
  }
}

void V3Requests::entries_applied(const Effects& effects, const RequestContext& context) {
  if (context.machine.cluster_version() < since::kLeaseTimeInLog) {
    lease_coordinator_.applied(effects.leases_changed, context.machine, context.at);
  } else if (!lease_coordinator_.is_idle()) {
    take_over_lease_questions(context);
  }
  const mvcc::Keyspace& keyspace = context.machine.v3().keyspace();
  if (!effects.v3_events.empty())
    watches_.hub().publish(effects.v3_events, keyspace, header(context.at), context.now);
  start_watch_reads();
  if (effects.compacted > 0)
    watches_.hub().compacting(effects.compacted, keyspace, header(context.at), context.now);
}

void V3Requests::state_replaced(const RequestContext& context) {
  queues_.long_reads.state_replaced(context.at);
  lease_coordinator_.applied(/*leases_changed=*/true, context.machine, context.at);
  watches_.hub().state_replaced(context.machine.v3().keyspace(), header(context.at), context.now);
}

void V3Requests::policy_changed(const PolicyChange& change, const PublishedPolicy& published,
                                const RequestContext& context) {
  if (!lease_coordinator_.is_idle()) take_over_lease_questions(context);  // it checks no permissions
  for (const auto& [stream, call] : watches_.calls()) {
    yield_point();
    if (!change.may_restrict(call.caller)) continue;
    const auto reason_for = [&published, caller = call.caller](std::string_view key, std::string_view end) {
      const Status status = published.get()->check_range(caller, auth::Access::kRead, key, end);
      return status.is_ok() ? std::string() : cancel_reason_of(status);
    };
    watches_.hub().cancel_if(stream, reason_for, context.machine.v3().keyspace(), header(context.at),
                             context.now);
  }
  for (const Call& call : snapshots_.calls()) {
    if (change.after.allows_everything(call.caller)) continue;
    snapshots_.cancel(call);
    queues_.replies.fail(call, change.after.refusal(call.caller), context.at);
  }
  // Long reads do not expose their ranges. After this error, clients log in and send the request again.
  for (const Call& call : queues_.long_reads.revocable_calls()) {
    if (!change.may_restrict(call.caller)) continue;
    queues_.long_reads.cancel(call);
    queues_.replies.fail(call, Status::of(Reason::kOldAuthRevision), context.at);
  }
}

void V3Requests::refuse_watch(Call call, const Status& refusal, const RequestContext& context) {
  watches_.hub().refuse(watches_.open(call), cancel_reason_of(refusal), context.machine.v3().keyspace(),
                        header(context.at));
}

void V3Requests::cancel(Call call) {
  writes_.cancel(call);
  queues_.reads.cancel(call);
  queues_.long_reads.cancel(call);
  snapshots_.cancel(call);
  watches_.close(call);
  lease_coordinator_.cancel(call);
  renewals_.cancel(call);
}

void V3Requests::tick(const RequestContext& context) {
  const mvcc::Keyspace& keyspace = context.machine.v3().keyspace();
  watches_.hub().tick(context.now, keyspace, header(context.at));
  writes_.answer_physical_compactions(context.machine);
  queues_.long_reads.expire(keyspace.compacted(), context.now, context.at);
  snapshots_.expire(context.now, context.at);
}

void V3Requests::resume(Call call) {
  queues_.long_reads.resume(call);
  snapshots_.resume(call);
}

void V3Requests::answer_progress(const StateMachine& machine, const RaftPosition& at) {
  watches_.hub().answer_progress(machine.v3().keyspace(), header(at));
}

void V3Requests::snapshot_part(SnapshotPart&& part, const StateMachine& machine, Instant now,
                               const RaftPosition& at) {
  snapshots_.send(std::move(part), response_header({machine, now, at}), now, at);
}

Status V3Requests::run_slice(const StateMachine& machine, Instant now, const v2::Clock& clock,
                             const RaftPosition& at) {
  const bool is_read = queues_.long_reads.has_work() && (next_slice_is_read_ || !hub().has_work());
  next_slice_is_read_ = !is_read;
  if (!is_read) {
    const Result<bool> more = watches_.hub().catch_up(machine.v3().keyspace(), header(at), now);
    start_watch_reads();
    return more.status();
  }
  queues_.long_reads.run_slice({machine, clock, at, header(at)}, now);
  return Status::ok();
}

void V3Requests::start_watch_reads() {
  for (auto& read : watches_.hub().take_reads()) queues_.long_reads.prefetch(std::move(read));
}

void V3Requests::retry_paused() {
  queues_.long_reads.retry_paused();
  watches_.hub().retry_paused();
}

Instant V3Requests::deadline(Duration client_timeout, Instant now) const {
  return client_timeout.us > 0 ? deadline_before(client_timeout, now) : now + settings_.timeout;
}

etcdserverpb::ResponseHeader V3Requests::response_header(const RequestContext& context) const {
  etcdserverpb::ResponseHeader out;
  fill_header(out, header(context.at), context.machine.v3().keyspace().revision());
  return out;
}

}  // namespace rallypoint::server
