#include "server/clients/api/v3/queue.h"

#include <algorithm>
#include <utility>

#include "server/clients/api/v3/lease_id.h"

namespace rallypoint::server::v3 {

namespace pb = etcdserverpb;

namespace {

constexpr int64_t kLeaseTtl = 60;  // seconds, of a session that the client did not bring
constexpr Duration kRenewAtLeast = Duration::millis(500);
constexpr Duration kSleepMax = Duration::seconds(1);
/// A client that would not ask another member waits for so long at one that is not current, because the outage may be short.
constexpr Duration kWaitWhileNotCurrent = Duration::seconds(5);
/// A call leaves its queue when its member can get no write through, so that write must outlast the outage.
constexpr Duration kLeaveTimeout = Duration::seconds(24 * 3600);

}  // namespace

void QueueHandler::enter(std::string name, int64_t lease, std::string value) {
  name_ = std::move(name);
  value_ = std::move(value);
  sleep();
  if (!rpc_.backend().service_state().sends_away) return choose_lease(lease);
  read(in_queue(name_, pb::RangeRequest::ASCEND, 0), [this, lease](std::string_view) { choose_lease(lease); });
}

void QueueHandler::choose_lease(int64_t lease) {
  lease_ = lease;
  if (lease != 0) return join();
  lease_ = choose_lease_id();
  lease_is_ours_ = true;
  pb::LeaseGrantRequest grant;
  grant.set_id(lease_);
  grant.set_ttl(kLeaseTtl);
  write(V3WriteKind::kLeaseGrant, grant, [this](std::string_view) { join(); });
}

void QueueHandler::join() {
  key_ = queue_key(name_, lease_);
  pb::TxnRequest txn;
  compare_age(txn, key_, 0);
  pb::PutRequest& put = *txn.add_success()->mutable_request_put();
  put.set_key(key_);
  put.set_value(value_);
  put.set_lease(lease_);
  txn.add_failure()->mutable_request_range()->set_key(key_);
  // Written again: now it is ours. An earlier call of the same client, which it gave up and whose end is not known here yet,
  // leaves it alone.
  pb::PutRequest& again = *txn.add_failure()->mutable_request_put();
  again.set_key(key_);
  again.set_ignore_value(true);
  again.set_ignore_lease(true);
  for (auto* branch : {txn.mutable_success(), txn.mutable_failure()})
    *branch->Add()->mutable_request_range() = in_queue(name_, pb::RangeRequest::ASCEND, 0);
  write(V3WriteKind::kTxn, txn, [this](std::string_view bytes) {
    pb::TxnResponse response;
    if (!response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) || response.responses().empty())
      return give_up(Status::internal("the node gave an answer of another kind"));
    joined(response);
  }, key_);
}

void QueueHandler::joined(const pb::TxnResponse& response) {
  revision_ = written_ = response.header().revision();
  bool other_value = false;
  if (!response.succeeded()) {
    const pb::RangeResponse& own = response.responses(0).response_range();
    if (own.kvs_size() == 0) return give_up(Status::internal("the node gave an answer of another kind"));
    revision_ = own.kvs(0).create_revision();
    other_value = own.kvs(0).value() != value_;
  }
  const bool has_oldest = response.responses_size() == (response.succeeded() ? 2 : 3);  // A long queue is too much for a write.
  const pb::RangeResponse& oldest = response.responses().rbegin()->response_range();
  const bool is_first = has_oldest && (oldest.kvs_size() == 0 || oldest.kvs(0).create_revision() == revision_);
  may_lead_already_ = other_value && is_first;
  if (other_value) return on_other_value();
  is_first ? on_first(response.header()) : look();
}

void QueueHandler::look() {
  waiting_ = false;
  pb::TxnRequest txn;
  *txn.add_success()->mutable_request_range() = in_queue(name_, pb::RangeRequest::DESCEND, revision_ - 1);
  txn.add_success()->mutable_request_range()->set_key(key_);
  read(txn, [this](std::string_view bytes) {
    pb::TxnResponse response;
    if (!response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) || response.responses_size() != 2)
      return give_up(Status::internal("the node gave an answer of another kind"));
    const pb::RangeResponse& older = response.responses(0).response_range();
    const pb::RangeResponse& own = response.responses(1).response_range();
    if (own.kvs_size() == 0 || own.kvs(0).create_revision() != revision_) {
      written_ = 0;
      return give_up(session_expired());
    }
    if (older.kvs_size() == 0) return on_first(response.header());
    watch_from(response.header().revision() + 1, older.kvs(0).key());
    waiting_ = true;
    keep_alive(lease_);
  });
}

bool QueueHandler::on_watch(const pb::WatchResponse& response) {
  if (response.canceled() && response.compact_revision() == 0)
    return give_up(status_of_canceled_watch(response)), false;
  bool again = response.canceled();  // compacted meanwhile: another look will tell
  for (const mvccpb::Event& event : response.events()) again |= event.type() == mvccpb::Event::DELETE;
  if (again) look();
  return !again;
}

void QueueHandler::on_kept_alive(int64_t ttl) {
  if (ttl <= 0) {
    written_ = 0, lease_is_ours_ = false;  // both went with the lease
    return give_up(session_expired());
  }
  renew_in_ = std::max(Duration::micros(Duration::seconds(ttl).us / 3), kRenewAtLeast);
  sleep();
}

void QueueHandler::sleep() {
  sleep_ = std::min(renew_in_.value_or(kSleepMax), kSleepMax);
  rpc_.wake_after(sleep_);
}

/// It looks at the member itself, because the JSON gateway does not call on_not_current().
void QueueHandler::on_wake() {
  const ServiceState state = rpc_.backend().service_state();
  not_current_for_ = {state.sends_away && !key_.empty() ? not_current_for_.us + sleep_.us : 0};
  if (not_current_for_ >= kWaitWhileNotCurrent && failover_of(rpc_) == Failover::kNone)
    return give_up(not_current_error(state.freshness));
  if (renew_in_ && *renew_in_ > sleep_) renew_in_ = Duration{renew_in_->us - sleep_.us};
  else if (std::exchange(renew_in_, std::nullopt) && waiting_) keep_alive(lease_);
  sleep();
}

/// A Go client that requires a leader hears that there is none if it comes back.
void QueueHandler::on_not_current(ServiceState state) {
  const Failover client = failover_of(rpc_);
  if (client == Failover::kNone) return;
  const Status error = unexecuted_error(client, state.freshness, /*is_repeated=*/false);
  // The key keeps the client's place, but somebody must answer for it, and only our client does. The next try of the Go client
  // may never come. It keeps the place if it is applied before the delete.
  !lease_is_ours_ && client == Failover::kOwn ? fail(error) : give_up(error);
}

void QueueHandler::leave() {
  cancel_call();
  // Nobody waits for these: the call is over, and its answers are dropped. They undo only what this call has made, also if
  // its user has lost the right to do so.
  Call as_member = rpc_.call();
  as_member.caller = auth::Caller::kMember;
  if (lease_is_ours_) {
    pb::LeaseRevokeRequest revoke;
    revoke.set_id(lease_);
    rpc_.submit(V3Write{as_member, V3WriteKind::kLeaseRevoke, Bytes(revoke.SerializeAsString()), kLeaveTimeout, {}});
  } else if (written_ != 0 && !may_lead_already_) {
    pb::TxnRequest txn;
    pb::Compare& unchanged = *txn.add_compare();
    unchanged.set_target(pb::Compare::MOD);
    unchanged.set_key(key_);
    unchanged.set_mod_revision(written_);
    txn.add_success()->mutable_request_delete_range()->set_key(key_);
    rpc_.submit(V3Write{as_member, V3WriteKind::kTxn, Bytes(txn.SerializeAsString()), kLeaveTimeout, {}});
  }
}

void QueueHandler::give_up(Status status) {
  leave();
  finish(std::move(status));
}

void QueueHandler::on_cancel() { leave(); }

}  // namespace rallypoint::server::v3
