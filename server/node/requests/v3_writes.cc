#include "server/node/requests/v3_writes.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "raft/base/reason.h"
#include "server/node/requests/write_traits.h"
#include "server/state/command.pb.h"
#include "server/state/space_rules.h"
#include "storage/mvcc/wire_fields.h"

namespace rallypoint::server {
namespace {

constexpr Duration kAlarmRetryInterval = Duration::seconds(1);
/// The alarm is cleared below this share of the quota. At 100 it would be raised and cleared all the time.
constexpr int64_t kAlarmClearPercent = 95;
/// A write of a session that waited longer could be executed after its own retry, whose answer is no longer
/// kept. Must be less than KeptAnswers::Settings::first_sent_margin. The client sends the write again.
constexpr Duration kSessionWriteTimeoutMax = Duration::seconds(25);

bool parse_v3_message(std::string_view bytes, google::protobuf::Message& message) {
  return message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()));
}

bool is_physical_compaction(const V3Write& write) {
  if (write.kind != V3WriteKind::kCompact) return false;
  etcdserverpb::CompactionRequest compaction;
  return parse_v3_message(write.message.view(), compaction) && compaction.physical();
}

/// Each use of a lock leaves a tombstone in its queue until the next compaction, so the queue can be very
/// long.
void drop_wide_final_ranges(V3Write& write, const mvcc::Keyspace& keyspace) {
  etcdserverpb::TxnRequest txn;
  if (!parse_v3_message(write.message.view(), txn)) return;
  for (auto* branch : {txn.mutable_success(), txn.mutable_failure()}) {
    if (branch->empty() || !branch->rbegin()->has_request_range()) continue;
    const auto cost = keyspace.cost_of(branch->rbegin()->request_range(), WideWrites::kNarrowKeysMax);
    if (cost.keys > WideWrites::kNarrowKeysMax) branch->RemoveLast();
  }
  write.message = Bytes(txn.SerializeAsString());
}

bool reads_previous_pair(std::string_view put) {
  return mvcc::wire::any_field(put, [](const mvcc::wire::Field& field) {
    return field.id == etcdserverpb::PutRequest::kPrevKvFieldNumber ||
           field.id == etcdserverpb::PutRequest::kIgnoreValueFieldNumber;
  });
}

/// The write as a transaction, unless it can be neither wide nor cold.
std::optional<etcdserverpb::TxnRequest> as_txn(const V3Write& write) {
  std::optional<etcdserverpb::TxnRequest> txn;
  google::protobuf::Message* message = nullptr;
  if (write.kind == V3WriteKind::kTxn) message = &txn.emplace();
  if (write.kind == V3WriteKind::kDeleteRange)
    message = txn.emplace().add_success()->mutable_request_delete_range();
  if (write.kind == V3WriteKind::kPut && reads_previous_pair(write.message.view()))
    message = txn.emplace().add_success()->mutable_request_put();
  if (message != nullptr && !parse_v3_message(write.message.view(), *message)) txn.reset();
  return txn;
}

/// A pb::Command whose write is `body` with `request`. Setting the request in a message would copy it twice.
std::string encode_write_command(const pb::V3Write& body, std::string_view request, int64_t bytes_max) {
  namespace wire = mvcc::wire;
  constexpr uint32_t kRequestField = pb::V3Write::kRequestFieldNumber;
  const size_t body_bytes = body.ByteSizeLong() + wire::message_size(kRequestField, request.size());
  std::string command;
  command.reserve(2 * (1 + wire::kVarintBytesMax) + body_bytes);
  wire::append_number(command, pb::Command::kBytesMaxFieldNumber, bytes_max);
  command += wire::message_prefix(pb::Command::kV3WriteFieldNumber, body_bytes);
  body.AppendToString(&command);
  wire::append_message(command, kRequestField, request);
  return command;
}

}  // namespace

void V3Writes::propose(V3Write&& write, Instant deadline, const RequestContext& context) {
  if (!write.temporary_key.empty()) drop_wide_final_ranges(write, context.machine.v3().keyspace());
  const WriteTraits traits = traits_of(write);
  pb::V3Write body;
  body.set_kind(static_cast<uint32_t>(write.kind));
  if (!write.secret.empty()) body.set_secret(write.secret);
  if (!write.client_address.empty() && context.machine.cluster_version() >= since::kLeaseOrigins)
    body.set_client_address(write.client_address);
  WriteKey{write.idempotency_key, write.session.answered_below, write.session.first_sent}.put_into(body);
  std::string command = encode_write_command(body, write.message.view(), settings_.quota_bytes);
  const auto txn = write.temporary_key.empty() ? as_txn(write) : std::nullopt;
  if (is_physical_compaction(write)) physical_compactions_.insert(call_key(write.call));
  if (!write.temporary_key.empty()) temporary_keys_[call_key(write.call)] = std::move(write.temporary_key);
  if (write.session.answered_below != 0) deadline = std::min(deadline, context.now + kSessionWriteTimeoutMax);
  write.charge.set(0);  // The command takes its place.
  const mvcc::Keyspace& keyspace = context.machine.v3().keyspace();
  if (txn && WideWrites::is_wide(*txn, keyspace))
    return queues_.wide_writes.add(write.call, std::move(command), deadline, context.now, traits);
  const bool may_load = txn && queues_.long_reads.limits().has_workers;
  auto load = may_load ? keyspace.load_for(*txn, /*builds_answer=*/true) : nullptr;
  if (load == nullptr)
    return queues_.proposals.add(write.call, Proposals::Kind::kV3, std::move(command), deadline, traits);
  const uint64_t number =
      queues_.wide_writes.add_cold(write.call, std::move(command), deadline, load, traits);
  // The task keeps the keyspace alive. After an error, the write meets the same one when it is applied.
  load->on_finished([this, &keyspace, number](std::vector<mvcc::Pieces::Row> rows) {
    keyspace.cache_rows(std::move(rows));
    queues_.wide_writes.on_loaded(number);
  });
  queues_.long_reads.prefetch(std::move(load));
}

void V3Writes::write_applied(Call call, mvcc::Outcome outcome, const RequestContext& context) {
  if (outcome.status.reason() == Reason::kNoSpace && is_nearly_full(context.machine))
    raise_quota_alarm(context);
  if (!outcome.status.is_ok()) return fail_write(call, std::move(outcome.status), context.at);
  const bool is_abandoned = abandoned_.erase(call_key(call)) != 0;
  if (const auto temporary = temporary_keys_.extract(call_key(call))) {
    // No slices: if the client left between them, the key would stay. propose() has dropped long ranges.
    if (const auto reader = std::exchange(outcome.reader, nullptr)) {
      auto response = reader->read_all();
      if (!response.is_ok()) return fail_write(call, response.status(), context.at);
      outcome.response = std::move(*response);
    }
    if (is_abandoned) return delete_temporary_key(temporary.mapped(), outcome.response, context.now);
  }
  if (outcome.reader != nullptr) {
    if (!is_abandoned) queues_.long_reads.add_write_answer(call, std::move(outcome.reader), context.at);
    return;
  }
  Bytes response(std::move(outcome.response));
  if (physical_compactions_.erase(call_key(call)) == 0) return queues_.replies.add(call, std::move(response));
  compaction_answers_.emplace(call_key(call), std::move(response));
  answer_physical_compactions(context.machine);
}

bool V3Writes::write_timed_out(Call call, bool was_proposed, const RaftPosition& at) {
  // etcd has one text for both cases. Only Unavailable says that the write was not executed.
  const Status status(was_proposed ? Code::kOutcomeUnknown : Code::kUnavailable,
                      "etcdserver: request timed out");
  if (!was_proposed || !temporary_keys_.contains(call_key(call))) {
    fail_write(call, status, at);
    return false;
  }
  abandoned_.insert(call_key(call));
  queues_.replies.fail(call, status, at);
  return true;
}

void V3Writes::fail_write(Call call, Status status, const RaftPosition& at) {
  abandoned_.erase(call_key(call));
  temporary_keys_.erase(call_key(call));
  physical_compactions_.erase(call_key(call));
  queues_.replies.fail(call, std::move(status), at);
}

void V3Writes::cancel(Call call) {
  queues_.wide_writes.cancel(call);
  if (queues_.proposals.withdraw(call, Proposals::Kind::kV3)) temporary_keys_.erase(call_key(call));
  if (queues_.proposals.has(call, Proposals::Kind::kV3)) abandoned_.insert(call_key(call));
  physical_compactions_.erase(call_key(call));
  compaction_answers_.erase(call_key(call));
}

void V3Writes::answer_physical_compactions(const StateMachine& machine) {
  if (compaction_answers_.empty() || machine.v3().keyspace().has_rows_to_delete()) return;
  for (auto& [call, response] : std::exchange(compaction_answers_, {}))
    queues_.replies.add({call.first, call.second}, std::move(response));
}

void V3Writes::delete_temporary_key(const std::string& key, std::string_view txn_response, Instant now) {
  etcdserverpb::TxnResponse creation;
  if (!parse_v3_message(txn_response, creation) || !creation.succeeded()) return;
  // The client may have written the key again through another member. Then the key stays.
  etcdserverpb::TxnRequest txn;
  etcdserverpb::Compare& unchanged = *txn.add_compare();
  unchanged.set_target(etcdserverpb::Compare::MOD);
  unchanged.set_key(key);
  unchanged.set_mod_revision(creation.header().revision());
  txn.add_success()->mutable_request_delete_range()->set_key(key);
  propose_internal(V3WriteKind::kTxn, txn, now);
}

void V3Writes::raise_quota_alarm(const RequestContext& context) {
  if (!context.machine.v3().has_alarm(etcdserverpb::NOSPACE))
    propose_alarm(etcdserverpb::AlarmRequest::ACTIVATE, context.now);
}

bool V3Writes::is_nearly_full(const StateMachine& machine) const {
  return !machine.v3().keyspace().has_room(0, settings_.quota_bytes / 100 * kAlarmClearPercent);
}

void V3Writes::clear_quota_alarm(const StateMachine& machine, Instant now) {
  if (is_nearly_full(machine)) return;
  for (const auto& [alarm, is_automatic] : machine.v3().alarms())
    if (is_automatic) return propose_alarm(etcdserverpb::AlarmRequest::DEACTIVATE, now);
}

void V3Writes::propose_alarm(etcdserverpb::AlarmRequest::AlarmAction action, Instant now) {
  if (now <= alarm_proposed_at_ + kAlarmRetryInterval) return;
  alarm_proposed_at_ = now;
  etcdserverpb::AlarmRequest alarm;
  alarm.set_action(action);
  alarm.set_alarm(etcdserverpb::NOSPACE);
  if (action == etcdserverpb::AlarmRequest::ACTIVATE) alarm.set_memberid(self_.value());
  propose_internal(V3WriteKind::kAlarm, alarm, now);
}

void V3Writes::propose_internal(V3WriteKind kind, const google::protobuf::Message& message, Instant now) {
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_v3_write()->set_request(message.SerializeAsString());
  command.mutable_v3_write()->set_automatic(kind == V3WriteKind::kAlarm);
  queues_.proposals.add({}, Proposals::Kind::kInternal, command.SerializeAsString(), now + settings_.timeout);
}

}  // namespace rallypoint::server
