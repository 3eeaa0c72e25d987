#include "rendezvous/job/job_diagnosis.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/yield.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job/evidence.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// The verdict waits this long for agents that have not answered.
constexpr Duration kCollectFor = Duration::seconds(10);
/// Evidence that comes later still is judged after this time, together with what follows it.
constexpr Duration kLateEvidenceDelay = Duration::seconds(1);
/// Each false alarm of a round adds this time once more, up to the maximum.
constexpr int64_t kSuspectAfterMs = 10'000;
constexpr int64_t kSuspectAfterMsMax = 30'000;
/// Inquiries that nothing forces are this far apart per node, so a job logs about 30 answers a second at
/// most.
constexpr int64_t kPauseMsPerNode = 30;
constexpr int64_t kRetryMsMin = 1000;
/// A suspicion gets new evidence when its age has doubled, within these bounds.
constexpr int64_t kRefreshUsMin = 30'000'000;
constexpr int64_t kRefreshUsMax = 1'800'000'000;
/// Agents measure the age of a stall roughly, so it may take more than one inquiry to confirm a limit.
constexpr int64_t kConfirmPauseUs = 1'000'000;

/// No pause may keep a stall from being found in time.
int64_t within_stall_limit(int64_t ms, const Run& run) {
  const int64_t stall_ms = run.row().config().stall_ms();
  return stall_ms == 0 ? ms : std::min(ms, stall_ms);
}

}  // namespace

std::string JobDiagnosis::key(char table) const {
  return std::string{'j', table} + job_.id() + '\0';
}

std::string JobDiagnosis::key(char table, uint64_t number) const {
  std::string text = key(table);
  append_big_endian(text, number);
  return text;
}

void JobDiagnosis::write(bool wakes_agents) {
  rows_.put(inquiry_key(), state_.SerializeAsString());
  if (wakes_agents) touched_->push_back(inquiry_key());
}

void JobDiagnosis::list_awaited(const Run& run) {
  awaited_.clear();
  for (const v1::Seat& seat : run.round()->seats())
    if (seat.node().gives_evidence() && !has_evidence(seat.group_rank())) awaited_.insert(seat.group_rank());
}

void JobDiagnosis::erase_evidence() {
  for (const auto& [seat, node] : evidence_) {
    yield_point();
    rows_.erase(key('v', seat));
  }
  evidence_.clear();
  evidence_bytes_ = 0;
  awaited_.clear();
}

void JobDiagnosis::open(const Run& run, Instant now) {
  erase_evidence();
  list_awaited(run);
  state_.set_attempt(job_.attempt());
  state_.set_number(state_.number() + 1);
  state_.set_is_open(true);
  state_.set_asked_us(now.us);
  state_.set_judge_us(awaited_.empty() ? now.us : (now + kCollectFor).us);
  state_.clear_quiet_until_us();
  write(/*wakes_agents=*/true);
}

bool JobDiagnosis::wants_evidence(uint32_t seat, size_t bytes) const {
  return state_.is_open() && !has_evidence(seat) && evidence_bytes_ + bytes <= kEvidenceBytesMax;
}

void JobDiagnosis::add_evidence(const Run& run, uint32_t seat, v1::NodeEvidence evidence, Instant now) {
  evidence = trimmed_evidence(std::move(evidence), stack_bytes_per_node(run.round()->nodes()));
  rows_.put(key('v', seat), evidence.SerializeAsString());
  load(seat, std::move(evidence));
  awaited_.erase(seat);
  const auto has_finished = [&](uint32_t awaited) {
    return run.has_finished(run.round()->seats(static_cast<int>(awaited)).node().name());
  };
  if (std::ranges::all_of(awaited_, has_finished))
    state_.set_judge_us(now.us);
  else if (!is_collecting())
    state_.set_judge_us((now + kLateEvidenceDelay).us);
  else
    return;
  write(/*wakes_agents=*/false);
}

Judgement JobDiagnosis::judge(const Run& run, const StepEvidence& steps, ClusterVersion version) {
  state_.clear_judge_us();
  std::set<uint32_t> finished;
  for (const v1::Seat& seat : run.round()->seats())
    if (run.has_finished(seat.node().name())) finished.insert(seat.group_rank());
  return judge_hang(*run.round(), evidence_, steps, finished, version);
}

void JobDiagnosis::suspect(const Run& run, v1::Verdict verdict, int64_t since_us, Instant now,
                           ClusterVersion version) {
  state_.set_asked_us(now.us);
  // A node that falls silent during a hang must not take the verdict with it.
  if (version >= since::kKeptHangs && evidence_.size() < state_.suspicion().nodes_heard())
    return write(/*wakes_agents=*/true);
  v1::Diagnosis& suspicion = *state_.mutable_suspicion();
  suspicion.Clear();
  suspicion.set_round(run.round()->number());
  *suspicion.mutable_verdict() = std::move(verdict);
  suspicion.set_since_us(since_us);
  suspicion.set_nodes_heard(static_cast<uint32_t>(evidence_.size()));
  suspicion.set_nodes(run.round()->nodes());
  suspicion.set_is_suspected(true);
  group_stacks(*run.round(), evidence_, suspicion);
  write(/*wakes_agents=*/true);
}

void JobDiagnosis::dismiss(const Run& run, Instant now, int64_t pause_ms) {
  if (state_.has_suspicion()) state_.set_false_alarms(state_.false_alarms() + 1);
  erase_evidence();
  state_.clear_is_open();
  state_.clear_judge_us();
  state_.clear_suspicion();
  pause_ms = std::max(pause_ms, kPauseMsPerNode * run.round()->nodes());
  state_.set_quiet_until_us(now.us + within_stall_limit(pause_ms, run) * 1000);
  write(/*wakes_agents=*/true);
}

void JobDiagnosis::end_quiet_time(Instant now) {
  if (state_.quiet_until_us() == 0 || now.us < state_.quiet_until_us()) return;
  state_.clear_quiet_until_us();
  write(/*wakes_agents=*/false);
}

void JobDiagnosis::end_attempt(bool keep) {
  if (keep && state_.has_suspicion()) {
    // The numbers of rounds start again if the run was forgotten without its job.
    while (!kept_.empty() && (kept_.size() >= kKeptMax || kept_.back().round() >= state_.suspicion().round()))
      drop_oldest();
    v1::Diagnosis& diagnosis = kept_.emplace_back(state_.suspicion());
    diagnosis.clear_is_suspected();
    rows_.put(key('d', diagnosis.round()), diagnosis.SerializeAsString());
  }
  erase_evidence();
  state_.Clear();
  rows_.erase(inquiry_key());
}

void JobDiagnosis::drop_present_round() {
  if (kept_.empty() || kept_.back().round() != job_.round()) return;
  rows_.erase(key('d', job_.round()));
  kept_.pop_back();
}

void JobDiagnosis::drop_oldest() {
  rows_.erase(key('d', kept_.front().round()));
  kept_.erase(kept_.begin());
}

void JobDiagnosis::clear() {
  end_attempt(/*keep=*/false);
  while (!kept_.empty()) drop_oldest();
}

void JobDiagnosis::drop_newer_fields(ClusterVersion version) {
  for (auto& [seat, node] : evidence_) {
    yield_point();
    const size_t bytes = node.ByteSizeLong();
    if (!clear_newer_fields(node, version)) continue;
    evidence_bytes_ -= bytes - node.ByteSizeLong();
    rows_.put(key('v', seat), node.SerializeAsString());
  }
}

int64_t JobDiagnosis::suspect_after_ms(const Run& run) const {
  return within_stall_limit(
      std::min(kSuspectAfterMs * (int64_t{state_.false_alarms()} + 1), kSuspectAfterMsMax), run);
}

int64_t JobDiagnosis::retry_ms(const Run& run) {
  return within_stall_limit(std::max(kRetryMsMin, kPauseMsPerNode * run.round()->nodes()), run);
}

int64_t JobDiagnosis::refresh_us(int64_t due_us) const {
  if (!state_.has_suspicion() || is_collecting()) return 0;
  const v1::Diagnosis& suspicion = state_.suspicion();
  const int64_t pause_us =
      std::max(std::clamp(state_.asked_us() - suspicion.since_us(), kRefreshUsMin, kRefreshUsMax),
               kPauseMsPerNode * 1000 * suspicion.nodes());
  return std::max(earliest_set({due_us, state_.asked_us() + pause_us}), state_.asked_us() + kConfirmPauseUs);
}

uint64_t JobDiagnosis::bytes() const {
  uint64_t bytes = evidence_bytes_;
  for (const v1::Diagnosis& diagnosis : kept_) {
    bytes += kMainRowBytes;
    for (const v1::StackGroup& stack : diagnosis.stacks()) bytes += stack.text().size();
  }
  return bytes;
}

void JobDiagnosis::load(uint32_t seat, v1::NodeEvidence row) {
  v1::NodeEvidence& held = evidence_[seat];
  evidence_bytes_ += row.ByteSizeLong() - held.ByteSizeLong();
  held = std::move(row);
}

bool JobDiagnosis::finish_load(const Run* run) {
  if (!state_.is_open()) return evidence_.empty();
  if (run == nullptr || run->round() == nullptr || run->round()->attempt() != state_.attempt()) return false;
  list_awaited(*run);
  return evidence_.empty() || evidence_.rbegin()->first < run->round()->nodes();
}

}  // namespace rallypoint::rendezvous
