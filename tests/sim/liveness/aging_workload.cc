#include "tests/sim/liveness/aging_workload.h"

#include "rendezvous/store.pb.h"
#include "server/training/state/training_state.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::sim::live {

using rendezvous::Kind;
using server::V3WriteKind;

AgingWorkload::AgingWorkload(AgingCluster& cluster) : cluster_(cluster) {
  write(V3WriteKind::kAuth, auth::AuthChanges().add_account("root").enable().command);
  cluster_.finish();
  act_as("root");
}

void AgingWorkload::act_as(const std::string& user) {
  cluster_.caller = cluster_.state().auth().policy().find_user(user)->id;
}

/// These writes have idempotency keys of the client's own choice.
void AgingWorkload::write(V3WriteKind kind, const google::protobuf::Message& request) {
  server::V3Write call{
      {}, kind, Bytes(request.SerializeAsString()), {}, name() + std::to_string(++sequence_)};
  if (kind == V3WriteKind::kAuth || kind == V3WriteKind::kRunToken) call.secret = auth::test_secret();
  cluster_.send(member(), std::move(call));
}

/// These writes belong to the user's session.
void AgingWorkload::write(Kind kind, const google::protobuf::Message& request) {
  server::RallyCall call{{}, kind, Bytes(request.SerializeAsString()), true, {}};
  call.idempotency_key = name() + "/" + std::to_string(++sequence_);
  call.session.answered_below = 1;
  cluster_.send(member(), std::move(call));
}

void AgingWorkload::begin() {
  ++number_;
  sequence_ = 0;
  replace_user();
  cluster_.finish();
  act_as(name());
  take_lock();
  submit();
  if (has_run()) join(kNodes);
  cluster_.finish();
  work();
  cluster_.finish();
  act_as("root");
}

void AgingWorkload::work_for_a_tick() {
  cluster_.pass_tick([&] { cluster_.send(member(), server::V3KeepAlive{{}, number_}); });
}

void AgingWorkload::end() {
  act_as(name());
  for (const server::Call& call : std::exchange(held_, {}))
    AgingCluster::post(member(), server::CancelCall{call});
  end_job();
  if (number_ % 2 == 0) {  // The other leases expire.
    etcdserverpb::LeaseRevokeRequest revoke;
    revoke.set_id(number_);
    write(V3WriteKind::kLeaseRevoke, revoke);
  }
  cluster_.finish();
  act_as("root");
}

void AgingWorkload::finish_run(uint32_t nodes) {
  ++number_;
  join(nodes);
  cluster_.finish();
  v1::CloseRequest close;
  close.set_run(name());
  write(Kind::kClose, close);
  cluster_.finish();
}

void AgingWorkload::replace_user() {
  auth::AuthChanges changes;
  changes.add_account(name()).grant(name(), auth::Access::kReadWrite, "/", "0");
  const std::string old = std::to_string(number_ - 7);
  if (cluster_.state().auth().policy().find_user(old) != nullptr) changes.delete_user(old).delete_role(old);
  write(V3WriteKind::kAuth, changes.command);
}

/// As the lock recipe does it: a key with a lease, and a watch on the key before it.
void AgingWorkload::take_lock() {
  const int64_t ttl_s = 3 * cluster_.tick.us / 1'000'000;
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(number_);
  grant.set_ttl(ttl_s);
  write(V3WriteKind::kLeaseGrant, grant);

  etcdserverpb::TxnRequest txn;
  etcdserverpb::Compare& is_new = *txn.add_compare();
  is_new.set_key("/lock/" + name());
  is_new.set_target(etcdserverpb::Compare::CREATE);
  is_new.set_create_revision(0);
  etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
  put.set_key(is_new.key());
  put.set_lease(number_);
  write(V3WriteKind::kTxn, txn);

  auto watch = std::make_unique<etcdserverpb::WatchRequest>();
  watch->mutable_create_request()->set_key("/lock/" + std::to_string(number_ - 1));
  held_.push_back(cluster_.hold(member(), server::V3WatchMessage{{}, std::move(watch)}));

  server::V2Write v2_lock;
  v2_lock.request.path = "/" + name();
  v2_lock.request.value = Bytes::copy_of("held");
  v2_lock.request.ttl_s = ttl_s;
  cluster_.send(member(), std::move(v2_lock));
}

void AgingWorkload::submit() {
  v1::SubmitRequest submit;
  submit.set_job(name());
  if (number_ % 3 != 0) submit.set_keep_ms(int64_t{366} * 24 * 3600 * 1000);
  write(Kind::kSubmit, submit);
  v1::TokenRequest token;
  token.set_run(name());
  write(V3WriteKind::kRunToken, token);
}

void AgingWorkload::join(uint32_t nodes) {
  for (uint32_t i = 0; i < nodes; ++i) {
    v1::JoinRequest join;
    join.set_run(name());
    join.mutable_node()->set_name(std::to_string(i));
    join.mutable_node()->set_incarnation(1);
    join.mutable_node()->set_local_world_size(8);
    join.mutable_config()->set_min_nodes(nodes);
    // Agents must survive the jump of the clock. Each new leader starts this time again, so it must be
    // shorter than the time between leader changes.
    join.mutable_config()->set_heartbeat_ms(3 * cluster_.tick.us / 1000);
    write(Kind::kJoin, join);
  }
}

void AgingWorkload::work() {
  const uint64_t attempt = rally_of(cluster_.state()).jobs().find(name())->row().attempt();
  v1::SetParamRequest param;
  param.set_job(name());
  param.set_name("config");
  param.set_value(std::string(500, 'p'));
  write(Kind::kSetParam, param);

  v1::ReportRequest report;
  report.set_job(name());
  report.set_attempt(attempt);
  write(Kind::kReport, report);

  v1::BarrierRequest barrier;
  barrier.set_job(name());
  barrier.set_attempt(attempt);
  barrier.set_name("start");
  barrier.set_party("0");
  barrier.set_size(1);
  write(Kind::kBarrier, barrier);

  v1::StoreRequest set;
  set.set_run(name());
  set.set_operation(v1::STORE_SET);
  set.add_keys("address");
  set.add_values(std::string(100, 's'));
  write(Kind::kStoreCall, set);
  if (!has_run()) return;
  set.set_attempt(attempt);
  write(Kind::kStoreCall, set);

  for (uint32_t i = 0; i < kNodes; ++i) {
    v1::WatchRequest watch;
    watch.set_run(name());
    watch.set_round(1);
    watch.set_seen(rally_of(cluster_.state()).runs().find(name())->row().serial());
    watch.set_node(std::to_string(i));
    watch.set_incarnation(1);
    held_.push_back(cluster_.hold(
        member(), server::RallyCall{{}, Kind::kWatch, Bytes(watch.SerializeAsString()), false, {}}));
  }
}

void AgingWorkload::end_job() {
  if (fate() == Fate::kSucceeds) {
    for (uint32_t i = 0; i < kNodes; ++i) {
      v1::LeaveRequest leave;
      leave.set_run(name());
      leave.set_node(std::to_string(i));
      leave.set_finished(true);
      write(Kind::kLeave, leave);
    }
  }
  if (fate() == Fate::kFailsAndIsCancelled) {
    v1::FailRequest fail;
    fail.set_run(name());
    fail.set_node("1");
    fail.set_round(1);
    write(Kind::kFail, fail);
  }
  if (fate() == Fate::kFailsAndIsCancelled || fate() == Fate::kCancelledInQueue) {
    v1::MoveRequest cancel;
    cancel.set_job(name());
    cancel.set_to(v1::JOB_CANCELLED);
    write(Kind::kMoveJob, cancel);
  }
}

}  // namespace rallypoint::sim::live
