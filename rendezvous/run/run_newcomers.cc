#include "rendezvous/run/run_newcomers.h"

#include <algorithm>
#include <vector>

#include "raft/base/server_bug.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {

void RunNewcomers::promote_spares() {
  if (row_.state() != v1::RUNNING || RALLY_SERVER_BUG(kSpareStaysSpare)) return;
  const auto has_room = [this] {
    return roster_.counts().seated + roster_.counts().ready < row_.config().max_nodes();
  };
  if (roster_.counts().spares == 0 || !has_room()) return;
  std::vector<NodeRecord*> spares;
  for (auto& [name, record] : roster_)
    if (record.row.state() == v1::SPARE && !record.is_parked()) spares.push_back(&record);
  std::ranges::stable_sort(spares, {}, [](const NodeRecord* record) { return record->row.join_order(); });
  for (NodeRecord* spare : spares) {
    if (!has_room()) return;
    roster_.edit(*spare, [&](v1::Member& row) {
      row.set_state(v1::WAITING);
      set_waiting_since(row, context_.now_us());
    });
  }
}

/// Once a node has finished, the others are about to, so the round is not stopped for newcomers any more.
bool RunNewcomers::has_newcomers() const {
  return row_.state() == v1::RUNNING && roster_.counts().ready > roster_.counts().unannounced &&
         round_.nodes_finished() == 0;
}

bool RunNewcomers::is_resizing() const {
  return row_.resize_until_us() > context_.now_us();
}

std::string RunNewcomers::resize_cause() const {
  if (roster_.counts().ready == 0)
    return context_.has(since::kPlainTexts) ? "the job was about to grow, but the new nodes are gone"
                                            : "resized: the newcomers are gone again";
  if (!context_.has(since::kNamedNewcomers))
    return "resized: " + std::to_string(roster_.counts().ready) + " newcomers wait";
  NameList newcomers;
  for (const auto& [name, record] : roster_)
    if (record.row.state() == v1::WAITING && !record.is_parked()) newcomers.add(name);
  if (context_.has(since::kPlainTexts))
    return (newcomers.size() == 1 ? "the job grows by node " : "the job grows by nodes ") + newcomers.text();
  return "resized: " + count_text(newcomers.size(), "newcomer") +
         (newcomers.size() == 1 ? " waits (" : " wait (") + newcomers.text() + ")";
}

/// A change of their number is not announced, or each newcomer would wake every agent.
void RunNewcomers::announce_newcomers(bool is_round_ending) {
  const bool newcomers = has_newcomers() && !is_round_ending;
  const bool deferred = newcomers && roster_.counts().promised != 0 && !RALLY_SERVER_BUG(kPromiseIgnored);
  if (newcomers == row_.announced_newcomers() && deferred == row_.announced_deferred()) return;
  row_.set_announced_newcomers(newcomers);
  row_.set_announced_deferred(deferred);
  if (context_.has(since::kDelayedGrowth) && newcomers && !deferred)
    row_.set_resize_until_us(context_.now_us() + row_.config().rejoin_ms() * 1000);
  context_.count_news();
  context_.wake_all();
}

void RunNewcomers::end_announcement() {
  row_.clear_announced_newcomers();
  row_.clear_announced_deferred();
  row_.clear_resize_until_us();
}

void RunNewcomers::drop_resize() {
  row_.clear_resize_until_us();
}

}  // namespace rallypoint::rendezvous
