#include "server/requests/v3_requests.h"

#include "server/coordination/lease_answers.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

using etcdserverpb::RangeRequest;

/// How often a node asks for an alarm that has not come yet.
constexpr Duration kAlarmAgain = Duration::seconds(1);
/// Quota in use below which an automatic alarm is cleared, in percent: not at 100, or it would come and go.
constexpr int64_t kClearPercent = 95;

template <class Message>
const Message& as(const std::unique_ptr<google::protobuf::Message>& message) {
  return static_cast<const Message&>(*message);
}

/// Less than KeptAnswers::Settings::first_sent_margin. The client sends it again.
constexpr Duration kCopyWaitsMost = Duration::seconds(25);

Bytes leases_answer(const ReadContext& context) {
  etcdserverpb::LeaseLeasesResponse response;
  fill_header(*response.mutable_header(), context.header, context.machine.v3().keyspace().revision());
  for (int64_t id : context.machine.v3().lessor().leases()) response.add_leases()->set_id(id);
  return Bytes(response.SerializeAsString());
}

}  // namespace

V3Requests::V3Requests(NodeId self, const Settings& settings, Proposals& proposals, Replies& replies)
    : self_(self), settings_(settings), proposals_(proposals), replies_(replies), hub_(settings.watch, this),
      unsent_events_(settings.unsent_events), long_reads_(settings.reads, replies), snapshots_(replies) {}

/// A little before the caller's own end, so that it hears our reason and not its own.
Instant V3Requests::deadline(Duration caller_waits, Instant now) const {
  if (caller_waits.us <= 0) return now + settings_.timeout;
  const Duration margin = std::clamp(Duration::micros(caller_waits.us / 5), Duration::millis(1), Duration::millis(100));
  return now + Duration::micros(std::max<int64_t>(0, caller_waits.us - margin.us));
}

void V3Requests::write(V3Write&& request, const StateMachine& machine, Instant now, const RaftPosition& at) {
  const bool stores = request.kind == V3WriteKind::kPut || request.kind == V3WriteKind::kTxn || request.kind == V3WriteKind::kLeaseGrant;
  if (stores && machine.v3().keyspace().live_bytes() + static_cast<int64_t>(request.message.size()) > settings_.quota_bytes) {
    // One that was done already may have been what filled the quota: it gets its answer. If it was sent before, only the log knows.
    bool grows = request.session.first_sent.us == 0 && !machine.v3().kept_answers().has(request.idempotency_key);
    if (grows && request.kind == V3WriteKind::kTxn) {
      etcdserverpb::TxnRequest txn;
      grows = txn.ParseFromArray(request.message.data(), static_cast<int>(request.message.size())) && V3State::puts_something(txn);
    }
    if (grows) {
      if (!machine.v3().has_alarm(etcdserverpb::NOSPACE) && alarm_proposed_at_ + kAlarmAgain < now) {
        alarm_proposed_at_ = now;
        propose_alarm(true, now);
      }
      return replies_.fail(request.call, Status::resource_exhausted("etcdserver: mvcc: database space exceeded"), at);
    }
  }
  pb::Command command;
  auto* write = command.mutable_v3_write();
  write->set_kind(static_cast<uint32_t>(request.kind));
  write->set_request(request.message.data(), request.message.size());
  if (request.kind == V3WriteKind::kCompact) compact_physically(request);
  WriteKey{request.idempotency_key, request.session.answered_below, request.session.first_sent}.put_into(*write);
  if (!request.temporary_key.empty()) temporary_[call_key(request.call)] = {std::move(request.temporary_key)};
  // A copy that waits here for longer could be executed behind a later one whose answer is not kept any more.
  const Duration longest = request.session.answered_below != 0 ? kCopyWaitsMost : Duration::seconds(1'000'000'000);
  proposals_.add(request.call, Proposals::Kind::kV3, command.SerializeAsString(), std::min(deadline(request.timeout, now), now + longest));
}

void V3Requests::propose_alarm(bool activate, Instant now) {
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(activate ? etcdserverpb::AlarmRequest::ACTIVATE : etcdserverpb::AlarmRequest::DEACTIVATE);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  if (activate) alarm.set_memberid(self_.value());
  propose_own(V3WriteKind::kAlarm, alarm, now);
}

void V3Requests::propose_own(V3WriteKind kind, const google::protobuf::Message& message, Instant now) {
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_v3_write()->set_request(message.SerializeAsString());
  command.mutable_v3_write()->set_automatic(kind == V3WriteKind::kAlarm);
  proposals_.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + settings_.timeout);
}

void V3Requests::clear_quota_alarm(const StateMachine& machine, Instant now) {
  bool automatic = false;
  for (const auto& [alarm, by_quota] : machine.v3().alarms()) automatic |= by_quota;
  if (!automatic || alarm_proposed_at_ + kAlarmAgain > now) return;
  if (machine.v3().keyspace().live_bytes() > settings_.quota_bytes / 100 * kClearPercent) return;
  alarm_proposed_at_ = now;
  propose_alarm(false, now);
}

void V3Requests::compact_physically(const V3Write& request) {
  etcdserverpb::CompactionRequest compaction;
  if (compaction.ParseFromArray(request.message.data(), static_cast<int>(request.message.size())) && compaction.physical())
    physical_.insert(call_key(request.call));
}

/// If `made_by`, the answer of the transaction, says that it was made, and if nobody has written it since: the same lease may have
/// come for it through another member.
void V3Requests::delete_temporary(const std::string& key, std::string_view made_by, Instant now) {
  etcdserverpb::TxnResponse made;
  if (!made.ParseFromArray(made_by.data(), static_cast<int>(made_by.size())) || !made.succeeded()) return;
  etcdserverpb::TxnRequest txn;
  etcdserverpb::Compare& unchanged = *txn.add_compare();
  unchanged.set_target(etcdserverpb::Compare::MOD);
  unchanged.set_key(key);
  unchanged.set_mod_revision(made.header().revision());
  txn.add_success()->mutable_request_delete_range()->set_key(key);
  propose_own(V3WriteKind::kTxn, txn, now);
}

void V3Requests::written(Call call, mvcc::Outcome outcome, const StateMachine& machine, Instant now, const RaftPosition& at) {
  if (const auto made = temporary_.extract(call_key(call)); !made.empty() && made.mapped().caller_gone && outcome.status.is_ok())
    return delete_temporary(made.mapped().key, outcome.response, now);
  answer(call, std::move(outcome), machine, at);
}

void V3Requests::answer(Call call, mvcc::Outcome outcome, const StateMachine& machine, const RaftPosition& at) {
  const bool physical = physical_.erase(call_key(call)) != 0;
  if (!outcome.status.is_ok()) return replies_.fail(call, std::move(outcome.status), at);
  if (!physical) return replies_.add(call, long_reads_.unsent().count(call, Bytes(std::move(outcome.response))));
  physical_answers_.emplace(call_key(call), Bytes(std::move(outcome.response)));
  answer_physical(machine);
}

void V3Requests::answer_physical(const StateMachine& machine) {
  if (physical_answers_.empty() || machine.v3().keyspace().has_rows_to_delete()) return;
  for (auto& [call, response] : std::exchange(physical_answers_, {})) replies_.add({call.first, call.second}, std::move(response));
}

/// The state can't be read. The client hears that it was us; the node stops at the next write, which meets the same disk.
void V3Requests::fail_engine(Call call, const Status& status, const RaftPosition& at) {
  replies_.fail(call, Status::data_loss("the state of this member can't be read: " + status.message()), at);
}

void V3Requests::read(V3Read&& request, StateMachine& machine, Instant cluster_time, const RaftPosition& at) {
  const Call call = request.call;
  V3State& state = machine.v3();
  const int64_t revision = state.keyspace().revision();
  if (state.has_alarm(etcdserverpb::CORRUPT) && (request.kind == V3Read::Kind::kRange || request.kind == V3Read::Kind::kRangeStream || request.kind == V3Read::Kind::kTxn))
    return replies_.fail(call, Status::data_loss("etcdserver: corrupt cluster"), at);
  switch (request.kind) {
    case V3Read::Kind::kRange:
    case V3Read::Kind::kTxn: return read_keys(std::move(request), machine, at);
    case V3Read::Kind::kRangeStream:
    case V3Read::Kind::kHash:
    case V3Read::Kind::kHashKv: return read_in_slices(std::move(request), at);
    case V3Read::Kind::kLeaseTimeToLive:
    case V3Read::Kind::kLeaseLeases: return read_leases(request, {machine, {cluster_time}, at, header(at)});
    case V3Read::Kind::kAlarms: {
      etcdserverpb::AlarmResponse response;
      fill_header(*response.mutable_header(), header(at), revision);
      const int wanted = request.message ? as<etcdserverpb::AlarmRequest>(request.message).alarm() : 0;
      for (const auto& [alarm, automatic] : state.alarms()) {
        if (wanted != etcdserverpb::NONE && wanted != alarm.second) continue;
        auto* member = response.add_alarms();
        member->set_memberid(alarm.first);
        member->set_alarm(static_cast<etcdserverpb::AlarmType>(alarm.second));
      }
      return replies_.add(call, Bytes(response.SerializeAsString()));
    }
    case V3Read::Kind::kMemberList:
    case V3Read::Kind::kStatus: {
      // The handler makes the answer from the view; what it needs of the state is the header.
      etcdserverpb::ResponseHeader response;
      fill_header(response, header(at), revision);
      return replies_.add(call, Bytes(response.SerializeAsString()));
    }
  }
}

void V3Requests::read_keys(V3Read&& request, const StateMachine& machine, const RaftPosition& at) {
  using etcdserverpb::TxnRequest;
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  const bool is_txn = request.kind == V3Read::Kind::kTxn;
  const size_t keys_max = settings_.reads.at_once_keys_max;
  const auto cost = is_txn ? keyspace.cost_of(as<TxnRequest>(request.message), keys_max) : keyspace.cost_of(as<RangeRequest>(request.message), keys_max);
  if (!long_reads_.admit_at_once(request.call, cost.keys, cost.bytes)) return read_in_slices(std::move(request), at);
  auto outcome = is_txn ? keyspace.read_txn(as<TxnRequest>(request.message), header(at)) : keyspace.range(as<RangeRequest>(request.message), header(at));
  return outcome.is_ok() ? answer(request.call, std::move(*outcome), machine, at) : fail_engine(request.call, outcome.status(), at);
}

void V3Requests::read_in_slices(V3Read&& request, const RaftPosition& at) {
  const Call call = request.call;
  const size_t request_bytes = request.message ? request.message->ByteSizeLong() : 0;
  long_reads_.add(call, make_long_read(std::move(request), settings_.part_bytes), request_bytes, at);
}

/// Leases have no versions, so a list of them or of their keys is made in one step.
void V3Requests::read_leases(const V3Read& request, const ReadContext& context) {
  std::function<Bytes(const ReadContext&)> make = leases_answer;
  size_t items_max = context.machine.v3().lessor().size();
  if (request.kind == V3Read::Kind::kLeaseTimeToLive) {
    const auto& wanted = as<etcdserverpb::LeaseTimeToLiveRequest>(request.message);
    items_max = wanted.keys() ? context.machine.v3().keyspace().keys() : 0;
    make = [id = wanted.id(), keys = wanted.keys()](const ReadContext& then) {
      const int64_t left_s = then.machine.v3().lessor().time_left_s(id, then.clock.cluster_time).value_or(-1);
      return time_to_live_answer(then.machine, then.header, id, left_s, keys);
    };
  }
  if (long_reads_.admit_at_once(request.call, items_max, 0)) replies_.add(request.call, make(context));
  else long_reads_.add(request.call, make_unsliced_read(std::move(make)), 0, context.at);
}

void V3Requests::more(const V3More& request) {
  long_reads_.resume(request.call);
  snapshots_.resume(request.call);
}

void V3Requests::snapshot_part(SnapshotPart&& part, const StateMachine& machine, Instant now, const RaftPosition& at) {
  etcdserverpb::ResponseHeader head;
  fill_header(head, header(at), machine.v3().keyspace().revision());
  snapshots_.send(std::move(part), head, now, at);
}

void V3Requests::watch(const V3WatchMessage& request, const StateMachine& machine, Instant now, const RaftPosition& at) {
  auto [it, is_new] = stream_of_call_.try_emplace(call_key(request.call), next_stream_);
  if (is_new) call_of_stream_[next_stream_++] = request.call;
  hub_.handle(it->second, as<etcdserverpb::WatchRequest>(request.message), machine.v3().keyspace(), header(at), now);
}

void V3Requests::flow(const V3WatchFlow& request) {
  if (auto it = stream_of_call_.find(call_key(request.call)); it != stream_of_call_.end()) hub_.set_flow(it->second, request.open);
}

bool V3Requests::caller_gone(Call call) {
  auto made = temporary_.extract(call_key(call));
  cancel(call);
  if (made.empty()) return false;
  made.mapped().caller_gone = true;
  temporary_.insert(std::move(made));
  return true;
}

void V3Requests::cancel(Call call) {
  temporary_.erase(call_key(call));
  physical_.erase(call_key(call));
  physical_answers_.erase(call_key(call));
  long_reads_.cancel(call);
  snapshots_.cancel(call);
  auto it = stream_of_call_.find(call_key(call));
  if (it == stream_of_call_.end()) return;
  hub_.close(it->second);
  call_of_stream_.erase(it->second);
  stream_of_call_.erase(it);
}

void V3Requests::applied(const Effects& effects, const StateMachine& machine, Instant now, const RaftPosition& at) {
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  if (!effects.v3_events.empty()) hub_.publish(effects.v3_events, keyspace, header(at), now);
  if (effects.compacted > 0) hub_.compacting(effects.compacted, keyspace, header(at), now);
}

void V3Requests::state_replaced(const StateMachine& machine, Instant now, const RaftPosition& at) {
  long_reads_.state_replaced(at);
  hub_.state_replaced(machine.v3().keyspace(), header(at), now);
}

Status V3Requests::run_slice(const StateMachine& machine, Instant now, const v2::Clock& clock, const RaftPosition& at) {
  const bool reads = long_reads_.has_work() && (reads_next_ || !hub_.has_work());
  reads_next_ = !reads;
  if (!reads) return hub_.catch_up(machine.v3().keyspace(), header(at), now).status();
  long_reads_.run_slice({machine, clock, at, header(at)}, now);
  return Status::ok();
}

void V3Requests::retry_paused() {
  long_reads_.retry_paused();
  hub_.retry_paused();
}

void V3Requests::tick(const StateMachine& machine, Instant now, const RaftPosition& at) {
  hub_.tick(now, machine.v3().keyspace(), header(at));
  answer_physical(machine);
  long_reads_.expire(machine.v3().keyspace().compacted(), now, at);
  snapshots_.expire(now, at);
}

void V3Requests::collect() {
  for (watch::StreamOutput& output : hub_.take_output()) {
    auto it = call_of_stream_.find(output.stream);
    if (it == call_of_stream_.end()) continue;
    WatchParts parts;
    parts.parts.reserve(output.parts.size());
    for (watch::Part& part : output.parts) parts.parts.push_back({part.watch_id, std::move(part.response)});
    Reply reply;
    reply.body = std::move(parts);
    reply.final = false;
    replies_.add(it->second, std::move(reply));
  }
}

}  // namespace rallypoint::server
