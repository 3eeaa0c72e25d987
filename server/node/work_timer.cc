#include "server/node/work_timer.h"

#include <optional>

#include "raft/base/cluster_id.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/state/command.pb.h"
#include "storage/etcd_api/rpc.pb.h"
#include "storage/mvcc/wire_fields.h"

namespace rallypoint::server {
namespace {

using mvcc::wire::field_of;

static_assert(kFirstV2Apply == static_cast<size_t>(V3WriteKind::kRunToken) + 1);

/// Returns an index into kApplyLabels, or nothing if no client has asked for the command.
std::optional<size_t> apply_labels_of(std::string_view command) {
  std::optional<size_t> labels;
  mvcc::wire::any_field(command, [&](const mvcc::wire::Field& body) {
    if (body.id == pb::Command::kV3WriteFieldNumber) {
      if (const uint64_t kind = field_of(body.bytes, pb::V3Write::kKindFieldNumber).number;
          kind < kFirstV2Apply)
        labels = kind;
    } else if (body.id == pb::Command::kV2WriteFieldNumber) {
      const uint64_t method = field_of(body.bytes, pb::V2Write::kMethodFieldNumber).number;
      if (method < kRallyApply - kFirstV2Apply) labels = kFirstV2Apply + method;
    } else if (body.id == pb::Command::kRallyWriteFieldNumber) {
      labels = kRallyApply;
    }
    return labels.has_value();
  });
  return labels;
}

Code code_of_applied(const Effects::Answer& answer) {
  if (const auto* v3 = std::get_if<mvcc::Outcome>(&answer.outcome)) return v3->status.code();
  if (const auto* v2 = std::get_if<v2::Outcome>(&answer.outcome))
    return std::holds_alternative<v2::EventPtr>(*v2) ? Code::kOk : Code::kFailedPrecondition;
  const auto& rally = std::get<service::Answer>(answer.outcome);
  return rally.what == service::Answer::What::kWait ? Code::kOk : rally.status.code();
}

RequestSubject subject_of_v3_write(V3WriteKind kind, std::string_view request) {
  switch (kind) {
    case V3WriteKind::kPut:
      return RequestSubject::of_message(*etcdserverpb::PutRequest::descriptor(), request);
    case V3WriteKind::kDeleteRange:
      return RequestSubject::of_message(*etcdserverpb::DeleteRangeRequest::descriptor(), request);
    case V3WriteKind::kTxn:
      return RequestSubject::of_message(*etcdserverpb::TxnRequest::descriptor(), request);
    case V3WriteKind::kLeaseGrant:
      return RequestSubject::of_message(*etcdserverpb::LeaseGrantRequest::descriptor(), request);
    case V3WriteKind::kLeaseRevoke:
      return RequestSubject::of_message(*etcdserverpb::LeaseRevokeRequest::descriptor(), request);
    default:
      return {};
  }
}

SlowRequest describe_command(std::string_view command, size_t labels, const ReplicatedService& service) {
  SlowRequest described{.method = std::string(kApplyLabels[labels].op), .bytes = command.size()};
  if (labels < kFirstV2Apply) {
    const std::string_view write = field_of(command, pb::Command::kV3WriteFieldNumber).bytes;
    described.subject = subject_of_v3_write(static_cast<V3WriteKind>(labels),
                                            field_of(write, pb::V3Write::kRequestFieldNumber).bytes);
  } else if (labels < kRallyApply) {
    const std::string_view write = field_of(command, pb::Command::kV2WriteFieldNumber).bytes;
    described.method += " /v2/keys";
    described.subject = RequestSubject::of_key(field_of(write, pb::V2Write::kPathFieldNumber).bytes);
  } else {
    const std::string_view write = field_of(command, pb::Command::kRallyWriteFieldNumber).bytes;
    const ServiceMethod method = service.describe(
        static_cast<service::Kind>(field_of(write, pb::RallyWrite::kKindFieldNumber).number));
    if (method.path.empty()) return described;
    described.method = method.path;
    if (method.names_subject)
      described.subject = RequestSubject::of_key(
          field_of(field_of(write, pb::RallyWrite::kRequestFieldNumber).bytes, 1).bytes);
  }
  return described;
}

}  // namespace

bool WorkTimer::begin(Index entry, uint32_t step, std::string_view command) {
  if (step != kDeadlines) {
    const Instant now = clock_.monotonic();
    end_command(now);
    command_ = command;
    began_ = now;
    answers_before_ = batch_.effects->answers.size();
  }
  return guard_.begin(entry, step, command);
}

void WorkTimer::end() {
  guard_.end();
  if (!command_.empty()) end_command(clock_.monotonic());
  command_ = {};
}

void WorkTimer::end_command(Instant now) {
  // A command without an answer was a duplicate, or was left out.
  if (command_.empty() || batch_.effects->answers.size() == answers_before_) return;
  const std::optional<size_t> labels = apply_labels_of(command_);
  if (!labels) return;
  const Effects::Answer& answer = batch_.effects->answers.back();
  times_->applies[*labels][code_of_applied(answer) == Code::kOk].add(now - began_);
  if (now - began_ > slow_log_.apply_threshold) log_slow_command(*labels, answer, now);
}

void WorkTimer::log_slow_command(size_t labels, const Effects::Answer& answer, Instant now) {
  if (answer.node == self_ && answer.incarnation == batch_.proposals->incarnation()) {
    const Call call = batch_.proposals->call_of(answer.sequence);
    slow_log_.note_slow_write({call.sink, call.token});
  }
  slow_log_.log_apply(now, now - began_, "", [&] {
    SlowRequest request = describe_command(command_, labels, batch_.machine->service());
    const auto caller = static_cast<auth::Caller>(field_of(command_, pb::Command::kCallerFieldNumber).number);
    if (const auth::Principal* principal = batch_.machine->auth().policy().find(caller))
      request.user = principal->user->name;
    request.remote = "member " + id_text(answer.node);
    request.code = code_name(code_of_applied(answer));
    return request;
  });
}

}  // namespace rallypoint::server
