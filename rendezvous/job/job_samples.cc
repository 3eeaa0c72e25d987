#include "rendezvous/job/job_samples.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "rendezvous/job/job.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

/// The rule waits this long for agents that have not answered. Those of release 0.4.0 never do.
constexpr int64_t kSampleCollectionUs = 10'000'000;
constexpr int64_t kSampleIntervalUsMin = 60'000'000;
/// A larger job is asked less often, so that it logs about 30 answers a second at most.
constexpr int64_t kSampleIntervalUsPerNode = 30'000;

Status check_sampled_ranks(const v1::NodeTimes& times, const v1::Seat& seat) {
  const auto is_foreign = [&](const v1::RankTimes& one) {
    return one.rank() < seat.first_rank() || one.rank() - seat.first_rank() >= seat.node().local_world_size();
  };
  if (std::ranges::none_of(times.ranks(), is_foreign)) return Status::ok();
  return Status::invalid_argument("times: node \"" + seat.node().name() + "\" may list only the ranks " +
                                  std::to_string(seat.first_rank()) + " to " +
                                  std::to_string(seat.first_rank() + seat.node().local_world_size() - 1));
}

}  // namespace

Status validate(const v1::SampleRequest& request) {
  v1::ShowRequest show;
  show.set_job(request.job());
  RALLY_RETURN_IF_ERROR(validate(show));
  const auto& ranks = request.times().ranks();
  if (ranks.size() > JobSamples::kRanksMax)
    return Status::invalid_argument("times: has " + std::to_string(ranks.size()) + " ranks; at most " +
                                    std::to_string(JobSamples::kRanksMax) + " are allowed");
  for (const v1::RankTimes& one : ranks) {
    const std::string rank = "times: rank " + std::to_string(one.rank());
    if (std::ranges::count(ranks, one.rank(), &v1::RankTimes::rank) != 1)
      return Status::invalid_argument(rank + " is listed twice");
    if (one.step_us() == 0 || one.own_low_us() > one.own_high_us())
      return Status::invalid_argument(rank + " needs a step_us above 0, and own_low_us <= own_high_us");
  }
  return Status::ok();
}

std::string JobSamples::times_key(uint32_t seat) const {
  std::string key = "jt" + job_.id() + '\0';
  append_big_endian<uint32_t>(key, seat);
  return key;
}

void JobSamples::open(uint32_t nodes, Instant now) {
  state_.set_number(state_.number() + 1);
  state_.set_judge_us(now.us + kSampleCollectionUs);
  state_.set_next_us(now.us + std::max(kSampleIntervalUsMin, kSampleIntervalUsPerNode * nodes));
  write();
  touched_->push_back(state_key());
}

void JobSamples::add(uint32_t seat, v1::NodeTimes times, uint32_t nodes, Instant now) {
  rows_.put(times_key(seat), times.SerializeAsString());
  load(seat, std::move(times));
  if (times_.size() < nodes) return;
  state_.set_judge_us(std::max<int64_t>(now.us, 1));
  write();
}

TimesBySeat JobSamples::take_times() {
  for (const auto& [seat, node] : times_) {
    yield_point();
    rows_.erase(times_key(seat));
  }
  return std::exchange(times_, {});
}

TimesBySeat JobSamples::end_collection() {
  state_.clear_judge_us();
  write();
  return take_times();
}

void JobSamples::note_missing_durations() {
  state_.set_lacks_durations(true);
  write();
}

void JobSamples::clear() {
  take_times();
  state_.Clear();
  rows_.erase(state_key());
}

bool JobSamples::fits(const Run* run) const {
  if (times_.empty()) return true;
  return is_collecting() && run != nullptr && run->round() != nullptr &&
         times_.rbegin()->first < run->round()->nodes();
}

// ---- Job

Result<bool> Job::is_news(const v1::SampleRequest& request) const {
  if (world_.version < since::kSlowRanks)
    return Status::unimplemented("samples of steps need cluster version 8.0; upgrade all members")
        .with_reason(Reason::kClusterVersionTooLow);
  if (is_interrupted(request.attempt())) return false;
  const auto run = run_of_attempt(request.attempt());
  if (!run.is_ok()) return run.status();
  const std::optional<SeatInRound> place = (*run)->find_seat(request.node(), row_.round());
  if (!place)
    return Status::failed_precondition("that node has no seat in round " + std::to_string(row_.round()) +
                                       " of job '" + row_.id() + "'");
  RALLY_RETURN_IF_ERROR(check_sampled_ranks(request.times(), place->seat));
  if (request.lacks_durations()) return !samples_.lacks_durations();
  if (request.sample() == 0) return samples_.number() == 0;
  return samples_.wants(request.sample(), place->seat.group_rank());
}

Answer Job::ask_sample(const v1::SampleRequest& request) const {
  const Result<bool> changes = is_news(request);
  if (!changes.is_ok()) return Answer::failed(changes.status());
  return *changes ? Answer::log() : Answer::done(v1::SampleResponse().SerializeAsString());
}

Result<v1::SampleResponse> Job::apply(const v1::SampleRequest& request, const Moment& moment) {
  const Result<bool> changes = is_news(request);
  if (!changes.is_ok()) return changes.status();
  if (!*changes) return v1::SampleResponse();
  const Run& run = *diagnosed_run();
  if (request.lacks_durations())
    samples_.note_missing_durations();
  else if (request.sample() == 0)
    samples_.open(run.round()->nodes(), moment.now);
  else
    samples_.add(run.find_seat(request.node(), row_.round()).value().seat.group_rank(), request.times(),
                 run.round()->nodes(), moment.now);
  return v1::SampleResponse();
}

void Job::follow_samples(const Run& run, const Moment& moment) {
  const auto is_due = [&] {
    return samples_.next_deadline() != 0 && samples_.next_deadline() <= moment.now.us;
  };
  if (samples_.is_collecting() && is_due()) {
    const TimesBySeat times = samples_.end_collection();
    const v1::RoundRecord* record = rounds_.newest();
    // Agents send no sample during a hang, or once they have finished. That must not withdraw the last
    // result.
    const bool trains = diagnosis_.number() == 0 && run.counts().seated == run.round()->nodes();
    if (trains && record != nullptr && record->attempt() == row_.attempt())
      rounds_.note_slow_rank(find_slow_rank(*run.round(), times, record->tally()));
  }
  if (is_due()) samples_.open(run.round()->nodes(), moment.now);
}

}  // namespace rallypoint::rendezvous
