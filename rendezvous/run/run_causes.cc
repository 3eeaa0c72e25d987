// Run: the root cause of a broken round, the failures of nodes, and the restart budget.
//
// When a machine dies, the workers of all other nodes fail at once, and the death is noticed seconds later.
// So from cluster version 3 on, a failed worker is at first only the provisional cause:
//
//   a worker fails --> provisional --+-- a node of the round is lost ------> final: that node
//                                    +-- a node says it was stopped first -> final: that node, no failure
//                                    +-- all other nodes rejoin or leave --> final: the worker
//                                    +-- a death would be known by now ----> final: the worker
//
// The blamed agent waits for the result, because it decides whether torchrun spends a restart.
#include <algorithm>
#include <string>

#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// A round that runs for this long takes one failure back. It is longer than PyTorch's timeouts for
/// collectives (10 and 30 minutes), so that a job that hangs in every round still uses up its budget.
constexpr int64_t kRefillMs = 3'600'000;
/// Time that the blamed agent has to rejoin once it knows the cause. Its workers have already ended.
constexpr int64_t kBlamedRejoinMs = 5000;

}  // namespace

/// Counts a failure of the node. Too many within the flap window start its cool-down.
void Run::note_failure(NodeRecord& record) {
  const v1::RunConfig& config = row_.config();
  roster_.edit(record, [&](v1::Member& row) {
    auto& failures = *row.mutable_failures_us();
    const int64_t from = now_us() - config.flap_window_ms() * 1000;
    failures.erase(failures.begin(),
                   std::find_if(failures.begin(), failures.end(), [&](int64_t at) { return at > from; }));
    // Only the newest flap_failures are kept.
    if (failures.size() >= static_cast<int>(config.flap_failures()))
      failures.erase(failures.begin(),
                     failures.begin() + 1 + failures.size() - static_cast<int>(config.flap_failures()));
    failures.Add(now_us());
    if (config.cool_down_ms() != 0 && failures.size() >= static_cast<int>(config.flap_failures()))
      row.set_excluded_until_us(now_us() + config.cool_down_ms() * 1000);
  });
}

/// Takes back the node's newest failure, because it was the consequence of another one.
void Run::revoke_failure(NodeRecord& record) {
  roster_.edit(record, [&](v1::Member& row) {
    if (row.failures_us_size() != 0) row.mutable_failures_us()->RemoveLast();
    if (row.failures_us_size() < static_cast<int>(row_.config().flap_failures()))
      row.clear_excluded_until_us();
  });
}

/// Makes this node the culprit of the broken round if its cause is more certain. Returns whether it did.
bool Run::set_root_cause(const NodeRecord& record, const std::string& reason, Doubt doubt) {
  if (row_.state() != v1::FORMING || !row_.broken() || row_.cause_doubt() <= doubt) return false;
  replace_cause(record.row.node().name(), reason, doubt);
  return true;
}

void Run::replace_cause(const std::string& culprit, const std::string& reason, Doubt doubt) {
  row_.set_cause_doubt(doubt);
  if (NodeRecord* before = roster_.find(row_.culprit())) revoke_failure(*before);
  row_.set_cause(reason);
  row_.set_culprit(culprit);
  world_.touched->push_back(row_key(row_.id()));  // The job copies the cause.
}

/// Copies the cause to fields that outlast the start of the next round.
void Run::record_end(v1::RoundEnd::Kind kind) {
  if (!has(since::kProvisionalCauses)) return;
  row_.set_ended_round(row_.last_round());
  row_.set_ended_kind(kind);
  row_.set_ended_cause(row_.cause());
  row_.set_ended_culprit(row_.culprit());
  clear_verdict();
}

void Run::clear_end() {
  row_.clear_ended_round();
  row_.clear_ended_kind();
  row_.clear_ended_cause();
  row_.clear_ended_culprit();
  clear_verdict();
}

v1::RoundEnd Run::round_end() const {
  v1::RoundEnd end;
  end.set_round(row_.ended_round());
  end.set_kind(row_.ended_kind());
  end.set_cause(row_.ended_cause());
  end.set_culprit(row_.ended_culprit());
  end.set_replaced(was_culprit_replaced());
  end.set_is_final(row_.cause_final_us() == 0);
  end.set_hung(row_.ended_hung());
  end.set_reporter(row_.ended_reporter());
  if (row_.has_ended_verdict()) *end.mutable_verdict() = row_.ended_verdict();
  return end;
}

/// Marks the cause of the round that has just broken as provisional. `reporter` was seated in that round.
void Run::mark_cause_provisional(Doubt doubt, const NodeRecord& reporter) {
  row_.set_cause_doubt(doubt);
  if (!has(since::kProvisionalCauses)) return;
  // Twice the limit, because a new leader restarts every agent's silence limit.
  row_.set_cause_final_us(now_us() + 2 * timeouts(reporter.row).silent_ms() * 1000);
}

bool Run::is_culprit_seated() const {
  const NodeRecord* culprit = roster_.find(charged_node());
  return culprit != nullptr && culprit->row.state() == v1::SEATED;
}

void Run::finalize_cause() {
  if (row_.cause_final_us() == 0) return;
  row_.clear_cause_final_us();
  world_.touched->push_back(row_key(row_.id()));
  if (!is_culprit_seated()) return;
  const int64_t until_us = now_us() + std::min(row_.config().rejoin_ms(), kBlamedRejoinMs) * 1000;
  row_.set_rejoin_until_us(std::max(row_.rejoin_until_us(), until_us));
}

/// A node of the broken round is gone before it has rejoined. Decides whether that is the root cause.
void Run::reconsider_cause(NodeRecord& record, const std::string& cause, Departure departure) {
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
    note_failure(record);
  } else if (replaces) {
    row_.set_failures(row_.failures() - 1);
    row_.clear_backoff_until_us();
    row_.clear_over_budget();
  }
}

void Run::settle_cause() {
  const uint32_t unheard = counts().seated - (is_culprit_seated() ? 1 : 0);
  const bool becomes_final =
      row_.cause_final_us() != 0 && (unheard == 0 || row_.cause_final_us() <= now_us());
  if (becomes_final) finalize_cause();
  if (row_.failures() <= row_.config().restart_budget()) row_.clear_over_budget();  // the budget was raised
  if (row_.over_budget() && row_.cause_final_us() == 0) close_over_budget();
  if (!becomes_final || !has(since::kEarlyExitVerdicts) || row_.state() != v1::FORMING ||
      row_.ended_kind() != v1::RoundEnd::WORKER_FAILED || nodes_present() >= row_.config().min_nodes())
    return;
  // A culprit that has finished too early does not come back. A lost node has the same code, but it has
  // rejoined since the round began, or its loss would be the cause.
  const NodeRecord* culprit = roster_.find(row_.ended_culprit());
  if (culprit != nullptr && !culprit->is_present() &&
      culprit->row.gone_code() == static_cast<int>(Code::kAborted) &&
      culprit->row.joined_us() <= round_->began_us())
    close_run("rallypoint",
              row_.cause() + "; too few nodes remain, because node " + row_.ended_culprit() + " had finished",
              false);
}

void Run::close_over_budget() {
  const std::string budget = std::to_string(row_.config().restart_budget());
  const std::string text = !has(since::kPlainTexts)
                               ? "the restart budget of " + budget + " is spent; at last: "
                               : "the job has used up restart_budget=" + budget + "; the last failure: ";
  close_run("rallypoint", text + row_.cause(), false);
}

void Run::refill_budget() {
  if (!has(since::kBudgetRefill) || row_.state() != v1::RUNNING) return;
  // The time that it takes to detect a hang is no evidence of a healthy round.
  if (row_.refill_us() == 0) row_.set_refill_us(now_us() + (kRefillMs + row_.config().hang_ms()) * 1000);
  while (row_.failures() != 0 && row_.refill_us() <= now_us()) {
    row_.set_failures(row_.failures() - 1);
    row_.set_refill_us(row_.refill_us() + kRefillMs * 1000);
  }
  if (row_.failures() == 0) row_.clear_refill_us();
}

}  // namespace rallypoint::rendezvous
