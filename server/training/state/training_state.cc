#include "server/training/state/training_state.h"

#include <algorithm>
#include <functional>

#include "raft/base/reason.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/dispatch.h"
#include "server/common/protocol/memory_plan.h"
#include "server/state/limit_list.h"
#include "server/training/state/run_demand.h"
#include "server/training/state/run_quotas.h"
#include "server/training/state/run_space_rules.h"
#include "server/training/state/run_write_costs.h"

namespace rallypoint::server {
namespace {

using service::Answer;
using service::Moment;
using service::Touched;

static_assert(rendezvous::WorkerStore::Limits().bytes_max == MemoryPlan::kWorkerStoreBytes);

/// About the most that one unit of StoreSize::work() writes to the disk.
constexpr uint64_t kStoreWorkBytesMax = 2048;
/// Keeps requests of our API apart from v3's under one idempotency key.
constexpr uint64_t kRallyHash = 0x52414C4C59;

/// What a kept response counts as, without its texts for people. Returns 0 if it has no such text.
size_t counted_bytes(rendezvous::Kind kind, const std::string& response, ClusterVersion version) {
  constexpr size_t kWithoutData = 1000;
  switch (rendezvous::method_of(kind, version).kept) {
    case rendezvous::Kept::kOwnSize:
      return 0;
    case rendezvous::Kept::kJob: {
      v1::JobResponse job;
      return kWithoutData + (job.ParseFromString(response) ? job.job().data().size() : 0);
    }
    case rendezvous::Kept::kRun: {
      v1::RunResponse run;
      if (version < since::kRetentionLimits || !run.ParseFromString(response)) return kWithoutData;
      return kWithoutData + rendezvous::counted_bytes(run.run()) - rendezvous::kMainRowBytes;
    }
    case rendezvous::Kept::kFlat:
      break;
  }
  return kWithoutData;
}

}  // namespace

TrainingState::TrainingState(const StateHost& host, const rendezvous::JobBook::Limits& job_limits)
    : host_(host), rally_(job_limits), version_(host.machine.cluster_version()) {
  rally_.set_meter([this](std::string_view run, const SpaceUse& change) {
    for (Quota* quota = quota_of_run(host_.quotas, run); quota != nullptr; quota = quota->outer)
      quota->use += change;
  });
  rally_.set_chooser(std::bind_front(choose_ended_jobs, std::cref(host_.quotas)));
  rally_.set_teams(std::bind_front(team_of_run, std::cref(host_.quotas)));
  rally_.set_version(version_);
  rally_.set_time(host.machine.cluster_time());
}

Status TrainingState::load(const storage::EngineView& view) {
  const ClusterVersion before = std::exchange(version_, host_.machine.cluster_version());
  rally_.set_version(version_);
  RALLY_RETURN_IF_ERROR(rally_.load(view));
  if (before < since::kEndingRunTokens && version_ >= since::kEndingRunTokens) end_tokens_of_ended_jobs();
  return Status::ok();
}

bool TrainingState::remove_ended(size_t rows_max, std::optional<uint64_t> bytes_max) {
  if (bytes_max)
    return rally_.remove_ended_store_keys(
        static_cast<int64_t>(std::min<uint64_t>(rows_max, 1 + *bytes_max / kStoreWorkBytesMax)));
  rally_.free_ended_store_keys(static_cast<int64_t>(rows_max));
  return false;
}

Effects::Outcome TrainingState::apply(const pb::Command& command, const Moment& moment, Effects& effects) {
  if (!command.has_rally_write()) return issue_token(command, moment.now);
  if (outlives_its_job(auth::Caller{command.caller()}))
    return Answer::failed({Code::kPermissionDenied,
                           "etcdserver: permission denied: the job of this token has ended",
                           Reason::kPermissionDenied});
  Answer answer = execute_once(command, moment, effects.touched);
  update_tokens(moment.now);
  for (const rendezvous::AgentId& agent : rally_.take_entered()) effects.service_notes.push_back(agent.key());
  return answer;
}

/// A repeated idempotency key gets the first answer. If the first write had to wait, the repetition waits for
/// the same.
Answer TrainingState::execute_once(const pb::Command& command, const Moment& moment, Touched& touched) {
  const pb::RallyWrite& write = command.rally_write();
  const WriteKey key = WriteKey::of(write, host_.machine.author_of(command));
  const service::Kind kind{write.kind()};
  // A join is known by its agent's incarnation, and its answer may be large.
  if (version_ >= since::kJoinsByIncarnation && kind == service::Kind::kJoin) {
    Answer answer = execute(command, moment, touched);
    // One batch can have the repeated joins of all nodes. Their member asks again when it has room for an
    // answer.
    return answer.response.size() < MemoryPlan::kSmallAnswerBytes ? answer : Answer::wait({});
  }
  if (key.text.empty()) return execute(command, moment, touched);
  const mvcc::Outcome waits{Status(Code::kOutcomeUnknown, "it waits"), {}};
  const uint64_t hash = KeptAnswers::hash_of(write.request()) + write.kind() + kRallyHash;
  KeptAnswers& kept = host_.kept_answers;
  if (const mvcc::Outcome* outcome = kept.find(key, hash, moment.now)) {
    if (outcome->status != waits.status)
      return outcome->status.is_ok() ? Answer::done(outcome->response) : Answer::failed(outcome->status);
    Answer answer = rally_.ask(kind, write.request());
    if (answer.what != Answer::What::kLog) return answer;
    // There is something for it by now. Its first execution took nothing, or it would not have waited.
    answer = execute(command, moment, touched);
    if (answer.what != Answer::What::kWait)
      kept.replace(key.text, {answer.status, answer.response}, key.owner);
    return answer;
  }
  Answer answer = execute(command, moment, touched);
  kept.keep(key, hash,
            answer.what == Answer::What::kWait ? waits : mvcc::Outcome{answer.status, answer.response},
            moment.now, counted_bytes(kind, answer.response, version_));
  return answer;
}

Answer TrainingState::execute(const pb::Command& command, const Moment& moment, Touched& touched) {
  const pb::RallyWrite& write = command.rally_write();
  const service::Kind kind{write.kind()};
  if (kind == service::Kind::kSetQuota && version_ >= since::kQuotas) return set_quota(write.request());
  if (Status status = RunSpaceRules(host_.machine, command).check_write(kind, write.request());
      !status.is_ok())
    return Answer::failed(std::move(status));
  return rally_.apply(write, moment, touched);
}

Answer TrainingState::set_quota(const std::string& bytes) {
  v1::SetQuotaRequest request;
  if (!request.ParseFromString(bytes))
    return Answer::failed(Status::invalid_argument("malformed SetQuotaRequest"));
  if (Status status = host_.quotas.set(request, {host_.machine.v3().keyspace(), host_.machine.tree(), *this});
      !status.is_ok())
    return Answer::failed(std::move(status));
  return show_quota(request.remove() ? nullptr : host_.quotas.of_key(request.prefix()));
}

void TrainingState::advance(const Moment& moment, bool has_crashed, Effects& effects) {
  has_crashed ? rally_.drop_due(moment, effects.touched) : rally_.advance(moment, effects.touched);
  update_tokens(moment.now);
}

/// The joins and reports of a job that exists are small, and the job would end without them.
bool TrainingState::adds_data(service::Kind kind, std::string_view request) const {
  const RunDemand demand = demand_of(kind, request, rally_);
  return demand.growth.jobs > 0 || (demand.growth.bytes > 0 && !demand.adds_history);
}

WriteCost TrainingState::cost_of(const ServiceWrite& write, const WriteCosts& costs) const {
  return RunWriteCosts(costs).of(write);
}

SpaceUse TrainingState::use_under(std::string_view prefix) const {
  return use_of_runs_under(prefix, rally_);
}

void TrainingState::list_limits(int64_t bytes_max, std::vector<LimitUse>& limits) const {
  const auto add = [&](auto... columns) -> LimitUse& { return add_cluster_limit(limits, columns...); };
  const rendezvous::JobBook& jobs = rally_.jobs();
  add("job_bytes", jobs.open_bytes() + rally_.runs().open_bytes(), bytes_max);
  add("jobs", jobs.unfinished().size(), jobs.limits().jobs_max);
  add("runs", rally_.runs().size(), rendezvous::RunBook::kRunsMax);
  add("store_bytes", rally_.store().use().bytes, rally_.store().bytes_max());
  add("stores", rally_.store().counted_stores(), rally_.store().stores_max());
  add("run_tokens", host_.auth.lifetimes().size(), auth::AuthStore::kRunPrincipalsMax);
  add("ended_job_bytes", jobs.ended_bytes(), jobs.limits().ended_bytes_max).drops_oldest = true;
  add("ended_jobs", jobs.size() - jobs.unfinished().size(), jobs.limits().ended_max).drops_oldest = true;
  if (version_ >= since::kLeftoverKeys)
    add("leftover_bytes", rally_.store().use().leftover_bytes, rally_.store().leftover_bytes_max())
        .drops_oldest = true;
  add("lighthouse_bytes", rally_.lighthouses().bytes(), rendezvous::LighthouseBook::kBytesMax).drops_oldest =
      true;
}

ServiceSummary TrainingState::summary() const {
  const rendezvous::JobBook& jobs = rally_.jobs();
  const uint64_t job_bytes = jobs.open_bytes() + jobs.ended_bytes();
  const size_t in_round =
      jobs.count(v1::JOB_RUNNING) + jobs.count(v1::JOB_DEGRADED) + jobs.count(v1::JOB_CHECKPOINTING);
  return {.has_data = rally_.runs().size() != 0 || jobs.size() != 0 || rally_.store().runs() != 0,
          // The length of a running round counts for its job's goodput.
          .measures_outages = version_ >= since::kRoundRecords && in_round != 0,
          .stored_bytes = rally_.store().use().bytes + static_cast<int64_t>(job_bytes),
          .record_bytes = job_bytes + rally_.runs().open_bytes(),
          .value_bytes = rally_.store().bytes(),
          .contents = {{jobs.size(), "job"}, {rally_.runs().size(), "run"}}};
}

ServiceMethod TrainingState::describe(service::Kind kind) const {
  using rendezvous::Rights;
  const rendezvous::Method& method = rendezvous::method_of(kind);
  return {method.path, method.rights == Rights::kWriteRun || method.rights == Rights::kByRequest};
}

}  // namespace rallypoint::server
