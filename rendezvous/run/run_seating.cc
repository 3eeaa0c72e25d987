#include "rendezvous/run/run_seating.h"

#include <utility>

#include "raft/base/check.h"
#include "raft/base/server_bug.h"

namespace rallypoint::rendezvous {

bool RunSeating::is_round_due() const {
  if (row_.state() != v1::FORMING || roster_.candidates() < row_.config().min_nodes()) return false;
  if (row_.over_budget() || context_.now_us() < row_.backoff_until_us()) return false;
  if (roster_.counts().holding != 0 || row_.may_run_with_peers()) return false;
  // The blamed agent rejoins only when it knows the final cause.
  if (row_.cause_final_us() != 0 && causes_.is_culprit_seated()) return false;
  const bool last_call_is_over = deadlines_.last_call_end_us() <= context_.now_us();
  // Agents of the last round rejoin when their workers have stopped. A round without them would break at
  // once, because they would come as newcomers.
  if (roster_.counts().seated != 0)
    return last_call_is_over && row_.rejoin_until_us() <= context_.now_us() && roster_.counts().promised == 0;
  // The size of an earlier launch says nothing about how many nodes will come now.
  const bool is_new_launch =
      !round_.exists() || (context_.has(since::kNewLaunches) && roster_.counts().survivors == 0);
  const bool has_previous_size = !is_new_launch && roster_.candidates() >= round_->nodes();
  return last_call_is_over || has_previous_size || roster_.candidates() >= row_.config().max_nodes();
}

std::shared_ptr<v1::Round> RunSeating::seat_next_round() {
  RALLY_CHECK(row_.state() == v1::FORMING && roster_.candidates() >= row_.config().min_nodes(), "run",
              row_.id(), "candidates", roster_.candidates());
  suspects_.count_blame();
  Seating seating = assign_seats(list_candidates(), row_.config().max_nodes(), row_.rank_zero());
  RALLY_CHECK(!seating.seats.empty(), "run", row_.id());

  suspects_.record_replacements(seating);
  std::shared_ptr<v1::Round> round = new_round(seating);
  leave_out_nodes(round->number(), seating);
  seat_nodes(std::move(seating), *round);
  row_.set_rank_zero(round->rank_zero().name());
  return round;
}

std::vector<Candidate> RunSeating::list_candidates() const {
  std::vector<Candidate> chosen;
  chosen.reserve(roster_.candidates());
  const NodeRecord* blamed = suspects_.find_blamed();
  for (const auto& [name, record] : roster_) {
    const v1::Member& row = record.row;
    const bool is_parked = RALLY_SERVER_BUG(kFlappingNodeSeated) ? row.unhealthy() : record.is_parked();
    if (record.wants_seat() && !is_parked)
      chosen.push_back({&row.node(), row.last_round() != 0 && row.last_round() == row_.last_round(),
                        row.last_rank(), row.join_order(), record.is_suspect() ? row.blames() : 0,
                        record.is_suspect() && &record == blamed, row.traits().sort_name()});
  }
  return chosen;
}

/// The next round without its attempt, seats and decisions.
std::shared_ptr<v1::Round> RunSeating::new_round(const Seating& seating) {
  auto round = std::make_shared<v1::Round>();
  round->set_number(row_.last_round() + 1);
  round->set_began_us(context_.now_us());
  round->set_nodes(static_cast<uint32_t>(seating.seats.size()));
  const v1::Seat& last = seating.seats.back();
  round->set_world_size(last.first_rank() + last.node().local_world_size());
  *round->mutable_rank_zero() = seating.seats.front().node();
  round->set_heartbeat_ms(row_.config().heartbeat_ms());
  round->set_reconnect_ms(row_.config().reconnect_ms());
  return round;
}

/// Removes the agents that did not rejoin, and records why parked nodes get no seat.
void RunSeating::leave_out_nodes(uint64_t round, Seating& seating) {
  for (auto& [name, record] : roster_) {
    if (record.row.survivor()) roster_.edit(record, [](v1::Member& row) { row.clear_survivor(); });
    if (record.row.state() == v1::SEATED) {
      context_.wake(record);
      agents_.mark_absent(record, Code::kAborted,
                          "did not come back for round " + std::to_string(round) + " in time");
    } else if (record.is_present() && record.is_parked()) {
      // As a newcomer it would stop even a full round when its parking ends.
      if (context_.has(since::kParkedSpares))
        roster_.edit(record, [](v1::Member& row) { row.set_state(v1::SPARE); });
      v1::Decision& decision = seating.decisions.emplace_back();
      decision.set_node(name);
      decision.set_text(
          "left out: " +
          (record.row.drained() ? "it is drained"
           : record.row.unhealthy()
               ? "it is not healthy" +
                     (record.row.health_reason().empty() ? "" : ": " + record.row.health_reason())
               : std::to_string(record.row.failures_us_size()) + " failures within " +
                     seconds_text(row_.config().flap_window_ms() * 1000)));
    }
  }
}

/// Writes the seats and decisions into the rows of the nodes and into the round.
void RunSeating::seat_nodes(Seating seating, v1::Round& round) {
  for (v1::Seat& seat : seating.seats)
    roster_.edit(*roster_.find(seat.node().name()), [&](v1::Member& row) {
      row.set_state(v1::SEATED);
      row.set_last_round(round.number());
      row.set_last_rank(RALLY_SERVER_BUG(kRankTwice) ? seat.group_rank() / 2 : seat.group_rank());
      row.clear_decision();
      row.clear_wanted();
    });
  for (const std::string& spare : seating.spares)
    roster_.edit(*roster_.find(spare), [](v1::Member& row) { row.set_state(v1::SPARE); });
  for (v1::Decision& decision : seating.decisions) {
    roster_.edit(*roster_.find(decision.node()), [&](v1::Member& row) { row.set_decision(decision.text()); });
    *round.add_decisions() = std::move(decision);
  }
  for (v1::Seat& seat : seating.seats) *round.add_seats() = std::move(seat);
}

}  // namespace rallypoint::rendezvous
