// Job: when the workers are taken to hang, from cluster version 5 on. An inquiry begins when an agent
// suspects a hang, or when hang_ms or stall_ms has passed. Only those two limits end a round.
#include <algorithm>
#include <utility>

#include "raft/base/reason.h"
#include "rendezvous/job/evidence.h"
#include "rendezvous/job/job.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

bool is_time(int64_t at_us, const Moment& moment) {
  return at_us != 0 && at_us <= moment.now.us;
}

}  // namespace

const Run* Job::diagnosed_run() const {
  const Run* found = world_.version >= since::kVerdicts && !is_final(row_.state()) ? run() : nullptr;
  return found != nullptr && row_.attempt() != 0 && found->row().attempt() == row_.attempt() ? found
                                                                                             : nullptr;
}

bool Job::is_paused(const Run& run) const {
  return row_.state() == v1::JOB_CHECKPOINTING || run.counts().promised != 0;
}

const v1::Diagnosis* Job::suspicion() const {
  const Run* run = diagnosed_run();
  return run == nullptr || is_paused(*run) ? nullptr : diagnosis_.suspicion();
}

// ---- Calls of agents

Result<const Run*> Job::run_of_attempt(uint64_t attempt) const {
  if (world_.version < since::kVerdicts)
    return Status::unimplemented("the diagnosis of hangs needs cluster version 5.0; upgrade all members")
        .with_reason(Reason::kClusterVersionTooLow);
  RALLY_RETURN_IF_ERROR(check_attempt(attempt));
  if (const Run* run = diagnosed_run()) return run;
  return Status::failed_precondition("job '" + row_.id() + "' has no running round");
}

Answer Job::ask_inquiry(const v1::InquiryRequest& request) const {
  if (is_interrupted(request.attempt()))
    return Answer::wait({row_key(row_.id())}, "the agents of the interrupted round");
  const auto run = run_of_attempt(request.attempt());
  if (!run.is_ok()) return Answer::failed(run.status());
  const v1::Diagnosis* judged = diagnosis_.is_collecting() ? nullptr : diagnosis_.suspicion();
  const bool has_new_sample = request.has_seen_sample() && request.seen_sample() != samples_.number();
  if (request.has_seen() && request.seen() == diagnosis_.number() &&
      (judged == nullptr || request.knows_verdict()) && !has_new_sample)
    return Answer::wait({diagnosis_.inquiry_key(), row_key(row_.id()), samples_.state_key()},
                        "an inquiry into job '" + row_.id() + "'");
  v1::InquiryResponse response;
  response.set_inquiry(diagnosis_.number());
  response.set_suspect_after_ms(diagnosis_.suspect_after_ms(**run));
  response.set_stack_bytes_max(stack_bytes_per_node((*run)->round()->nodes()));
  if (judged != nullptr) *response.mutable_verdict() = judged->verdict();
  if (world_.version >= since::kSlowRanks) response.set_sample(samples_.number());
  return Answer::done(response.SerializeAsString());
}

Result<bool> Job::is_news(const v1::EvidenceRequest& request) const {
  if (is_interrupted(request.attempt())) return false;
  const auto found = run_of_attempt(request.attempt());
  if (!found.is_ok()) return found.status();
  const Run& run = **found;
  const std::optional<SeatInRound> place = run.find_seat(request.node(), row_.round());
  if (!place)
    return Status::failed_precondition("that node has no seat in round " + std::to_string(row_.round()) +
                                       " of job '" + row_.id() + "'");
  if (request.suspects()) return diagnosis_.accepts_suspicion() && !is_paused(run);
  const uint32_t seat = place->seat.group_rank();
  RALLY_RETURN_IF_ERROR(check_ranks(request.evidence(), place->seat));
  if (request.inquiry() != diagnosis_.number()) return false;
  if (request.moved()) return diagnosis_.has_evidence(seat);
  // All members must measure the same size, and those of version 8 have dropped the fields of version 9.
  v1::NodeEvidence evidence = request.evidence();
  if (world_.version < since::kEndedScripts)
    for (v1::WorkerEvidence& worker : *evidence.mutable_workers()) worker.clear_has_ended();
  return diagnosis_.wants_evidence(seat, evidence.ByteSizeLong());
}

Answer Job::evidence_answer(const Result<bool>& is_news) const {
  if (!is_news.is_ok()) return Answer::failed(is_news.status());
  v1::EvidenceResponse response;
  response.set_retry_ms(JobDiagnosis::retry_ms(*run()));
  return Answer::done(response.SerializeAsString());
}

Answer Job::ask_evidence(const v1::EvidenceRequest& request) const {
  const Result<bool> changes = is_news(request);
  return changes.is_ok() && *changes ? Answer::log() : evidence_answer(changes);
}

Answer Job::take_evidence(const v1::EvidenceRequest& request, const Moment& moment) {
  const Result<bool> changes = is_news(request);
  if (!changes.is_ok() || !*changes) return evidence_answer(changes);
  const Run& run = *diagnosed_run();
  if (request.suspects()) {
    diagnosis_.open(run, moment.now);
  } else if (request.moved() && !is_time(hang_deadline(), moment)) {
    diagnosis_.dismiss(run, moment.now);
  } else {
    // A worker that moves without making a step must not put off hang_ms. Its node's evidence becomes empty.
    const uint32_t seat = run.find_seat(request.node(), row_.round()).value().seat.group_rank();
    v1::NodeEvidence evidence = request.evidence();
    clear_newer_fields(evidence, world_.version);
    diagnosis_.add_evidence(run, seat, std::move(evidence), moment.now);
  }
  return evidence_answer(changes);
}

void Job::dismiss_suspicion(const Moment& moment) {
  if (diagnosis_.suspicion() == nullptr || diagnosis_.is_collecting()) return;
  if (const Run* run = diagnosed_run()) diagnosis_.dismiss(*run, moment.now);
}

// ---- Deadlines

/// Returns the suspicion if it says that all scripts have ended.
static const v1::Diagnosis* ended_suspicion(const JobDiagnosis& diagnosis, ClusterVersion version) {
  const v1::Diagnosis* suspected = diagnosis.suspicion();
  const bool has_ended = version >= since::kEndedScripts && suspected != nullptr &&
                         suspected->verdict().kind() == v1::Verdict::ENDED;
  return has_ended ? suspected : nullptr;
}

int64_t Job::stall_deadline(const Run& run, int64_t since_us) const {
  const int64_t stall_ms = run.row().config().stall_ms();
  // A script that has ended makes no steps, so hang_ms says nothing about it.
  if (ended_suspicion(diagnosis_, world_.version) != nullptr)
    return stall_ms == 0 ? 0 : since_us + stall_ms * 1000;
  const bool is_covered = row_.hang_ms() != 0 && progress_.longest_stalled().has_value();
  return stall_ms == 0 || is_covered ? 0 : std::max(since_us, row_.hang_from_us()) + stall_ms * 1000;
}

int64_t Job::refresh_deadline(const Run& run) const {
  const v1::Diagnosis* suspected = diagnosis_.suspicion();
  return suspected == nullptr ? 0 : diagnosis_.refresh_us(stall_deadline(run, suspected->since_us()));
}

int64_t Job::inquiry_deadline(const Run& run) const {
  if (diagnosis_.is_collecting()) return diagnosis_.judge_us();
  return earliest_set({hang_deadline(), refresh_deadline(run), diagnosis_.quiet_until_us()});
}

/// Also moves the deadline if the workers have finished, or have announced their silence.
bool Job::is_step_overdue(const Run& run, const Moment& moment) {
  if (!is_time(hang_deadline(), moment)) return false;
  for (auto& [rank, worker] : workers_) mark_if_finished(worker);
  if (run.counts().promised != 0 && is_time(hang_deadline(), moment)) {
    int64_t until_us = moment.now.us;
    for (const auto& [name, node] : run.nodes()) until_us = std::max(until_us, node.row.promise_until_us());
    excuse(until_us);
  }
  return is_time(hang_deadline(), moment);
}

std::optional<Job::Hang> Job::follow_inquiry(const Run& run, const Moment& moment) {
  diagnosis_.end_quiet_time(moment.now);
  if (!is_time(inquiry_deadline(run), moment)) return std::nullopt;
  const bool is_overdue = is_step_overdue(run, moment);
  if (is_paused(run)) {
    if (diagnosis_.number() != 0) diagnosis_.dismiss(run, moment.now);
    return std::nullopt;
  }
  if (!diagnosis_.is_collecting() && (is_overdue || is_time(refresh_deadline(run), moment)))
    diagnosis_.open(run, moment.now);
  if (!is_time(diagnosis_.judge_us(), moment)) return std::nullopt;
  return conclude_inquiry(run, is_overdue, moment);
}

// ---- The verdict

/// A rank that is behind all others waits for none of them, because they have done their part of its step.
StepEvidence Job::step_evidence(const Run& run, const Moment& moment) const {
  const Progress::Steps steps = progress_.steps();
  if (steps.workers != run.round()->world_size() || steps.lowest == steps.highest) return {};
  StepEvidence evidence{{}, steps.lowest, steps.median};
  for (uint32_t rank = 0; rank < steps.workers; ++rank) {
    const Progress::Worker* worker = progress_.find(rank);
    if (worker == nullptr) return {};
    if (worker->step != steps.lowest) continue;
    const bool stands = worker->since_us <= moment.now.us - row_.hang_ms() * 1000 / 2;
    if (!stands || worker->finished || worker->step <= 0) return {};
    evidence.behind.push_back(rank);
  }
  return evidence;
}

std::optional<Job::Hang> Job::conclude_inquiry(const Run& run, bool is_overdue, const Moment& moment) {
  const int64_t now_us = moment.now.us;
  Judgement judged =
      diagnosis_.judge(run, is_overdue ? step_evidence(run, moment) : StepEvidence(), world_.version);
  // No script begins again within a round, even if a node's evidence is missing now.
  if (const v1::Diagnosis* ended = ended_suspicion(diagnosis_, world_.version);
      ended != nullptr && judged.verdict.kind() != v1::Verdict::ENDED)
    judged.verdict = ended->verdict();
  if (judged.verdict.kind() == v1::Verdict::ENDED && std::exchange(is_overdue, false)) excuse(now_us);
  int64_t since_us = std::max(now_us - judged.stalled_ms.value_or(0) * 1000, run.round()->began_us());
  since_us = std::max(since_us, progress_.steps().last_step_us);
  if (is_overdue) since_us = progress_.longest_stalled()->since_us;
  // One worker may be idle while the others go on, and catch each other in short waits.
  const int64_t idle_ms = std::min(judged.longest_still_ms, diagnosis_.suspect_after_ms(run));
  if (!is_overdue && (!judged.stalled_ms || now_us - since_us < idle_ms * 1000 / 2)) {
    diagnosis_.dismiss(run, moment.now, idle_ms);
    return std::nullopt;
  }
  diagnosis_.suspect(run, judged.verdict, since_us, moment.now, world_.version);
  if (!is_overdue && !is_time(stall_deadline(run, since_us), moment)) return std::nullopt;
  excuse(now_us);  // The deadline must not stay due until the run has acted.
  std::string reason = (is_overdue ? "no step for " : "no progress for ") + seconds_text(now_us - since_us);
  if (!is_overdue && world_.version >= since::kPlainTexts)
    reason += judged.is_starting && judged.verdict.kind() != v1::Verdict::ENDED
                  ? " during the start; raise stall_timeout if the start takes longer"
                  : " (stall_timeout)";
  return Hang{row_.id(), judged.verdict.node(), reason, row_.round(), judged.verdict};
}

}  // namespace rallypoint::rendezvous
