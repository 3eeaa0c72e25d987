#include "server/training/calls/rally_requests.h"

#include <algorithm>

#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/store/store_reads.h"
#include "server/node/requests/access_checks.h"
#include "server/node/requests/write_traits.h"
#include "server/state/access_rules.h"
#include "server/state/command.pb.h"
#include "server/state/limit_list.h"
#include "server/training/calls/job_status_read.h"
#include "server/training/calls/listing_read.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {

using rendezvous::Answer;

namespace {

/// KeySession::first_sent of a retry whose earlier tries have not written. It does not grow while the call
/// waits, so that a long wait does not make the outcome unknown. Clients send whole milliseconds.
constexpr Duration kSentJustBefore = Duration::micros(1);

/// After this time, paused calls pass a full pool one by one, if their own client reads its answers.
/// So slow readers cannot stop other jobs.
constexpr Duration kPoolWaitMax = Duration::seconds(5);

/// True if every member that can become the leader waits liveness::grace() for a silent agent.
bool has_long_grace(const StateMachine& machine) {
  return machine.cluster_version() >= since::kLongGrace;
}

/// Adds has_long_grace() to the response. Fields that are appended to an encoded message become part of it.
Bytes with_long_grace(rendezvous::Kind kind, std::string response, const StateMachine& machine) {
  const auto append = [&](auto fields) {
    fields.set_long_grace(has_long_grace(machine));
    fields.AppendToString(&response);
  };
  if (kind == rendezvous::Kind::kJoin) append(v1::JoinResponse());
  if (kind == rendezvous::Kind::kWatch) append(v1::WatchResponse());
  return Bytes(std::move(response));
}

Status check_rally_access(const RallyCall& call, const StateMachine& machine) {
  return AccessRules(machine, call.call.caller).check_rally(call.kind, call.message.view());
}

/// Evaluates the call. A list has only the jobs or stores that the caller may read.
Answer ask_as_caller(const RallyCall& call, const StateMachine& machine) {
  const auto may_read = [&](std::string_view run) {
    return machine.auth().policy().check_run(call.call.caller, auth::Access::kRead, run).is_ok();
  };
  if (call.kind == rendezvous::Kind::kListStores)
    return rally_of(machine).list_stores(call.message.view(), may_read);
  if (call.kind != rendezvous::Kind::kListJobs) return rally_of(machine).ask(call.kind, call.message.view());
  v1::ListJobsRequest request;
  if (!request.ParseFromString(call.message.to_string()))
    return Answer::failed(Status::invalid_argument("malformed request"));
  return rally_of(machine).jobs().list(request, may_read);
}

/// The call's request, or an empty one if it is of another kind.
template <class Request>
Request request_of(const RallyCall& call, rendezvous::Kind kind) {
  Request request;
  if (call.kind == kind) request.ParseFromArray(call.message.data(), static_cast<int>(call.message.size()));
  return request;
}

/// Refuses a write or a field that members of an earlier release would ignore or mishandle.
Status check_version(const RallyCall& call, const StateMachine& machine) {
  using enum rendezvous::Kind;
  const ClusterVersion version = machine.cluster_version();
  const auto needs = [&](std::string_view what, ClusterVersion since) {
    // An agent goes on without holds, as it does at a member that lacks the method.
    const Code code = call.kind == kHold ? Code::kUnimplemented : Code::kFailedPrecondition;
    return Status(code, std::string(what) + " needs cluster version " + text_of(since) +
                            ", and this cluster has " + text_of(version) + "; upgrade all members")
        .with_reason(Reason::kClusterVersionTooLow);
  };
  if (const rendezvous::Method& method = rendezvous::method_of(call.kind);
      method.logged == rendezvous::Logged::kAlways && version < method.since)
    return needs(method.path, method.since);
  if (version >= since::kFailureNeedsRound) return Status::ok();
  // The state machine refuses this one too, but members of cluster version 5 would crash on it.
  if (const auto fail = request_of<v1::FailRequest>(call, kFail); fail.has_failure() && fail.round() == 0)
    return Status::failed_precondition(
        "round is 0, but the failure of a worker needs the number of its round");
  if (version >= since::kVerdicts) return Status::ok();
  if (request_of<v1::ConfigureRequest>(call, kConfigure).config().has_stall_ms())
    return needs("stall_ms", since::kVerdicts);  // They would store that field twice.
  return request_of<v1::StoreRequest>(call, kStoreCall).keep() ? needs("keep", since::kStoreLifetimes)
                                                               : Status::ok();
}

/// True for a repeated pop to which an empty queue is no answer. An earlier try may have taken an item whose
/// answer is lost, or may still reach the log and take one after this call has ended. The log reports the
/// first case and prevents the second.
bool is_uncertain_pop(const RallyCall& call, bool is_answer_lost) {
  // Only the client of a session says whether it has sent the call before.
  const bool is_first_try = call.session.answered_below != 0 && call.session.first_sent.us == 0;
  if (call.kind != rendezvous::Kind::kStoreCall || is_first_try) return false;
  v1::StoreRequest request;
  return request.ParseFromArray(call.message.data(), static_cast<int>(call.message.size())) &&
         request.operation() == v1::STORE_QUEUE_POP && (request.no_wait() || is_answer_lost) &&
         !RALLY_SERVER_BUG(kRepeatedPopOnlyReads);
}

WriteTraits traits_of(const RallyCall& write) {
  const bool is_urgent = rendezvous::method_of(write.kind).handler == rendezvous::Handler::kRuns;
  return {.priority = priority_of(write.call, is_urgent), .is_retried = true, .ordered_stream = write.port};
}

/// A worker may exit right after a set, which has no reply. But a pop without a caller would lose an item.
bool outlasts_its_call(const RallyCall& write) {
  v1::StoreRequest request;
  return write.kind == rendezvous::Kind::kStoreCall &&
         request.ParseFromArray(write.message.data(), static_cast<int>(write.message.size())) &&
         request.operation() != v1::STORE_QUEUE_POP;
}

bool allows_stale_answer(const RallyCall& call) {
  bool is_allowed = false;
  rendezvous::for_each_method([&]<class Row>(Row) {
    if constexpr (Row::kRow.handler == rendezvous::Handler::kJobStatus)
      is_allowed = is_allowed || request_of<typename Row::Request>(call, Row::kRow.kind).allow_stale();
  });
  return is_allowed;
}

bool may_have_large_answer(const RallyCall& call) {
  v1::StoreRequest request;
  return request.ParseFromArray(call.message.data(), static_cast<int>(call.message.size())) &&
         (request.operation() == v1::STORE_GET || request.operation() == v1::STORE_LIST ||
          rendezvous::is_lookup(request));
}

}  // namespace

void RallyRequests::admit(RallyCall&& request, const RequestContext& context) {
  const Instant now = context.now;
  OpenCall& open = calls_[next_id_];
  open.id = next_id_++;
  open.request = std::move(request);
  open.admitted = now;
  if (open.request.timeout.us > 0) open.deadline = deadline_before(open.request.timeout, now);
  id_of_call_[call_key(open.request.call)] = open.id;
  if (const auto agent = rendezvous::agent_of(open.request.kind, open.request.message.view())) {
    open.agent = agent->key();
    open.long_grace = request_of<v1::WatchRequest>(open.request, rendezvous::Kind::kWatch).long_grace();
    agents_.held(open.agent, now);
  }
  if (!service_.has_leader && allows_stale_answer(open.request))
    return move_to_long_reads(open, context, /*is_stale=*/true);
  if (must_leave(open, context)) return redirect(open, context);
  // This member may not have applied the raise of the version yet, so a refusal waits for a read index.
  if (open.request.logged && check_version(open.request, context.machine).is_ok())
    return propose(open, context);
  set_state(open, State::kConfirming);
  queues_.reads.add({{}, WaitingRead::ServiceRead{open.id, /*is_of_client=*/true}, step_deadline(open, now)},
                    open.request.patient);
}

void RallyRequests::execute_read(uint64_t id, const RequestContext& context) {
  const auto it = calls_.find(id);
  if (it == calls_.end()) return;
  OpenCall& open = it->second;
  RallyCall& request = open.request;
  const StateMachine& machine = context.machine;
  const bool is_woken = open.state == State::kParked && !open.wake_keys.empty();
  const bool is_new = open.state == State::kConfirming;
  set_state(open, State::kExecuting);
  Status allowed = check_rally_access(request, machine);
  if (allowed.is_ok() && is_new) allowed = check_version(request, machine);
  if (!allowed.is_ok()) return fail_read(id, std::move(allowed), context.now, context.at);
  if (is_new && request.logged) return propose(open, context);
  if (!request.logged && !request.idempotency_key.empty()) {
    // An earlier try may have written. If so, the log returns its kept answer.
    const KeptAnswers& kept = machine.v3().kept_answers();
    WriteKey key = write_key(open, context.now);
    key.owner = machine.auth().policy().owner_of(request.call.caller);
    key.user = machine.auth().policy().user_id_of(request.call.caller);
    if (kept.has_answer(request.idempotency_key, key.owner)) return propose(open, context);
    const bool is_lost = kept.is_lost(key, machine.cluster_time());
    if (!kept.has(request.idempotency_key, key.owner) && is_uncertain_pop(request, is_lost))
      return propose(open, context);
    // If it has not yet, it may still get into the log just before this call.
    if (!is_lost && request.session.first_sent.us != 0) request.session.first_sent = kSentJustBefore;
  }
  if (open.long_grace && !has_long_grace(machine)) {
    // After a downgrade the agent must shorten its fence. A watch without `seen` is answered at once.
    auto watch = request_of<v1::WatchRequest>(request, rendezvous::Kind::kWatch);
    watch.clear_seen();
    request.message = Bytes(watch.SerializeAsString());
  }
  const rendezvous::Answered answered = rendezvous::method_of(request.kind).answered;
  if (answered == rendezvous::Answered::kListing) return move_to_long_reads(open, context);
  const bool is_store_call = request.kind == rendezvous::Kind::kStoreCall;
  if (is_store_call && !is_woken && !open.exceeds_pool && !store_replies_.has_room(request.call) &&
      may_have_large_answer(request))
    return pause(open);
  if (store_replies_.add_long_list(request, rally_of(machine).store(), context.now, context.at))
    return close(open, context.now, AgentLiveness::End::kAnswered);
  Answer answer = request.kind == rendezvous::Kind::kListQuotas
                      ? list_quotas(machine, request.call.caller, settings_.quota_bytes)
                      : ask_as_caller(request, machine);
  if (const size_t bytes = answer.response.size(); !request.call.account.has_room(Pool::kAnswers, bytes)) {
    if (answered == rendezvous::Answered::kLookup) return move_to_long_reads(open, context);
    // A get that has waited for its key waits again only if it must, because the key may be gone by then.
    const bool may_pass =
        is_store_call && is_woken &&
        (store_replies_.is_shared(answer.response) || request.call.account.admits(Pool::kAnswers, bytes));
    if (!may_pass && !open.exceeds_pool) {
      open.answer_bytes = bytes;
      store_replies_.count(request.call, bytes);
      return pause(open);
    }
  }
  switch (answer.what) {
    case Answer::What::kDone:
      return reply(open, std::move(answer), context);
    case Answer::What::kLog:
      return propose(open, context);
    case Answer::What::kWait:
      return park(open, std::move(answer));
  }
}

void RallyRequests::move_to_long_reads(OpenCall& open, const RequestContext& context, bool is_stale) {
  OpenListing evaluate = [request = open.request](const ReadContext& then) -> Result<rendezvous::Listing> {
    RALLY_RETURN_IF_ERROR(check_rally_access(request, then.machine));
    if (request.kind == rendezvous::Kind::kListParams || request.kind == rendezvous::Kind::kWorkers)
      return rally_of(then.machine).jobs().list_rows(request.kind, request.message.view());
    Answer answer = ask_as_caller(request, then.machine);
    if (answer.what != Answer::What::kDone)
      return Status::unavailable("the state changed while the call waited for memory; try again");
    RALLY_RETURN_IF_ERROR(answer.status);
    return rendezvous::Listing(std::move(answer.response));
  };
  auto read = rendezvous::method_of(open.request.kind).handler == rendezvous::Handler::kJobStatus
                  ? make_job_status_read(open.request, cluster_now(context.machine, context.now), job_scans_,
                                         is_stale, settings_.compat)
                  : std::make_unique<ListingRead>(std::move(evaluate));
  queues_.long_reads.add(open.request.call, std::move(read), context.at);
  close(open, context.now, AgentLiveness::End::kAnswered);
}

void RallyRequests::propose(OpenCall& open, const RequestContext& context) {
  const Instant now = context.now;
  set_state(open, State::kProposed);
  pb::Command command;
  command.set_bytes_max(settings_.quota_bytes);
  auto* write = command.mutable_rally_write();
  write->set_kind(static_cast<uint32_t>(open.request.kind));
  write->set_request(open.request.message.data(), open.request.message.size());
  write->set_keep(settings_.keeps_store_keys && open.request.kind == rendezvous::Kind::kStoreCall);
  write->set_compat_0_2(settings_.compat <= Compat::k0_2 &&
                        context.machine.cluster_version() >= since::kCompatWrites);
  if (open.request.kind < rendezvous::Kind::kSubmit || !RALLY_SERVER_BUG(kJobWritesRepeat))
    write_key(open, now).put_into(*write);
  queues_.proposals.add(open.request.call, Proposals::Kind::kRally, command.SerializeAsString(),
                        step_deadline(open, now), traits_of(open.request));
}

void RallyRequests::write_applied(Call call, Answer answer, const RequestContext& context) {
  OpenCall* open = find(call);
  if (open == nullptr) return;
  set_state(*open, State::kExecuting);
  if (answer.what != Answer::What::kWait) return reply(*open, std::move(answer), context);
  // Later entries of the same batch may have ended the wait, so the present state decides.
  if (!answer.ask_with.empty()) open->request.message = Bytes(std::move(answer.ask_with));
  execute_read(open->id, context);
}

void RallyRequests::park(OpenCall& open, Answer answer) {
  RALLY_CHECK(!answer.keys.empty(), "nothing would ever wake a call of kind",
              static_cast<uint32_t>(open.request.kind));
  open.exceeds_pool = false;
  open.wake_keys = std::move(answer.keys);
  open.waits_for = std::move(answer.waits_for);
  if (!answer.ask_with.empty()) open.request.message = Bytes(std::move(answer.ask_with));
  set_state(open, State::kParked);
}

void RallyRequests::pause(OpenCall& open) {
  open.wake_keys.clear();
  open.waits_for = "this client to read its earlier answers";
  set_state(open, State::kParked);
}

void RallyRequests::set_state(OpenCall& open, State state) {
  if (std::exchange(open.state, state) == State::kParked) {
    if (open.wake_keys.empty()) paused_.erase(open.request.call.account, open.paused_at);
    for (const std::string& key : open.wake_keys) {
      const auto it = parked_by_key_.find(key);
      if (it == parked_by_key_.end()) continue;  // the key is listed twice
      it->second.erase(open.id);
      if (it->second.empty()) parked_by_key_.erase(it);
    }
    if (open.deadline != kNever) parked_by_deadline_.erase({open.deadline, open.id});
  }
  if (state == State::kParked) {
    if (open.wake_keys.empty()) open.paused_at = paused_.push(open.request.call.account, open.id);
    for (const std::string& key : open.wake_keys) parked_by_key_[key].insert(open.id);
    if (open.deadline != kNever) parked_by_deadline_.emplace(open.deadline, open.id);
  }
}

void RallyRequests::note_cluster_time(const RequestContext& context) {
  const Instant time = context.machine.cluster_time();
  if (std::exchange(cluster_time_, time) != time) cluster_time_seen_ = context.now;
}

Instant RallyRequests::cluster_now(const StateMachine& machine, Instant now) const {
  const Instant time = machine.cluster_time();
  return time != cluster_time_ || now < cluster_time_seen_ ? time : time + (now - cluster_time_seen_);
}

void RallyRequests::entries_applied(const Effects& effects, const RequestContext& context) {
  note_cluster_time(context);
  // The entries up to the registration of this process are from before its start.
  const rendezvous::RecentJobEvents& events = rally_of(context.machine).jobs().recent_events();
  if (!std::exchange(was_registered_, queues_.proposals.incarnation() != 0)) job_log_.skip(events);
  job_log_.write(events, context.now);
  store_replies_.notice_revocations(rally_of(context.machine).store(), context.now);
  // A downgrade changes rows without naming them.
  if (context.machine.cluster_version() < applied_version_) return state_replaced(context);
  applied_version_ = context.machine.cluster_version();
  if (parked_by_key_.empty()) return;
  std::set<const std::set<uint64_t>*> lines;  // A key may be touched many times.
  std::vector<uint64_t> woken;
  for (const std::string& key : effects.touched)
    if (const auto it = parked_by_key_.find(key);
        it != parked_by_key_.end() && lines.insert(&it->second).second)
      woken.insert(woken.end(), it->second.begin(), it->second.end());
  if (lines.size() > 1) std::ranges::sort(woken);
  woken.erase(std::unique(woken.begin(), woken.end()), woken.end());
  // Agents count most arrivals at a barrier with STORE_ADD, and each of those wakes all its calls. If one
  // call has to wait on, so have the equal ones.
  Bytes open_barrier;
  for (const uint64_t id : woken) {
    yield_point();
    auto it = calls_.find(id);
    if (it == calls_.end()) continue;
    const bool is_barrier =
        it->second.request.kind == rendezvous::Kind::kStoreCall && it->second.request.logged;
    if (is_barrier && it->second.request.message.view() == open_barrier.view()) continue;
    execute_read(id, context);
    it = calls_.find(id);
    if (is_barrier && it != calls_.end() && it->second.state == State::kParked)
      open_barrier = it->second.request.message;
  }
}

void RallyRequests::retry_paused(const RequestContext& context) {
  is_retry_due_ = false;
  bool may_exceed_pool = true;
  for (paused_.resume_all(); paused_.has_ready(); yield_point()) {
    OpenCall& open = calls_.at(paused_.next_line().front());
    const Call& call = open.request.call;
    const bool has_room =
        store_replies_.has_room(call) && call.account.has_room(Pool::kAnswers, open.answer_bytes);
    open.exceeds_pool = !has_room && context.now - open.admitted >= kPoolWaitMax &&
                        call.account.used(Pool::kAnswers) <= Account::kFreeBytes &&
                        std::exchange(may_exceed_pool, false);
    has_room || open.exceeds_pool ? execute_read(open.id, context) : paused_.pause_line();
  }
}

void RallyRequests::end_turn() {
  const bool has_used_up_turn = store_replies_.end_turn();
  is_retry_due_ |= has_used_up_turn && (paused_.has_ready() || paused_.has_paused());
}

void RallyRequests::state_replaced(const RequestContext& context) {
  note_cluster_time(context);
  job_log_.skip(rally_of(context.machine).jobs().recent_events());
  job_scans_.clear();
  store_replies_.store_replaced();
  applied_version_ = context.machine.cluster_version();
  if (RALLY_SERVER_BUG(kHeldCallsSkipSnapshot)) return;
  std::set<uint64_t> parked;
  for (const auto& [key, ids] : parked_by_key_) parked.insert(ids.begin(), ids.end());
  for (const uint64_t id : parked) execute_read(id, context);
}

void RallyRequests::policy_changed(const PolicyChange& change, const RequestContext& context) {
  for (auto it = calls_.begin(); it != calls_.end();) {
    const OpenCall& open = (it++)->second;
    // Calls in the other states are checked at their next step.
    if (open.state != State::kParked || !change.may_restrict(open.request.call.caller)) continue;
    if (Status status = check_rally_access(open.request, context.machine); !status.is_ok())
      fail_read(open.id, std::move(status), context.now, context.at);
  }
}

void RallyRequests::reply(OpenCall& open, Answer answer, const RequestContext& context) {
  const RallyCall& request = open.request;
  if (request.kind == rendezvous::Kind::kStoreCall && !RALLY_SERVER_BUG(kCacheLeaseIgnored)) {
    store_replies_.notice_revocations(rally_of(context.machine).store(), context.now);
    store_replies_.add(request, std::move(answer), context.now, context.at);
  } else if (answer.status.is_ok()) {
    store_replies_.count(request.call, answer.response.size());
    queues_.replies.add(request.call,
                        with_long_grace(request.kind, std::move(answer.response), context.machine));
  } else {
    queues_.replies.fail(request.call, std::move(answer.status), context.at);
  }
  close(open, context.now, AgentLiveness::End::kAnswered);
}

void RallyRequests::fail_read(uint64_t id, Status status, Instant now, const RaftPosition& at) {
  const auto it = calls_.find(id);
  if (it == calls_.end()) return;
  queues_.replies.fail(it->second.request.call, std::move(status), at);
  close(it->second, now, AgentLiveness::End::kAnswered);
}

void RallyRequests::fail_write(Call call, Status status, Instant now, const RaftPosition& at) {
  cancel(call, now, AgentLiveness::End::kGivenUp);
  queues_.replies.fail(call, std::move(status), at);
}

void RallyRequests::cancel(Call call, Instant now, AgentLiveness::End how) {
  if (OpenCall* open = find(call)) close(*open, now, how);
}

void RallyRequests::close(OpenCall& open, Instant now, AgentLiveness::End how) {
  if (open.state == State::kProposed && !outlasts_its_call(open.request))
    queues_.proposals.withdraw(open.request.call, Proposals::Kind::kRally);
  if (!open.agent.empty()) agents_.released(open.agent, how, now);
  set_state(open, State::kExecuting);
  id_of_call_.erase(call_key(open.request.call));
  calls_.erase(calls_.find(open.id));
}

void RallyRequests::expire(Instant now, const RaftPosition& at) {
  store_replies_.expire(now, at);
  while (!parked_by_deadline_.empty() && parked_by_deadline_.begin()->first <= now) {
    const OpenCall& open = calls_.at(parked_by_deadline_.begin()->second);
    const std::string what = open.waits_for.empty() ? "a change" : open.waits_for;
    fail_read(open.id, {Code::kDeadlineExceeded, "timed out waiting for " + what}, now, at);
  }
}

Instant RallyRequests::next_deadline() const {
  if (store_replies_.is_delaying()) return {};
  return parked_by_deadline_.empty() ? kNever : parked_by_deadline_.begin()->first;
}

RallyRequests::OpenCall* RallyRequests::find(Call call) {
  const auto it = id_of_call_.find(call_key(call));
  return it == id_of_call_.end() ? nullptr : &calls_.at(it->second);
}

Instant RallyRequests::step_deadline(const OpenCall& open, Instant now) const {
  return std::min(open.deadline, now + settings_.timeout);
}

WriteKey RallyRequests::write_key(const OpenCall& open, Instant now) {
  KeySession session = open.request.session;
  if (session.first_sent > kSentJustBefore) session.first_sent.us += (now - open.admitted).us;
  return {open.request.idempotency_key, session.answered_below, session.first_sent};
}

}  // namespace rallypoint::server
