#include "rendezvous/run/run_agents.h"

#include <algorithm>

#include "raft/base/check.h"
#include "raft/base/server_bug.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

/// Bounds the nodes that a run remembers. At the bound it forgets those that never had a seat, or refuses new
/// names.
uint64_t known_nodes_max(const v1::RunConfig& config) {
  return uint64_t{4} * config.max_nodes() + 1000;
}
/// A node that had no seat in this many rounds is forgotten, with its rank.
constexpr uint64_t kRoundsRemembered = 8;
/// A round has all its nodes in one row, and a snapshot takes rows of up to 1 GiB. So from cluster version 6
/// on, a run refuses new names when its nodes have the first size, and known ones at the second.
constexpr uint64_t kNewNodeBytesMax = 512 << 20;
constexpr uint64_t kKnownNodeBytesMax = 768 << 20;
constexpr int64_t kHealthMs = 600'000;  ///< how long a health report holds that names no time
constexpr int64_t kHealthMsMax = int64_t{30} * 24 * 3600 * 1000;
/// A newcomer that dies within this time is found lost before the running nodes hear of it.
constexpr int64_t kNewcomerStaysMs = 2000;
/// No drain has a longer name.
constexpr size_t kHostBytesMax = 256;
constexpr size_t kSortNameBytesMax = 1024;
/// A node that asks to open a run again counts for so long. Its agent repeats the request each second.
constexpr Duration kApplicationLasts = Duration::seconds(5);

bool has_version_9_traits(const v1::AgentTraits& traits) {
  return !traits.sort_name().empty() || traits.runs_with_peers();
}

void clear_version_9_traits(v1::AgentTraits& traits) {
  traits.clear_sort_name();
  traits.clear_runs_with_peers();
}

}  // namespace

Result<NodeRecord*> RunAgents::find_or_add(const std::string& node) {
  NodeRecord* const known = roster_.find(node);
  if (context_.has(since::kRunBytesLimit) &&
      roster_.counts().bytes >= (known != nullptr ? kKnownNodeBytesMax : kNewNodeBytesMax))
    return Status::resource_exhausted(
        "the nodes of run \"" + row_.id() + "\" take " + std::to_string(roster_.counts().bytes) + " of " +
        std::to_string(kNewNodeBytesMax) +
        " bytes; give them a shorter address, topology and data, and another run id");
  if (known != nullptr) return known;
  if (roster_.size() >= known_nodes_max(row_.config())) {
    forget_absent_nodes(/*also_never_seated=*/true);
    if (roster_.size() >= known_nodes_max(row_.config()))
      return Status::resource_exhausted(
          "run \"" + row_.id() + "\" knows " + std::to_string(roster_.size()) + " nodes, " +
          std::to_string(roster_.counts().ready + roster_.counts().spares + roster_.counts().parked) +
          " of them wait: no more are taken; its max_nodes is " + std::to_string(row_.config().max_nodes()));
  }
  return &roster_.add(node);
}

Result<NodeRecord*> RunAgents::find_agent(std::string_view node, uint64_t incarnation) {
  NodeRecord* record = roster_.find(node);
  if (record == nullptr || !record->is_present())
    return Status::not_found(
        "node \"" + std::string(node) + "\" is not in run \"" + row_.id() + "\"" +
        (record != nullptr && !record->row.gone_reason().empty() ? ": it " + record->row.gone_reason() : ""));
  if (incarnation != 0 && record->row.node().incarnation() != incarnation)
    return Status::failed_precondition("node \"" + std::string(node) + "\" of run \"" + row_.id() +
                                       "\" is another agent by now, at " + record->row.node().address());
  return record;
}

/// Nodes with a health report, a cool-down or a recent failure are kept, so that these still count.
void RunAgents::forget_absent_nodes(bool also_never_seated) {
  const int64_t window_start_us = context_.now_us() - row_.config().flap_window_ms() * 1000;
  roster_.erase_if([&](const NodeRecord& record) {
    const v1::Member& row = record.row;
    const bool is_old = row.last_round() + kRoundsRemembered <= row_.last_round() ||
                        (also_never_seated && row.last_round() == 0);
    const bool failed_recently = !row.failures_us().empty() && *row.failures_us().rbegin() > window_start_us;
    return is_old && !record.is_present() && !row.has_challenger() && !record.is_parked() &&
           !failed_recently && row.applies_until_us() == 0;
  });
}

void RunAgents::enqueue_agent(NodeRecord& record, const v1::Node& node) {
  // An agent that asks again keeps its place in the queue and its time.
  const bool again = (record.row.state() == v1::WAITING || record.row.state() == v1::SPARE) &&
                     record.row.node().incarnation() == node.incarnation();
  const bool room = row_.state() != v1::RUNNING ||
                    roster_.counts().seated + roster_.counts().ready < row_.config().max_nodes();
  const int64_t delay_ms =
      std::min(row_.config().last_call_ms(), row_.config().reconnect_ms() + kNewcomerStaysMs);
  const bool is_delayed = context_.has(since::kDelayedGrowth) && row_.state() == v1::RUNNING && delay_ms != 0;
  roster_.edit(record, [&](v1::Member& row) {
    *row.mutable_node() = node;
    row.clear_gone_reason();
    row.clear_gone_code();
    row.set_drained(is_drained(row));
    if (again) return;
    row.clear_is_leaving();
    // As a newcomer, a drained node would stop even a full round after its drain.
    row.set_state(room && !(row.drained() && row_.state() == v1::RUNNING) ? v1::WAITING : v1::SPARE);
    if (is_delayed) row.set_announce_us(context_.now_us() + delay_ms * 1000);
    row.set_join_order(row_.joins() + 1);
    set_waiting_since(row, context_.now_us());
    clear_promise(row);
    row.clear_decision();
  });
  if (again) return;
  row_.set_joins(row_.joins() + 1);
  context_.world().entered.push_back({row_.id(), node.name(), node.incarnation()});
  context_.wake(record);
}

void RunAgents::mark_survivor(NodeRecord& record, const v1::JoinRequest& request) {
  if (context_.has(since::kNewLaunches) && row_.state() == v1::FORMING && request.after_round() != 0 &&
      request.after_round() == row_.last_round())
    roster_.edit(record, [](v1::Member& row) {
      row.set_survivor(true);
      if (!row.has_challenger())
        row.clear_wanted();  // a launch that was refused before the upgrade may have left it
    });
}

void RunAgents::mark_done(NodeRecord& record) {
  roster_.edit(record, [](v1::Member& row) {
    row.set_state(v1::DONE);
    clear_promise(row);
  });
  context_.wake(record);
}

void RunAgents::mark_absent(NodeRecord& record, Code code, const std::string& reason) {
  compared_facts_.reset();
  roster_.edit(record, [&](v1::Member& row) {
    row.set_state(v1::MEMBER_STATE_UNSPECIFIED);
    row.clear_survivor();
    row.clear_announce_us();
    // It must fit into the fixed amount of a node. The cause of the round has the whole text.
    row.set_gone_reason(context_.has(since::kBoundedTexts) ? shortened(reason, kNodeRowBytes / 2) : reason);
    row.set_gone_code(static_cast<int>(code));
    clear_promise(row);
    clear_agent_state(row);
  });
}

void RunAgents::readmit(NodeRecord& record, v1::MemberState state) {
  compared_facts_.reset();
  roster_.edit(record, [&](v1::Member& row) {
    row.set_state(state);
    row.clear_gone_reason();
    row.clear_gone_code();
    row.set_drained(is_drained(row));
  });
  context_.world().entered.push_back({row_.id(), record.row.node().name(), record.row.node().incarnation()});
  context_.wake(record);
}

void RunAgents::requeue_all() {
  for (auto& [name, record] : roster_) {
    const v1::MemberState state = record.row.state();
    if (state == v1::SPARE || state == v1::WAITING)
      roster_.edit(record, [&](v1::Member& row) {
        row.set_state(v1::WAITING);
        set_waiting_since(row, context_.now_us());
        row.clear_announce_us();
      });
    if (state != v1::DONE) continue;
    context_.wake(record);
    mark_absent(record, Code::kAborted, "had finished when the round broke");
  }
}

void RunAgents::dismiss_all() {
  for (auto& [name, record] : roster_) {
    if (!record.is_present() && !record.row.has_challenger()) continue;
    mark_absent(record, Code::kFailedPrecondition, "was there when the run was closed");
    roster_.edit(record, clear_challenge);
  }
}

void RunAgents::clear_histories() {
  for (auto& [name, record] : roster_)
    if (record.row.failures_us_size() != 0 || record.row.excluded_until_us() != 0 || has_blame(record.row) ||
        record.row.applies_until_us() != 0)
      roster_.edit(record, [](v1::Member& row) {
        clear_blame(row);
        row.clear_applies_until_us();
        row.clear_failures_us();
        row.clear_excluded_until_us();
      });
}

Status RunAgents::note_applicant(const std::string& name) {
  RALLY_RETURN_IF_ERROR(validate_node_name(name));
  const auto found = find_or_add(name);
  if (!found.is_ok()) return found.status();
  roster_.edit(**found,
               [&](v1::Member& row) { row.set_applies_until_us((context_.now() + kApplicationLasts).us); });
  return Status::ok();
}

void RunAgents::challenge(NodeRecord& record, const v1::Node& node) {
  const int64_t until =
      context_.now_us() + liveness::kChallengeExtra.us + deadlines_.timeouts(record.row).unreported_ms * 1000;
  const bool again =
      record.row.has_challenger() && record.row.challenger().incarnation() == node.incarnation();
  roster_.edit(record, [&](v1::Member& row) {
    *row.mutable_challenger() = node;
    if (!again) row.set_challenge_until_us(until);
  });
  context_.world().entered.push_back({row_.id(), node.name(), node.incarnation()});
  context_.wake(record);  // an earlier challenger is told that it has lost
}

bool RunAgents::withdraw_challenge(std::string_view node, uint64_t incarnation) {
  NodeRecord* record = roster_.find(node);
  if (record == nullptr || incarnation == 0 || !record->row.has_challenger() ||
      record->row.challenger().incarnation() != incarnation)
    return false;
  roster_.edit(*record, [&](v1::Member& row) { dismiss_challenger(row); });
  context_.wake(*record);
  return true;
}

void RunAgents::promote_challenger(NodeRecord& record) {
  if (!record.row.has_challenger()) return;
  const v1::Node challenger = record.row.challenger();
  roster_.edit(record, [&](v1::Member& row) {
    row.clear_facts();
    row.clear_traits();
    if (row.has_challenger_facts()) *row.mutable_facts() = row.challenger_facts();
    if (row.has_challenger_traits()) *row.mutable_traits() = row.challenger_traits();
    row.set_agrees_on_saves(row.challenger_agrees_on_saves() && row_.state() != v1::CLOSED);
    clear_challenge(row);
  });
  if (row_.state() != v1::CLOSED) enqueue_agent(record, challenger);
}

void RunAgents::set_facts(NodeRecord& record, const v1::JoinRequest& request) {
  if (!context_.has(since::kNodeFacts)) return;
  const bool is_challenger = record.row.node().incarnation() != request.node().incarnation();
  roster_.edit(record, [&](v1::Member& row) {
    const bool agrees = context_.has(since::kPlannedMoves) && request.agrees_on_saves();
    is_challenger ? row.set_challenger_agrees_on_saves(agrees) : row.set_agrees_on_saves(agrees);
    if (!request.has_facts()) return is_challenger ? row.clear_challenger_facts() : row.clear_facts();
    *(is_challenger ? row.mutable_challenger_facts() : row.mutable_facts()) = bounded_facts(request.facts());
  });
  compared_facts_.reset();
}

void RunAgents::set_traits(NodeRecord& record, const v1::JoinRequest& request, bool is_challenger) {
  if (!context_.has(since::kAgentTraits)) return;
  roster_.edit(record, [&](v1::Member& row) {
    if (!request.has_traits()) return is_challenger ? row.clear_challenger_traits() : row.clear_traits();
    v1::AgentTraits& traits = *(is_challenger ? row.mutable_challenger_traits() : row.mutable_traits());
    traits = request.traits();
    if (traits.host().size() > kHostBytesMax) traits.clear_host();
    if (traits.sort_name().size() > kSortNameBytesMax) traits.clear_sort_name();
    if (!context_.has(since::kSortNames)) clear_version_9_traits(traits);
  });
}

const FactComparison& RunAgents::compare_facts() const {
  if (compared_facts_) return *compared_facts_;
  FactComparison& comparison = compared_facts_.emplace();
  for (const auto& [name, record] : roster_) {
    const bool had_seat = record.row.last_round() != 0 && record.row.last_round() == row_.last_round();
    if (record.row.has_facts() && (roster_.nodes_present() == 0 ? had_seat : record.is_present()))
      comparison.add(name, record.row.facts());
  }
  comparison.finish();
  return comparison;
}

void RunAgents::set_promise(NodeRecord& record, const v1::PromiseRequest& request) {
  roster_.edit(record, [&](v1::Member& row) {
    row.set_promise_until_us(request.for_ms() == 0 ? 0 : context_.now_us() + request.for_ms() * 1000);
    row.set_promise_reason(request.for_ms() == 0 ? "" : request.reason());
  });
}

Result<AfterEvent> RunAgents::report_health(const v1::HealthRequest& request) {
  if (request.valid_ms() < 0 || request.valid_ms() > kHealthMsMax)
    return Status::invalid_argument("valid_ms is " + std::to_string(request.valid_ms()) +
                                    "; allowed are 0 (it means " + std::to_string(kHealthMs) + ") to " +
                                    std::to_string(kHealthMsMax));
  auto found = find_or_add(request.node());
  if (!found.is_ok()) return found.status();
  roster_.edit(**found, [&](v1::Member& row) {
    const bool was_parked = row.unhealthy();
    row.set_unhealthy(!request.healthy());
    row.set_health_reason(request.healthy() ? "" : request.reason());
    row.set_health_until_us(request.healthy()
                                ? 0
                                : context_.now_us() +
                                      (request.valid_ms() == 0 ? kHealthMs : request.valid_ms()) * 1000);
    if (RALLY_SERVER_BUG(kHealthEndsEarly) && row.unhealthy())
      row.set_health_until_us(context_.now_us() + request.valid_ms() * 100);
    if (request.healthy() && was_parked)
      set_waiting_since(row,
                        context_.now_us());  // the time for which it was parked does not count as waiting
  });
  return AfterEvent::kSettle;
}

bool RunAgents::expire_deadlines(NodeRecord& record) {
  const int64_t now = context_.now_us();
  const bool was_parked = record.is_parked();
  const auto is_due = [now](int64_t at) { return at != 0 && at <= now; };
  const bool is_late = is_due(roster_.join_deadline(record));
  // A timeout moves only when it is due, so that a hold need not visit all nodes.
  const int64_t excused_until_us = deadlines_.waits_excused_until_us();
  const bool is_excused = is_late && record.row.joined_us() < excused_until_us;
  roster_.edit(record, [&](v1::Member& row) {
    if (is_excused) set_waiting_since(row, excused_until_us);
    if (row.unhealthy() && is_due(row.health_until_us())) {
      row.set_unhealthy(false);
      row.clear_health_reason();
      row.clear_health_until_us();
    }
    if (is_due(row.excluded_until_us())) row.clear_excluded_until_us();
    if (is_due(row.promise_until_us())) clear_promise(row);
    if (is_due(row.challenge_until_us())) dismiss_challenger(row);
    if (is_due(row.announce_us())) row.clear_announce_us();
    if (is_due(row.applies_until_us())) row.clear_applies_until_us();
    if (was_parked && !row.unhealthy() && row.excluded_until_us() == 0) set_waiting_since(row, now);
  });
  context_.wake(record);
  return is_late && !is_excused;
}

std::set<std::string_view> RunAgents::agents_on(const DrainNames& nodes,
                                                std::set<std::string_view>& used) const {
  std::set<std::string_view> agents;
  for (const auto& [name, record] : roster_) {
    if (!record.is_present()) continue;
    for (const std::string_view known_as : drain_names_of(record.row, context_.world().version)) {
      const auto node = nodes.find(known_as);
      if (node == nodes.end()) continue;
      agents.insert(name);
      used.insert(*node);
    }
  }
  return agents;
}

bool RunAgents::is_drained(const v1::Member& row) const {
  return context_.world().drains.covers(row, context_.world().version);
}

/// Returns true if the mark of this present node has changed.
bool RunAgents::mark_drained(NodeRecord& record) {
  const bool drained = is_drained(record.row);
  if (drained == record.row.drained()) return false;
  roster_.edit(record, [&](v1::Member& row) {
    row.set_drained(drained);
    if (!drained && row.state() != v1::SEATED) row.clear_decision();
    // As a newcomer it would stop even a full round after its drain.
    if (drained && row.state() == v1::WAITING && row_.state() == v1::RUNNING) row.set_state(v1::SPARE);
  });
  return true;
}

void RunAgents::update_drained(const std::set<std::string_view>& agents) {
  for (const std::string_view name : agents) {
    NodeRecord& record = *roster_.find(name);
    if (!mark_drained(record)) continue;
    roster_.edit(record, [&](v1::Member& row) { set_waiting_since(row, context_.now_us()); });
    context_.wake(record);
  }
}

bool RunAgents::match_drains_again() {
  bool has_changed = false;
  for (auto& [name, record] : roster_)
    if (record.is_present() && mark_drained(record)) has_changed = true;
  return has_changed;
}

std::optional<v1::PreviewDrainResponse::Use> RunAgents::preview_drain(
    const DrainNames& nodes, std::set<std::string_view>& used) const {
  const std::set<std::string_view> agents = agents_on(nodes, used);
  if (agents.empty()) return std::nullopt;
  v1::PreviewDrainResponse::Use use;
  use.set_run(row_.id());
  use.set_round(row_.last_round());
  // An interrupted round goes on when its agents are back.
  const bool is_interrupted = row_.interrupted_attempt() != 0;
  use.set_nodes(row_.state() == v1::RUNNING || is_interrupted ? round_->nodes() : 0);
  use.set_min_nodes(row_.config().min_nodes());
  use.set_max_nodes(row_.config().max_nodes());
  use.set_saves(row_.state() == v1::RUNNING && round_.nodes_finished() == 0);
  for (const auto& [name, record] : roster_) {
    if (record.row.state() == v1::SEATED && record.row.saves_in_round() != row_.last_round())
      use.set_saves(false);
    if (!agents.contains(name)) {
      const bool can_sit = record.is_present() && !record.is_parked() && !record.row.is_leaving();
      use.set_remaining(use.remaining() + (can_sit ? 1 : 0));
    } else if (record.row.state() == v1::SEATED ||
               (is_interrupted && record.row.last_round() == row_.last_round())) {
      use.set_seated(use.seated() + 1);
    } else {
      use.set_waiting(use.waiting() + 1);
    }
  }
  return use;
}

bool RunAgents::drop_facts_and_blames() {
  bool has_changed = false;
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!node.has_facts() && !node.has_challenger_facts() && !has_blame(node)) continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) {
      row.clear_facts();
      row.clear_challenger_facts();
      clear_blame(row);
    });
  }
  compared_facts_.reset();
  return has_changed;
}

bool RunAgents::drop_version_9_fields() {
  bool has_changed = false;
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (node.applies_until_us() == 0 && node.saves_in_round() == 0 && !has_version_9_traits(node.traits()) &&
        !has_version_9_traits(node.challenger_traits()))
      continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) {
      row.clear_applies_until_us();
      row.clear_saves_in_round();
      if (row.has_traits()) clear_version_9_traits(*row.mutable_traits());
      if (row.has_challenger_traits()) clear_version_9_traits(*row.mutable_challenger_traits());
    });
  }
  return has_changed;
}

void RunAgents::check_nodes() const {
  std::set<uint32_t> ranks;
  for (const auto& [name, record] : roster_) {
    const v1::Member& row = record.row;
    RALLY_CHECK(row.has_challenger() == (row.challenge_until_us() != 0), "node", name);
    RALLY_CHECK(!row.survivor() || (row.state() == v1::WAITING && row_.state() == v1::FORMING), "node", name);
    RALLY_CHECK(row.announce_us() == 0 || (record.is_present() && row_.state() == v1::RUNNING), "node", name);
    RALLY_CHECK(record.is_present() || row.promise_until_us() == 0, "an absent node has a promise", name);
    RALLY_CHECK(row.drained() == (record.is_present() && is_drained(row)), "node", name);
    RALLY_CHECK(row.hold_until_us() == 0 || row.last_round() == row_.last_round(),
                "a round began in a hold of", name);
    RALLY_CHECK(row.return_state() != v1::Member::BACK || row.state() == v1::SEATED, "node", name);
    if (row.state() != v1::SEATED && row.state() != v1::DONE) continue;
    RALLY_CHECK(row.last_round() == row_.last_round() && row_.last_round() != 0,
                "a seat in another round than the newest", name);
    RALLY_CHECK(ranks.insert(row.last_rank()).second, "two nodes with rank", row.last_rank());
    RALLY_CHECK(row.last_rank() < round_->nodes() &&
                    round_->seats(static_cast<int>(row.last_rank())).node().name() == name,
                "the round does not have the seat of node", name);
  }
}

/// The challenger does not get the name, so the config that it asked for must not take effect.
void RunAgents::dismiss_challenger(v1::Member& row) const {
  clear_challenge(row);
  if (context_.has(since::kNewLaunches)) row.clear_wanted();
}

}  // namespace rallypoint::rendezvous
