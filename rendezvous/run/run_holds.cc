#include "rendezvous/run/run_holds.h"

#include <algorithm>

#include "raft/base/liveness.h"
#include "raft/base/reason.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {

Result<AfterEvent> RunHolds::take_hold(const v1::HoldRequest& request) {
  NodeRecord* record = roster_.find(request.node());
  if (!round_.had_seat(request.node(), request.incarnation(), request.round()) ||
      record->row.released_round() == request.round())
    return Status::failed_precondition("that agent has no seat to hold in round " +
                                       std::to_string(request.round()) + " of run \"" + row_.id() +
                                       "\"; the newest round is " + std::to_string(row_.last_round()))
        .with_reason(Reason::kRoundOver);
  if (record->row.hold_until_us() == 0) context_.wake(*record);
  roster_.edit(*record, [&](v1::Member& row) {
    row.set_hold_until_us(std::max(row.hold_until_us(), context_.now_us() + request.for_ms() * 1000));
    // It must fit into the fixed amount of a node, because no quota may refuse a hold.
    row.set_hold_reason(shortened(request.reason(), kNodeRowBytes / 4));
  });
  return AfterEvent::kSettle;
}

void RunHolds::release(NodeRecord& record) {
  if (!context_.has(since::kHolds)) return;
  roster_.edit(record, [](v1::Member& row) { row.set_released_round(row.last_round()); });
  end_hold(record);
}

void RunHolds::begin_round() {
  row_.set_may_run_with_peers(std::ranges::all_of(roster_, [](const auto& named) {
    return named.second.row.state() != v1::SEATED || named.second.row.traits().runs_with_peers();
  }));
}

void RunHolds::hold_for_seated_agents() {
  if (!context_.has(since::kKeptRanks)) return;
  for (auto& [name, record] : roster_) {
    if (record.row.state() != v1::SEATED || record.row.released_round() == row_.last_round()) continue;
    const int64_t fenced_ms = liveness::all_fenced_ms(round_->heartbeat_ms(), round_->reconnect_ms());
    roster_.edit(record, [&](v1::Member& row) {
      if (row.hold_until_us() == 0) row.set_hold_reason("its workers may still run");
      row.set_hold_until_us(std::max(row.hold_until_us(), context_.now_us() + fenced_ms * 1000));
    });
  }
}

void RunHolds::expire_hold(NodeRecord& record) {
  if (record.row.hold_until_us() <= context_.now_us()) end_hold(record);
}

void RunHolds::end_hold(NodeRecord& record) {
  if (record.row.hold_until_us() == 0) return;
  roster_.edit(record, clear_hold);
  deadlines_.note_hold_end();
  context_.wake(record);
}

std::string holders_text(const Roster::Nodes& nodes, size_t count) {
  constexpr size_t kShownHoldersMax = 2;
  std::string names;
  size_t shown = 0;
  for (const auto& [name, record] : nodes) {
    if (record.row.hold_until_us() == 0) continue;
    names += (shown == 0 ? "" : ", ") + name;
    if (!record.row.hold_reason().empty()) names += " (" + record.row.hold_reason() + ")";
    if (++shown == std::min(count, kShownHoldersMax)) break;
  }
  if (count > kShownHoldersMax) names += " and " + std::to_string(count - kShownHoldersMax) + " more";
  return count == 1 ? "node " + names + ", which holds the next round"
                    : "nodes " + names + ", which hold the next round";
}

}  // namespace rallypoint::rendezvous
