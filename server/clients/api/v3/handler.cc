#include "server/clients/api/v3/handler.h"

#include <utility>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "server/clients/api/key_session.h"

namespace rallypoint::server::v3 {
namespace {

constexpr size_t kIdempotencyKeyMax = 128;
constexpr int kElectionsWithoutLeader = 3;

/// etcd accepts no client before its first election, so a watch that starts together with a new cluster does not expect
/// "no leader". Such a stream is admitted, and on_wake() ends it if the election fails. Revision 1 is the empty store.
bool awaits_first_leader(const ClusterView& view) { return view.leader_changes == 0 && view.store.revision == 1; }

}  // namespace

Status as_seen_by_client(Status status) {
  if (status.code() != Code::kOutcomeUnknown) return status;
  return {kTimeout.code, known_texts::is_etcd_error(status) ? status.message() : std::string(kTimeout.text)};
}

void fill_header(etcdserverpb::ResponseHeader& header, const ClusterView& view) {
  header.set_cluster_id(view.cluster_id);
  header.set_member_id(view.member_id);
  header.set_raft_term(view.raft_term);
}

bool V3Handler::admit() {
  if (!wants_leader() || rpc_.backend().cluster_view().has_leader()) return true;
  fail(kNoLeader);
  return false;
}

void V3Handler::send_away(Failover client, Freshness freshness) {
  if (awaits_ == Awaits::kOther) return;
  if (client == Failover::kOwn) return fail(not_current_error(freshness));
  if (rpc_.returning_calls()->depends_on_member(rpc_.now())) return;
  const bool is_first_tick = !std::exchange(has_seen_not_current_, true);
  // A proposed write keeps its whole time: the client must not repeat it, and the fault may be a short outage of all members.
  if (awaits_ == Awaits::kWrite && is_first_tick) rpc_.submit(CancelCall{.call = rpc_.call(), .only_if_unproposed = true});
  // A client without another member would begin the read anew, and could miss a deadline that it meets by waiting.
  if (freshness == Freshness::kBehind && rpc_.time_left().us != 0) return;
  // By the second tick, the watch of a Go client without another member has returned (server/clients/rpc/returning_calls.h).
  if (awaits_ == Awaits::kLinearizableRead && !is_first_tick) fail(with_text_for_repetition(not_current_error(freshness)));
}

bool V3Handler::parse(std::string_view bytes, google::protobuf::Message& message) {
  if (message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return true;
  fail(Status::internal("grpc: error unmarshalling request: malformed " + std::string(message.GetTypeName())));
  return false;
}

bool V3Handler::submit_write(V3WriteKind kind, std::string_view message, std::string secret) {
  if (message.size() > settings_.request_bytes_max) return fail(kRequestTooLarge), false;
  const std::string_view key = rpc_.metadata("rallypoint-idempotency-key");
  if (key.size() > kIdempotencyKeyMax) return fail(kKeyOfIdempotencyTooLong), false;
  const Call call = rpc_.call();
  const Duration timeout = rpc_.time_left();
  FloodMark* const flood = key.empty() && (kind == V3WriteKind::kPut || kind == V3WriteKind::kTxn) ? call.account.flood_mark() : nullptr;
  if (flood != nullptr && flood->refuse(call.caller, message.size(), timeout))
    return fail(Status(kTooManyRequests).with_reason(Reason::kOverloaded)), false;
  awaits_ = Awaits::kWrite;
  submit(V3Write{rpc_.for_write(call), kind, Bytes::copy_of(message), timeout, std::string(key), {}, key_session(rpc_), std::move(secret),
                 address_for(kind)});
  return true;
}

void V3Handler::submit_read(V3Read::Kind kind, std::unique_ptr<google::protobuf::Message> message, bool linearizable) {
  if (awaits_ == Awaits::kOther && linearizable && kind != V3Read::Kind::kMemberList) awaits_ = Awaits::kLinearizableRead;
  submit(V3Read{rpc_.call(), kind, std::move(message), linearizable, rpc_.time_left()});
}

void UnaryHandler::on_reply(Reply&& reply) {
  if (const auto* message = std::get_if<Bytes>(&reply.body)) {
    if (!reply.is_exclusive) return answer(*message);
    rpc_.send_exclusive(*message);
    return rpc_.finish(Status::ok());
  }
  const auto* status = std::get_if<Status>(&reply.body);
  // Only a write that send_away() has withdrawn gets this reason from the node.
  if (status != nullptr && status->reason() == Reason::kNotCurrent) return finish(with_text_for_repetition(*status));
  finish(status != nullptr && !status->is_ok() ? *status : Status::internal("the node gave an answer of another kind"));
}

bool StreamHandler::open() {
  if (opened_) return true;
  if (wants_leader() && !awaits_first_leader(rpc_.backend().cluster_view()) && !admit()) return false;
  if (const Status status = wants_leader() ? check_service() : Status::ok(); !status.is_ok()) return fail(status), false;
  opened_ = true;
  if (wants_leader()) rpc_.wake_after(settings_.election_timeout);
  return true;
}

void StreamHandler::on_wake() {
  // This runs for each stream, so it must not copy the view of the cluster.
  times_without_leader_ = rpc_.backend().service_state().has_leader ? 0 : times_without_leader_ + 1;
  if (times_without_leader_ == kElectionsWithoutLeader) return fail(kNoLeader);
  if (const Status status = check_service(); !status.is_ok()) return fail(status);
  rpc_.wake_after(settings_.election_timeout);
}

void PartsHandler::on_reply(Reply&& reply) {
  const auto* message = std::get_if<Bytes>(&reply.body);
  if (message == nullptr) {
    const auto* status = std::get_if<Status>(&reply.body);
    return finish(status != nullptr ? *status : Status::internal("the node gave an answer of another kind"));
  }
  rpc_.send(*message);
  if (reply.final) return finish(Status::ok());
  more_wanted_ = true;
  if (!rpc_.is_backed_up()) on_writable();
}

void PartsHandler::on_writable() {
  if (!more_wanted_) return;
  more_wanted_ = false;
  submit(V3More{rpc_.call()});
}

}  // namespace rallypoint::server::v3
