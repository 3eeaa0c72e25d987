// RunCauses: the root cause of a broken round.
//
// When a machine dies, the workers of all other nodes fail at once, and the death is noticed seconds later.
// So from cluster version 3 on, a failed worker is at first only the provisional cause:
//
//   a worker fails --> provisional --+-- a node of the round is lost ------> final: that node
//                                    +-- a node says it was stopped first -> final: that node, no failure
//                                    +-- all others rejoin, leave or save -> final: the worker
//                                    +-- a death would be known by now ----> final: the worker
//
// The blamed agent waits for the result, because it decides whether torchrun spends a restart.
#include "rendezvous/run/run_causes.h"

#include <algorithm>

#include "rendezvous/job/evidence.h"

namespace rallypoint::rendezvous {
namespace {

/// Time that the blamed agent has to rejoin once it knows the cause. Its workers have already ended.
constexpr int64_t kBlamedRejoinMs = 5000;
/// Failures that are closer than this cannot be told apart, and the first report stays.
constexpr int64_t kRequestDelayUs = 50'000;
/// An agent may notice an exit this much later than other workers lose their connections to it.
constexpr int64_t kExitNoticedUs = 2'000'000;

}  // namespace

void RunCauses::record_break(const RoundBreak& end) {
  row_.set_cause(end.cause);
  row_.set_culprit(end.culprit);
  row_.set_cause_doubt(kLost);
  record_end(end.kind);
}

void RunCauses::mark_cause_provisional(Doubt doubt, const NodeRecord& reporter) {
  row_.set_cause_doubt(doubt);
  if (!context_.has(since::kProvisionalCauses)) return;
  // Twice the limit, because a new leader restarts every agent's silence limit.
  row_.set_cause_final_us(context_.now_us() + 2 * deadlines_.timeouts(reporter.row).unreported_ms * 1000);
}

bool RunCauses::is_better_cause(const v1::FailRequest& request, int64_t raised_us) const {
  if (row_.ended_round() != row_.last_round()) return false;
  if (row_.cause_doubt() == kAsked) return true;
  const v1::WorkerFailure& failure = request.failure();
  if (row_.cause_doubt() != kWorkerFailed || row_.ended_hung() || failure.is_consequence()) return false;
  if (row_.cause_final_us() == 0 && request.node() != verdicts_.charged_node()) return false;
  if (row_.ended_reporter().empty()) return raised_us + kRequestDelayUs < row_.ended_raised_us();
  // Python shows an exception only after all `finally` blocks, so its time may be known only roughly.
  return failure.has_exception() || raised_us <= row_.ended_raised_us() + kExitNoticedUs;
}

void RunCauses::adopt_finding(NodeRecord& reporter, const FailureFinding& finding) {
  replace_cause(finding.verdict.node(), finding.cause, kWorkerFailed);
  if (names_node(finding.verdict)) budget_.note_failure(reporter);
  record_end(v1::RoundEnd::WORKER_FAILED);
}

void RunCauses::note_plain_failure(NodeRecord& record, const std::string& reason) {
  if (!set_root_cause(record, reason, kWorkerFailed)) return;
  budget_.note_failure(record);
  record_end(v1::RoundEnd::WORKER_FAILED);
}

void RunCauses::note_departure(NodeRecord& record, const std::string& cause, Departure departure,
                               bool had_seat) {
  if (had_seat && context_.has(since::kProvisionalCauses)) return reconsider_cause(record, cause, departure);
  const bool is_failure = departure == Departure::kLost;
  if (is_failure) budget_.note_failure(record);
  if (had_seat && row_.culprit() != record.row.node().name() && set_root_cause(record, cause, kLost) &&
      !is_failure)
    budget_.take_back_failure();
}

bool RunCauses::finalize_if_due() {
  const uint32_t unheard = roster_.counts().seated - (is_culprit_seated() ? 1 : 0);
  // An agent that holds the round for a reason is alive, and has reported what its workers have raised.
  const auto is_heard = [this](const auto& named) {
    const v1::Member& node = named.second.row;
    return node.state() != v1::SEATED || !node.hold_reason().empty() ||
           named.first == verdicts_.charged_node();
  };
  const auto are_all_heard = [&] {
    return unheard == 0 || (unheard <= roster_.counts().holding && std::ranges::all_of(roster_, is_heard));
  };
  const bool becomes_final =
      row_.cause_final_us() != 0 && (are_all_heard() || row_.cause_final_us() <= context_.now_us());
  if (becomes_final) finalize_cause();
  return becomes_final;
}

std::optional<std::string> RunCauses::check_early_exit() const {
  if (!context_.has(since::kEarlyExitVerdicts) || row_.compat_0_2() || row_.state() != v1::FORMING ||
      row_.ended_kind() != v1::RoundEnd::WORKER_FAILED ||
      roster_.nodes_present() >= row_.config().min_nodes())
    return std::nullopt;
  // A culprit that has finished too early does not come back. A lost node has the same code, but it has
  // rejoined since the round began, or its loss would be the cause.
  const NodeRecord* culprit = roster_.find(row_.ended_culprit());
  if (culprit != nullptr && !culprit->is_present() &&
      culprit->row.gone_code() == static_cast<int>(Code::kAborted) &&
      culprit->row.joined_us() <= round_->began_us())
    return row_.cause() + "; too few nodes remain, because node " + row_.ended_culprit() + " had finished";
  return std::nullopt;
}

bool RunCauses::is_culprit_seated() const {
  const NodeRecord* culprit = roster_.find(verdicts_.charged_node());
  return culprit != nullptr && culprit->row.state() == v1::SEATED;
}

void RunCauses::end_provisional() {
  row_.clear_cause_final_us();
}

void RunCauses::record_close(const std::string& cause) {
  row_.set_cause(cause);
}

void RunCauses::clear_cause() {
  row_.clear_cause();
  row_.clear_culprit();
  row_.clear_cause_doubt();
}

void RunCauses::clear_end() {
  row_.clear_ended_round();
  row_.clear_ended_kind();
  row_.clear_ended_cause();
  row_.clear_ended_culprit();
  verdicts_.clear_verdict();
}

/// Makes this node the culprit of the broken round if its cause is more certain. Returns whether it did.
bool RunCauses::set_root_cause(const NodeRecord& record, const std::string& reason, Doubt doubt) {
  if (row_.state() != v1::FORMING || !row_.broken() || row_.cause_doubt() <= doubt) return false;
  replace_cause(record.row.node().name(), reason, doubt);
  return true;
}

void RunCauses::replace_cause(const std::string& culprit, const std::string& reason, Doubt doubt) {
  row_.set_cause_doubt(doubt);
  if (NodeRecord* before = roster_.find(row_.culprit())) budget_.revoke_failure(*before);
  row_.set_cause(reason);
  row_.set_culprit(culprit);
  context_.wake_run();  // The job copies the cause.
}

/// Copies the cause to fields that outlast the start of the next round.
void RunCauses::record_end(v1::RoundEnd::Kind kind) {
  if (!context_.has(since::kProvisionalCauses)) return;
  row_.set_ended_round(row_.last_round());
  row_.set_ended_kind(kind);
  row_.set_ended_cause(row_.cause());
  row_.set_ended_culprit(row_.culprit());
  verdicts_.clear_verdict();
}

void RunCauses::finalize_cause() {
  if (row_.cause_final_us() == 0) return;
  row_.clear_cause_final_us();
  context_.wake_run();
  if (!is_culprit_seated()) return;
  const int64_t until_us = context_.now_us() + std::min(row_.config().rejoin_ms(), kBlamedRejoinMs) * 1000;
  deadlines_.extend_rejoin(until_us);
}

/// A node of the broken round is gone before it has rejoined. Decides whether that is the root cause.
void RunCauses::reconsider_cause(NodeRecord& record, const std::string& cause, Departure departure) {
  const bool is_culprit = row_.culprit() == record.row.node().name();
  const bool is_lost = departure == Departure::kLost;
  // The workers that failed during a resize may have failed because of this node.
  const bool explains_resize = is_lost && row_.ended_kind() == v1::RoundEnd::RESIZED;
  if (explains_resize) row_.set_cause_doubt(kAsked);
  // A round that broke before the upgrade has no record, and its cause is open.
  const bool is_open = row_.cause_final_us() != 0 || row_.ended_round() != row_.last_round();
  const bool replaces = departure != Departure::kLeft && row_.cause_doubt() != kLost &&
                        (is_open || is_culprit || explains_resize);
  if (replaces) {
    finalize_cause();
    // A dying machine may still report its own worker. Both facts help the reader.
    set_root_cause(record, is_culprit ? cause + "; before that, " + row_.cause() : cause, kLost);
    record_end(is_lost ? v1::RoundEnd::NODE_LOST : v1::RoundEnd::NODE_LEFT);
  }
  if (is_lost) {
    budget_.note_failure(record);
  } else if (replaces) {
    budget_.take_back_failure();
  }
}

}  // namespace rallypoint::rendezvous
