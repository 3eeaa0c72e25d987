#include "rendezvous/run/run.h"

#include <utility>

#include "raft/base/check.h"
#include "raft/base/yield.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {

Run::Run(v1::Run row, RunWorld& world)
    : row_(std::move(row)),
      roster_(row_),
      context_(row_, roster_, world),
      round_(row_, roster_),
      settings_(row_, roster_, context_),
      deadlines_(row_, roster_, context_, round_),
      agents_(row_, roster_, context_, round_, deadlines_),
      budget_(row_, roster_, context_),
      holds_(row_, roster_, context_, round_, deadlines_),
      interruptions_(row_, roster_, context_, round_, deadlines_, agents_, budget_),
      verdicts_(row_, context_, round_),
      causes_(row_, roster_, context_, round_, deadlines_, budget_, verdicts_),
      suspects_(row_, roster_, context_, round_),
      seating_(row_, roster_, context_, round_, deadlines_, agents_, causes_, suspects_),
      newcomers_(row_, roster_, context_, round_),
      saves_(row_, roster_, context_, round_, newcomers_),
      rounds_(row_, roster_, context_, round_, deadlines_, agents_, budget_, verdicts_, causes_, seating_,
              newcomers_, saves_, interruptions_, holds_),
      answers_(row_, roster_, context_, round_, deadlines_, agents_, verdicts_, suspects_, saves_) {}

// ---- Settling

/// Makes the transitions that an event has made due. Only take_event() calls it. The steps that may close the
/// run or change its config come before a round can start.
void Run::settle() {
  if (interruptions_.are_all_back()) rounds_.resume_round();
  interruptions_.end_if_overdue();
  settle_cause();
  settings_.adopt_requested_config();
  if (const auto cause = deadlines_.track_abandonment()) rounds_.give_up(*cause);
  newcomers_.promote_spares();
  if (const auto end = saves_.settle_save()) rounds_.break_round(*end);
  deadlines_.update_last_call();
  if (seating_.is_round_due()) start_round_or_give_up();
  newcomers_.announce_newcomers(/*is_round_ending=*/saves_.is_saving() || saves_.has_notice());
  budget_.refill_budget();
  deadlines_.schedule_check();
}

void Run::settle_cause() {
  const bool became_final = causes_.finalize_if_due();
  if (const auto cause = budget_.settle_budget()) rounds_.give_up(*cause);
  if (!became_final) return;
  if (const auto cause = causes_.check_early_exit()) rounds_.give_up(*cause);
}

void Run::start_round_or_give_up() {
  if (const auto cause = budget_.check_step_limit()) return rounds_.give_up(*cause);
  rounds_.start_round();
  agents_.forget_absent_nodes(/*also_never_seated=*/false);
}

void Run::drop_due_deadlines(Instant now) {
  RALLY_CHECK(row_.state() == v1::CLOSED, "run", row_.id());
  while (NodeRecord* record = roster_.first_due(now.us)) {
    roster_.edit(*record, [&](v1::Member& row) {
      if (row.hold_until_us() <= now.us) clear_hold(row);
      row.clear_unhealthy();
      row.clear_health_reason();
      row.clear_health_until_us();
      row.clear_excluded_until_us();
      row.clear_applies_until_us();
    });
    RALLY_CHECK(record->deadline == 0 || record->deadline > now.us, "run", row_.id());
  }
}

// ---- Rows

uint64_t Run::bytes() const {
  // A failure is never refused, so an open run pays in advance for its two causes and that of its job. The
  // limit for the number of ended jobs bounds those of closed runs.
  constexpr uint64_t kCausesBytes = 3 * 4096;
  const uint64_t causes = row_.state() == v1::CLOSED ? 0 : kCausesBytes;
  return counted_bytes(row_) + causes + round_.bytes() + roster_.counts().bytes;
}

std::string Run::row_key(std::string_view id) {
  return RunContext::row_key(id);
}

std::string Run::round_key(std::string_view id) {
  return NewestRound::row_key(id);
}

std::string Run::node_key(std::string_view id, std::string_view node) {
  return Roster::row_key(id, node);
}

Status Run::load_member(v1::Member row) {
  if (row.node().name().empty() || roster_.find(row.node().name()) != nullptr)
    return Status::data_loss("a member row of run \"" + row_.id() + "\" is malformed");
  roster_.load(std::move(row), context_.world().version);
  return Status::ok();
}

Status Run::load_round(v1::Round round) {
  round_.load(std::move(round), context_.world().version);
  return Status::ok();
}

Status Run::loaded() {
  row_changed_ = false;
  row_hash_ = row_hash(row_key(row_.id()), row_.SerializeAsString(), context_.world().version);
  if (row_.last_round() != 0 && (!round_.exists() || round_->number() != row_.last_round()))
    return Status::data_loss("the newest round of run \"" + row_.id() + "\" is missing from the state");
  return Status::ok();
}

bool Run::drop_version_9_fields() {
  if (context_.has(since::kCommandKeys)) return false;
  const bool had_nodes_fields = agents_.drop_version_9_fields();
  if (row_.command_key().empty() && !row_.may_run_with_peers()) return had_nodes_fields;
  if (row_.may_run_with_peers()) deadlines_.check_at_once();
  settings_.clear_command_key();
  holds_.end_roll_calls();
  row_changed_ = true;
  return true;
}

bool Run::drop_version_8_fields() {
  if (context_.has(since::kAssumedSaves) || !saves_.drop_assumed_saves()) return false;
  row_changed_ = true;
  return true;
}

bool Run::drop_version_7_fields() {
  if (context_.has(since::kHolds)) return false;
  const bool must_settle = roster_.counts().holding != 0 || interruptions_.is_interrupted();
  bool has_changed = must_settle || row_.compat_0_2() || row_.hold_ended_us() != 0;
  settings_.clear_compat();
  deadlines_.drop_hold_end();
  interruptions_.end_interruption();
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!node.has_traits() && !node.has_challenger_traits() && node.hold_until_us() == 0 &&
        node.released_round() == 0)
      continue;
    has_changed = true;
    // The agent relies on its hold, and all versions know the backoff.
    if (row_.state() == v1::FORMING) budget_.pause_until(node.hold_until_us());
    roster_.edit(record, [](v1::Member& row) {
      row.clear_traits();
      row.clear_challenger_traits();
      row.clear_released_round();
      clear_hold(row);
    });
  }
  if (must_settle) deadlines_.check_at_once();
  if (has_changed) row_changed_ = true;
  return has_changed;
}

bool Run::match_drains_again() {
  if (!agents_.match_drains_again()) return false;
  row_changed_ = true;
  deadlines_.check_at_once();
  return true;
}

bool Run::drop_version_6_fields() {
  if (context_.has(since::kPlannedMoves)) return false;
  const bool had_step_limit = budget_.drop_step_limit();
  const bool has_changed = saves_.drop_saves() || had_step_limit;
  if (!has_changed) return false;
  row_changed_ = true;
  // Nodes that were drained may complete a round, and newcomers may have waited for a save.
  deadlines_.check_at_once();
  return true;
}

bool Run::drop_version_5_fields() {
  if (context_.has(since::kVerdicts)) return false;
  const size_t bytes = row_.ByteSizeLong();
  verdicts_.clear_verdict();
  const bool has_row_changed = row_.ByteSizeLong() != bytes;
  if (has_row_changed) row_changed_ = true;
  return agents_.drop_facts_and_blames() || has_row_changed;
}

bool Run::drop_unknown_fields() {
  if (!context_.has(since::kNoUnknownFields)) return false;
  bool has_changed = settings_.drop_unknown_config_fields();
  if (has_changed) row_changed_ = true;
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!has_unknown_fields(node.node()) && !has_unknown_fields(node.challenger()) &&
        !has_unknown_fields(node.wanted()))
      continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) { row.DiscardUnknownFields(); });
  }
  return round_.drop_unknown_fields() || has_changed;
}

bool Run::drop_newer_fields() {
  const bool had_version_9_fields = drop_version_9_fields();
  const bool had_version_8_fields = drop_version_8_fields();
  const bool had_version_7_fields = drop_version_7_fields();
  const bool had_version_6_fields = drop_version_6_fields();
  const bool had_later_fields =
      drop_version_5_fields() || had_version_6_fields || had_version_7_fields || had_version_8_fields || had_version_9_fields;
  if (context_.has(since::kProvisionalCauses)) return had_later_fields;
  const size_t bytes = row_.ByteSizeLong();
  causes_.clear_end();
  causes_.end_provisional();
  budget_.drop_refill_and_excess();
  deadlines_.drop_short_call();
  newcomers_.drop_resize();
  row_changed_ = row_changed_ || row_.ByteSizeLong() != bytes;
  for (auto& [name, record] : roster_) {
    const int64_t announce_us = record.row.announce_us();
    if (announce_us == 0 && !record.row.survivor()) continue;
    // The newcomer still has to be announced. The older rules do that when the run settles next.
    if (announce_us != 0) deadlines_.check_at(announce_us);
    row_changed_ = true;
    roster_.edit(record, [](v1::Member& row) {
      row.clear_announce_us();
      row.clear_survivor();
    });
  }
  return row_changed_ || had_later_fields;
}

void Run::erase_rows(storage::WriteBatch& batch, uint64_t& digest) const {
  const auto erase = [&](std::string key, uint64_t hash) {
    yield_point();
    digest -= hash;
    batch.erase(std::move(key));
  };
  erase(row_key(row_.id()), row_hash_);
  if (round_.exists()) erase(round_key(row_.id()), round_.hash());
  for (const auto& [name, record] : roster_) erase(node_key(row_.id(), name), record.row_hash);
}

void Run::collect(storage::WriteBatch& batch, uint64_t& digest) {
  const ClusterVersion version = context_.world().version;
  // Deletions come first, because a forgotten node may have joined again.
  roster_.collect_erased(batch, digest);
  if (std::exchange(row_changed_, false))
    put_hashed_row(row_key(row_.id()), row_, version, row_hash_, batch, digest);
  round_.collect(batch, digest, version);
  roster_.collect_changed(batch, digest, version);
}

// ---- Invariants

void Run::check_invariants() const {
  roster_.check_invariants();
  agents_.check_nodes();
  RALLY_CHECK(row_.cause_final_us() == 0 ||
                  (row_.state() == v1::FORMING && roster_.counts().seated != 0 && row_.failures() != 0),
              "run", row_.id());
  RALLY_CHECK(!row_.over_budget() || row_.cause_final_us() != 0, "run", row_.id());
  RALLY_CHECK(interruptions_.is_interrupted() == (roster_.counts().awaited != 0), "run", row_.id());
  RALLY_CHECK(!interruptions_.is_interrupted() || (row_.state() == v1::FORMING && row_.failures() != 0),
              "run", row_.id());
  RALLY_CHECK(!saves_.is_saving() || (row_.state() == v1::RUNNING && row_.save().answers() < round_->nodes()),
              "run", row_.id());
  switch (row_.state()) {
    case v1::FORMING:
      RALLY_CHECK(row_.attempt() == 0 && (row_.broken() || row_.last_round() == 0) &&
                      roster_.counts().done == 0 && roster_.counts().spares == 0,
                  "run", row_.id());
      RALLY_CHECK((row_.last_call_us() != 0) == (roster_.candidates() >= row_.config().min_nodes()), "run",
                  row_.id());
      break;
    case v1::RUNNING:
      RALLY_CHECK(row_.attempt() != 0 && !row_.broken() && row_.attempt() == round_->attempt() &&
                      roster_.counts().seated != 0,
                  "run", row_.id(), "attempt", row_.attempt(), "seated", roster_.counts().seated, "done",
                  roster_.counts().done);
      break;
    default:
      RALLY_CHECK(row_.attempt() == 0 && roster_.nodes_present() == 0, "run", row_.id());
      break;
  }
}

}  // namespace rallypoint::rendezvous
