// RunSuspects: a node that is blamed repeatedly gives its seat to a spare. These are rules of cluster
// version 5.
//
// A node that has ended kSuspectBlames rounds is a suspect. It gets a seat only if no other node can take it.
// The limit is low, because each failure of a worker costs all agents one of their few restarts.
//
// A fault of the script may follow a rank, and would then use up all spares. So a node that takes the rank of
// a suspect remembers that predecessor until the run has had a healthy round. If workers fail on the third
// node in a row, the rank is at fault: that node stays, and its predecessors are no suspects any more.
#include "rendezvous/run/run_replacement.h"

namespace rallypoint::rendezvous {
namespace {

/// As for the restart budget, this is longer than PyTorch's timeouts for collectives.
constexpr int64_t kHealthyRoundMs = 3'600'000;

}  // namespace

const NodeRecord* RunSuspects::find_blamed() const {
  const bool is_fault =
      row_.ended_kind() == v1::RoundEnd::WORKER_FAILED || row_.ended_kind() == v1::RoundEnd::NODE_LOST;
  if (!context_.has(since::kBlame) || !is_fault || row_.ended_round() != row_.last_round()) return nullptr;
  return roster_.find(row_.ended_culprit());
}

void RunSuspects::count_blame() {
  if (!context_.has(since::kBlame) || !round_.exists()) return;
  if (was_round_healthy(context_.now()))
    for (auto& [name, record] : roster_)
      if (!record.row.predecessor().empty())
        roster_.edit(record, [](v1::Member& row) { row.clear_predecessor(); });
  if (find_blamed() == nullptr) return;
  NodeRecord& blamed = *roster_.find(row_.ended_culprit());
  if (!does_fault_follow_rank(blamed, context_.now()))
    return roster_.edit(blamed, [](v1::Member& row) { row.set_blames(row.blames() + 1); });
  NodeRecord* second = roster_.find(blamed.row.predecessor());
  for (NodeRecord* predecessor : {second, roster_.find(second->row.predecessor())})
    if (predecessor != nullptr) roster_.edit(*predecessor, [](v1::Member& row) { row.clear_blames(); });
}

void RunSuspects::record_replacements(const Seating& seating) {
  if (!context_.has(since::kBlame) || !round_.exists()) return;
  for (const v1::Seat& seat : seating.seats) {
    NodeRecord& record = *roster_.find(seat.node().name());
    if (record.row.last_round() == row_.last_round()) continue;
    NodeRecord* before = seat.group_rank() < round_->nodes()
                             ? roster_.find(round_->seats(static_cast<int>(seat.group_rank())).node().name())
                             : nullptr;
    if (before != nullptr && before->is_suspect() && before->wants_seat()) {
      roster_.edit(*before, [&](v1::Member& row) { row.set_replaced_in_round(row_.last_round() + 1); });
      roster_.edit(record, [&](v1::Member& row) { row.set_predecessor(before->row.node().name()); });
    } else if (!record.row.predecessor().empty()) {
      roster_.edit(record, [](v1::Member& row) { row.clear_predecessor(); });
    }
  }
}

bool RunSuspects::was_culprit_replaced() const {
  const NodeRecord* culprit = roster_.find(row_.ended_culprit());
  return culprit != nullptr && culprit->row.replaced_in_round() == row_.ended_round() + 1;
}

bool RunSuspects::will_culprit_be_replaced(Instant now) const {
  const NodeRecord* blamed = find_blamed();
  if (blamed == nullptr || row_.state() != v1::FORMING) return false;
  const uint32_t blames = blamed->row.blames() + (does_fault_follow_rank(*blamed, now) ? 0 : 1);
  if (blames < NodeRecord::kSuspectBlames) return false;
  uint32_t preferred = 0;
  for (const auto& [name, record] : roster_)
    if (&record != blamed && record.is_present() && !record.is_parked() &&
        (!record.is_suspect() || record.row.last_round() == row_.last_round()))
      ++preferred;
  return preferred >= row_.config().max_nodes();
}

bool RunSuspects::was_round_healthy(Instant now) const {
  return now.us - round_->began_us() >= (kHealthyRoundMs + row_.config().hang_ms()) * 1000;
}

bool RunSuspects::does_fault_follow_rank(const NodeRecord& blamed, Instant now) const {
  const NodeRecord* predecessor = roster_.find(blamed.row.predecessor());
  return row_.ended_kind() == v1::RoundEnd::WORKER_FAILED && !was_round_healthy(now) &&
         predecessor != nullptr && !predecessor->row.predecessor().empty();
}

}  // namespace rallypoint::rendezvous
