#include "rendezvous/job/job_rounds.h"

#include <algorithm>
#include <string_view>
#include <unordered_set>

#include "raft/base/byte_order.h"
#include "raft/base/keyed_hash.h"
#include "raft/base/known_texts.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// A smaller gain of the wall clock on cluster time is an election, or the difference between two leaders'
/// clocks.
constexpr int64_t kOutageUsMin = 2'000'000;
/// No agent waits for a longer outage, so a larger gain is taken for a wrong clock.
constexpr int64_t kOutageUsMax = 3'600'000'000;

/// Calls `add` with the nodes of `round` that `other` does not have.
template <class Add>
void for_nodes_only_in(const v1::Round& round, const v1::Round& other, Add&& add) {
  std::unordered_set<std::string_view, KeyedHash> names(static_cast<size_t>(other.seats_size()));
  for (const v1::Seat& seat : other.seats()) names.insert(seat.node().name());
  for (const v1::Seat& seat : round.seats())
    if (!names.contains(seat.node().name())) add(seat.node().name());
}

v1::RoundNodes changes_between(const v1::Round& before, const v1::Round& after) {
  v1::RoundNodes changes;
  for_nodes_only_in(after, before, [&](const std::string& name) { changes.add_nodes_in(name); });
  for_nodes_only_in(before, after, [&](const std::string& name) { changes.add_nodes_out(name); });
  changes.set_in_count(static_cast<uint32_t>(changes.nodes_in_size()));
  changes.set_out_count(static_cast<uint32_t>(changes.nodes_out_size()));
  return changes;
}

/// Continues the account of the launch in a round that begins now.
void carry_account(const v1::RoundRecord& before, v1::RoundRecord& record) {
  const int64_t now_us = record.began_us();
  const int64_t unreported_us = unreported_until(before, now_us);
  Lost lost = lost_until(before, {now_us, false});
  if (!lost.gaps_only) lost.startup_us -= unreported_us;
  v1::RoundTally& tally = *record.mutable_tally();
  *tally.mutable_lost_before() = lost.message();
  tally.set_unreported_us(unreported_us);
  tally.set_origin_us(before.tally().origin_us());
  record.set_restarts(before.restarts() + 1);
  record.set_step_to_reach(before.caught_up_us() != 0 ? before.last_step() : before.step_to_reach());
}

/// The rules of cluster version 6 for the same.
void carry_steps(const v1::RoundRecord& before, v1::RoundRecord& record) {
  record.set_is_counted(before.is_counted());
  // Evaluations and checkpoints recur in the next round too.
  if (before.is_counted()) record.mutable_tally()->set_longest_pause_us(before.tally().longest_pause_us());
  if (before.world_size() != record.world_size()) return;
  record.mutable_tally()->set_usual_step_ns(before.tally().usual_step_ns());
  record.mutable_tally()->set_usual_since_us(before.tally().usual_since_us());
}

/// A round that resumes from a newer checkpoint than the round before it has only that round's steps to
/// repeat. Otherwise a script whose count went back once, as with a new optimizer, would seem to repeat
/// itself for long.
void lower_step_to_reach(std::vector<JobRounds::Round>& rounds, int64_t first_step) {
  for (auto it = rounds.rbegin() + 1; it != rounds.rend() && it->record.job_ended_us() == 0; ++it) {
    if (it->record.first_report_us() == 0) continue;
    if (first_step > it->record.first_step()) rounds.back().record.set_step_to_reach(it->record.last_step());
    return;
  }
}

void move_times_back(v1::RoundRecord& record, int64_t by_us) {
  // A time of 0 has not come yet.
  const auto moved = [&](int64_t at_us) { return at_us == 0 ? 0 : at_us == by_us ? -1 : at_us - by_us; };
  record.set_began_us(record.began_us() - by_us);
  record.set_first_report_us(moved(record.first_report_us()));
  record.set_caught_up_us(moved(record.caught_up_us()));
  record.set_last_progress_us(moved(record.last_progress_us()));
  record.set_ended_us(moved(record.ended_us()));
  record.set_deserted_us(moved(record.deserted_us()));
  v1::RoundTally& tally = *record.mutable_tally();
  tally.set_origin_us(tally.origin_us() - by_us);
  tally.set_older_us(moved(tally.older_us()));
  tally.set_newer_us(moved(tally.newer_us()));
  if (tally.excused_until_us() != INT64_MAX) tally.set_excused_until_us(moved(tally.excused_until_us()));
}

void set_round_ended(v1::RoundRecord& record, const Moment& moment) {
  record.set_ended_us(moment.now.us);
  record.set_ended_wall_us(moment.wall_us);
}

/// True if stall_ms has ended the round. Then at least that time was lost, even if no report shows it.
bool has_reached_stall_limit(const v1::RoundRecord& record) {
  return record.hung() && known_texts::names_stall_limit(record.cause());
}

std::string_view worker_error_in(const v1::Run& run) {
  return known_texts::worker_error_in(run.ended_cause(), run.ended_reporter(), run.ended_culprit());
}

}  // namespace

std::string JobRounds::key(char table, uint64_t round) const {
  std::string key = std::string{'j', table} + job_.id() + '\0';
  append_big_endian<uint64_t>(key, round);
  return key;
}

void JobRounds::write(const v1::RoundRecord& record) {
  rows_.put(key('r', record.round()), record.SerializeAsString());
}

bool JobRounds::adopt_running_round(const Run& run, const Moment& moment) {
  const bool is_known = run.round() != nullptr && run.round()->number() == job_.round();
  if (!rounds_.empty() || job_.attempt() == 0 || !is_known) return false;
  open(run, moment);
  return true;
}

void JobRounds::follow(const Run& run, const Moment& moment) {
  // The numbers start again if the run was forgotten without its job.
  if (!rounds_.empty() && run.row().last_round() <= newest()->round() &&
      (run.round() == nullptr || run.round()->attempt() != newest()->attempt()))
    clear();
  follow_end(run.row(), moment);
  const bool has_new_attempt = run.row().attempt() != 0 && run.row().attempt() != job_.attempt();
  if (run.round() == nullptr || (run.round()->number() == job_.round() && !has_new_attempt)) return;
  // A job that is made late, for lack of room, does not record a round that is long over.
  if (run.row().state() != v1::RUNNING && run.round()->began_us() != moment.now.us) return;
  open(run, moment);
  follow_end(run.row(), moment);  // One entry can begin and break a round.
}

void JobRounds::open(const Run& run, const Moment& moment) {
  const v1::Round& round = *run.round();
  Round entry;
  v1::RoundRecord& record = entry.record;
  record.set_round(round.number());
  record.set_attempt(round.attempt());
  record.set_nodes(round.nodes());
  record.set_world_size(round.world_size());
  record.set_began_us(round.began_us());
  record.set_began_wall_us(moment.wall_us - (moment.now.us - round.began_us()));
  record.mutable_tally()->set_origin_us(round.began_us());
  if (rounds_.empty())
    record.set_restarts(job_.state() == v1::JOB_FORMING ? 0 : static_cast<uint32_t>(round.number() - 1));
  else if (newest()->job_ended_us() == 0)
    carry_account(*newest(), record);
  if (version_ >= since::kCountedSteps) {
    record.mutable_tally()->set_wall_offset_us(moment.wall_us - moment.now.us);
    if (record.tally().has_lost_before()) carry_steps(*newest(), record);
  }
  if (seats_ != nullptr) entry.changes = changes_between(*seats_, round);
  seats_ = run.shared_round();
  write(record);
  if (entry.changes.in_count() + entry.changes.out_count() != 0)
    rows_.put(key('n', record.round()), entry.changes.SerializeAsString());
  bytes_ += kRoundRowBytes + counted_bytes(entry.changes);
  rounds_.push_back(std::move(entry));
  while (rounds_.size() > kRecordsMax || (bytes_ > kBytesMax && rounds_.size() > 2)) drop_oldest();
}

void JobRounds::follow_end(const v1::Run& run, const Moment& moment) {
  if (rounds_.empty() || newest()->job_ended_us() != 0) return;
  v1::RoundRecord& record = rounds_.back().record;
  // An outage may have moved the time in the record.
  const bool is_known = version_ >= since::kCountedSteps
                            ? (record.deserted_us() != 0) == (run.empty_since_us() != 0)
                            : record.deserted_us() == run.empty_since_us();
  if (run.state() != v1::CLOSED && !is_known) {
    record.set_deserted_us(run.empty_since_us());
    write(record);
  }
  if (run.ended_round() == record.round()) {
    const auto end = static_cast<v1::RoundRecord::End>(run.ended_kind());
    const bool is_final = run.cause_final_us() == 0;
    std::string cause = shortened(run.ended_cause(), kTextBytesMax);
    // Each node that rejoins comes here.
    if (record.end() == end && record.is_final() == is_final && record.culprit() == run.ended_culprit() &&
        record.cause() == cause && record.verdict().text() == run.ended_verdict().text())
      return;
    record.set_end(end);
    record.set_is_final(is_final);
    record.set_culprit(run.ended_culprit());
    record.set_cause(std::move(cause));
    record.set_hung(run.ended_hung());
    record.clear_verdict();
    if (run.has_ended_verdict()) *record.mutable_verdict() = run.ended_verdict();
    if (record.error().empty() || run.has_ended_verdict())
      record.set_error(shortened(worker_error_in(run), kTextBytesMax));
  } else if (run.last_round() != record.round() && record.ended_us() == 0) {
    record.set_end(v1::RoundRecord::ASKED);  // The same entry has broken a later round, so the cause is lost.
    record.set_is_final(true);
  } else {
    return;
  }
  if (record.ended_us() == 0) set_round_ended(record, moment);
  if (record.last_progress_us() == 0 && has_reached_stall_limit(record))
    record.set_last_progress_us(
        std::max(record.began_us(), record.ended_us() - int64_t{run.config().stall_ms()} * 1000));
  write(record);
}

void JobRounds::resume_round() {
  if (rounds_.empty() || newest()->attempt() != job_.attempt()) return;
  v1::RoundRecord& record = rounds_.back().record;
  record.clear_ended_us();
  record.clear_ended_wall_us();
  record.clear_deserted_us();
  record.clear_end();
  record.clear_is_final();
  record.clear_cause();
  record.clear_culprit();
  record.clear_error();
  write(record);
}

void JobRounds::note_step(int64_t step, int64_t at_us) {
  if (rounds_.empty() || step <= 0) return;
  v1::RoundRecord& record = rounds_.back().record;
  step = std::min(step, kRecordedStepMax);
  if (record.ended_us() != 0) return;
  if (record.is_counted()) forget_counted_steps(record);
  if (step == record.last_step()) return;
  add_step(record, {step, at_us}, version_);
  write(record);
}

void JobRounds::note_counted_steps(const std::vector<TimedStep>& steps, bool are_absolute) {
  v1::RoundRecord& record = rounds_.back().record;
  if (steps.empty() || steps.back().step <= record.last_step()) return;
  record.set_is_counted(true);
  if (record.first_report_us() == 0) {
    if (are_absolute) lower_step_to_reach(rounds_, steps.front().step);
    record.set_repeated_unknown(!are_absolute && record.step_to_reach() != 0);
  }
  for (TimedStep next : steps) {
    if (next.step <= record.last_step()) continue;
    // Reports of different nodes take different times to arrive.
    next.at_us =
        std::max(next.at_us, record.first_report_us() != 0 ? record.last_progress_us() : record.began_us());
    if (record.ended_us() != 0) next.at_us = std::min(next.at_us, record.ended_us());
    if (next.at_us == 0) next.at_us = 1;
    add_step(record, next, version_);
  }
  write(record);
}

void JobRounds::follow_clock(const Moment& moment) {
  if (version_ < since::kCountedSteps || rounds_.empty() || newest()->job_ended_us() != 0) return;
  v1::RoundTally& tally = *rounds_.back().record.mutable_tally();
  const int64_t offset_us = moment.wall_us - moment.now.us;
  const int64_t gain_us = tally.has_wall_offset_us() ? offset_us - tally.wall_offset_us() : INT64_MAX;
  if (gain_us > -kOutageUsMin && gain_us < kOutageUsMin) return;
  tally.set_wall_offset_us(offset_us);
  if (gain_us < 0 || gain_us > kOutageUsMax) return write(*newest());
  for (auto it = rounds_.rbegin(); it != rounds_.rend() && it->record.job_ended_us() == 0; ++it) {
    move_times_back(it->record, gain_us);
    write(it->record);
  }
}

void JobRounds::note_announced_pause(bool is_paused, const Moment& moment) {
  if (version_ < since::kCountedSteps || rounds_.empty() || newest()->ended_us() != 0) return;
  v1::RoundRecord& record = rounds_.back().record;
  if (is_paused == (record.tally().excused_until_us() == INT64_MAX)) return;
  record.mutable_tally()->set_excused_until_us(is_paused ? INT64_MAX : moment.now.us);
  write(record);
}

void JobRounds::note_slow_rank(const std::optional<v1::SlowRank>& slow) {
  v1::RoundRecord& record = rounds_.back().record;
  if (!slow && !record.has_slow_rank()) return;
  record.clear_slow_rank();
  if (slow) *record.mutable_slow_rank() = *slow;
  write(record);
}

void JobRounds::end_job(const Moment& moment) {
  if (rounds_.empty() || newest()->job_ended_us() != 0) return;
  v1::RoundRecord& record = rounds_.back().record;
  if (record.ended_us() == 0) {
    set_round_ended(record, moment);
    record.set_is_final(true);
    record.set_end(job_.state() == v1::JOB_SUCCEEDED ? v1::RoundRecord::FINISHED : v1::RoundRecord::CLOSED);
    record.set_cause(shortened(job_.cause(), kTextBytesMax));
  }
  // A cause that is provisional when the job is cancelled stays so, and blames no node.
  record.set_job_ended_us(moment.now.us);
  write(record);
}

void JobRounds::drop_oldest() {
  const Round& oldest = rounds_.front();
  rows_.erase(key('r', oldest.record.round()));
  rows_.erase(key('n', oldest.record.round()));
  bytes_ -= kRoundRowBytes + counted_bytes(oldest.changes);
  rounds_.erase(rounds_.begin());
}

void JobRounds::clear() {
  for (const Round& round : rounds_) {
    rows_.erase(key('r', round.record.round()));
    rows_.erase(key('n', round.record.round()));
  }
  rounds_.clear();
  seats_.reset();
  bytes_ = 0;
}

void JobRounds::drop_version_6_fields() {
  // No further steps will be counted, so the job would seem to have stopped at the last one.
  if (std::ranges::any_of(rounds_, [](const Round& round) { return round.record.is_counted(); }))
    return clear();
  for (Round& round : rounds_) {
    v1::RoundRecord& record = round.record;
    const size_t bytes = record.ByteSizeLong();
    record.clear_repeated_unknown();
    record.clear_paused_us();
    record.clear_pauses();
    v1::RoundTally& tally = *record.mutable_tally();
    tally.clear_wall_offset_us();
    tally.clear_excused_until_us();
    tally.clear_long_steps();
    tally.clear_window_step_ns();
    tally.clear_usual_step_ns();
    tally.clear_usual_since_us();
    if (tally.has_lost_before()) {
      tally.mutable_lost_before()->clear_paused_us();
      tally.mutable_lost_before()->clear_repeated_unknown();
    }
    if (record.ByteSizeLong() != bytes) write(record);
  }
}

void JobRounds::drop_slow_ranks() {
  for (Round& round : rounds_) {
    if (!round.record.has_slow_rank()) continue;
    round.record.clear_slow_rank();
    write(round.record);
  }
}

JobRounds::Failures JobRounds::failures_in_a_row(bool (*test)(const v1::RoundRecord&)) const {
  Failures found;
  for (auto it = rounds_.rbegin(); it != rounds_.rend(); ++it) {
    const v1::RoundRecord& record = it->record;
    if (it != rounds_.rbegin() && record.job_ended_us() != 0) break;
    if (record.ended_us() == 0 || record.end() >= v1::RoundRecord::FINISHED) continue;
    const bool is_planned =
        record.end() == v1::RoundRecord::NODE_LEFT || record.end() == v1::RoundRecord::RESIZED;
    // Workers that exit after a planned save ask for the next round too.
    if (record.end() == v1::RoundRecord::ASKED && has_new_step(record)) break;
    if (is_planned ? has_new_step(record) : !test(record)) break;
    if (is_planned) continue;
    if (++found.rounds <= 3)
      found.longest_us = std::max(found.longest_us, record.ended_us() - record.began_us());
    if (found.newest == nullptr) found.newest = &record;
    found.oldest = &record;
  }
  return found;
}

std::vector<Lost> JobRounds::costs(const Present& present) const {
  std::vector<Lost> costs(rounds_.size());
  const v1::RoundRecord* next = nullptr;
  bool launch_has_reports = false;
  for (size_t i = rounds_.size(); i-- > 0;) {
    const v1::RoundRecord& record = rounds_[i].record;
    if (record.job_ended_us() != 0) next = nullptr;
    if (next == nullptr)
      launch_has_reports = has_reports(record) || (present.only_crashes && i + 1 == rounds_.size());
    costs[i] = cost_of_end(record, next, launch_has_reports, present);
    next = &record;
  }
  return costs;
}

bool JobRounds::load(v1::RoundRecord record) {
  if (!rounds_.empty() && newest()->round() >= record.round()) return false;
  rounds_.push_back({std::move(record), {}});
  bytes_ += kRoundRowBytes;
  return true;
}

bool JobRounds::load(uint64_t round, v1::RoundNodes changes) {
  const auto it =
      std::ranges::lower_bound(rounds_, round, {}, [](const Round& r) { return r.record.round(); });
  if (it == rounds_.end() || it->record.round() != round) return false;
  bytes_ += counted_bytes(changes);
  it->changes = std::move(changes);
  return true;
}

void JobRounds::finish_load(const Run* run) {
  if (run != nullptr && run->round() != nullptr && !rounds_.empty() &&
      run->round()->attempt() == newest()->attempt())
    seats_ = run->shared_round();
}

}  // namespace rallypoint::rendezvous
