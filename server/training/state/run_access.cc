// TrainingState: the rights that its calls need, and the tokens of runs. The store signs and checks a token
// (storage/auth/auth_store.h), and the run decides how long it lives.
#include "rendezvous/dispatch.h"
#include "rendezvous/run/run_request.h"
#include "rendezvous/store/store_request.h"
#include "server/state/access_rules.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

bool only_reads_run(rendezvous::Kind kind, std::string_view bytes) {
  bool only_reads = rendezvous::method_of(kind).rights == rendezvous::Rights::kReadRun;
  rendezvous::for_each_method([&]<class Row>(Row) {
    if constexpr (Row::kRow.rights == rendezvous::Rights::kByRequest) {
      if (kind != Row::kRow.kind) return;
      typename Row::Request request;
      only_reads = request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) &&
                   rendezvous::only_reads(request);
    }
  });
  return only_reads;
}

bool is_run_open(const RallyState& rally, std::string_view name) {
  const rendezvous::Run* run = rally.runs().find(name);
  return run != nullptr && run->row().state() != v1::CLOSED;
}

}  // namespace

Status TrainingState::check_access(auth::Caller caller, service::Kind kind, std::string_view request,
                                   bool is_in_log) const {
  using rendezvous::Rights;
  const auth::Policy& policy = host_.auth.policy();
  const Rights rights = rendezvous::method_of(kind).rights;
  if (!is_in_log && (rights == Rights::kReadableRuns || rights == Rights::kUser))
    return policy.check_authenticated(caller);
  const bool outlives_run = kind == service::Kind::kReopen && host_.auth.is_ending(caller);
  // In the log, nothing filters a list of jobs.
  const bool needs_root = outlives_run || kind == service::Kind::kListJobs ||
                          rendezvous::method_of(kind, version_).rights == Rights::kRoot;
  Status as_write = needs_root ? policy.check_root(caller)
                               : policy.check_run(caller, auth::Access::kReadWrite, run_named_by(request));
  if (is_in_log || as_write.is_ok() || !only_reads_run(kind, request)) return as_write;
  return policy.check_run(caller, auth::Access::kRead, run_named_by(request));
}

/// A closed run refuses such writes itself, and tells its agents why. Without a run, a join would start one.
bool TrainingState::outlives_its_job(auth::Caller caller) const {
  return host_.auth.policy().enabled && version_ >= since::kEndingRunTokens && host_.auth.is_ending(caller) &&
         rally_.runs().find(host_.auth.lifetimes().at(caller).run) == nullptr;
}

mvcc::Outcome TrainingState::issue_token(const pb::Command& command, Instant now) {
  v1::TokenRequest request;
  if (!request.ParseFromString(command.v3_write().request()))
    return {Status::invalid_argument("etcdserver: malformed request"), {}};
  if (host_.machine.author_of(command).owner == 0) return {};  // Authentication is off.
  const auto id =
      host_.auth.issue_run_principal(auth::Caller{command.caller()}, request.run(),
                                     is_run_open(rally_, request.run()), command.v3_write().secret(), now);
  if (!id.is_ok()) return {id.status(), {}};
  v1::TokenResponse response;
  response.set_id(static_cast<uint64_t>(*id));
  return {{}, response.SerializeAsString()};
}

void TrainingState::update_tokens(Instant now) {
  for (const std::string& run : rally_.take_changed_runs())
    host_.auth.follow_run(run, is_run_open(rally_, run), now);
  for (const std::string& job : rally_.take_ended_jobs())
    if (version_ >= since::kEndingRunTokens) host_.auth.end_pending(job, Instant{INT64_MAX}, now);
}

/// A token that was issued after the end of its job is meant for the next launch, and stays.
void TrainingState::end_tokens_of_ended_jobs() {
  for (const auto& [id, lifetime] : host_.auth.lifetimes())
    if (const rendezvous::Job* job = rally_.jobs().find(lifetime.run);
        job != nullptr && job->row().ended_us() != 0)
      host_.auth.end_pending(lifetime.run, Instant{job->row().ended_us()}, host_.machine.cluster_time());
}

}  // namespace rallypoint::server
