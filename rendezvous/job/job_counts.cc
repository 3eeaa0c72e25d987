#include "rendezvous/job/job_counts.h"

#include <algorithm>

#include "rendezvous/counted_bytes.h"
#include "rendezvous/job/job.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int64_t kReportIntervalUsMin = 2'000'000;
/// Each reporting node lengthens the interval of all by this, so the cluster gets at most 50 reports a
/// second. Writes that come so seldom share no sync, and each costs three members about a millisecond.
constexpr int64_t kReportIntervalUsPerNode = 20'000;
/// From here on a job gets only one reporting node, because more would make the steps of all jobs older.
constexpr uint64_t kBusyClusterNodes = kReportIntervalUsMin / kReportIntervalUsPerNode;
/// Jobs report at multiples of this, so that reports of several jobs share a write to the log.
constexpr int64_t kReportSlotUs = 250'000;
/// A report may be so late, as during an election, before the job counts as silent.
constexpr int64_t kReportGraceUs = 8'000'000;
/// Nodes that were told the same time have reported within this.
constexpr int64_t kSameReportUs = 1'000'000;

int64_t highest_count(const v1::CountedSteps::Node& node) {
  return node.counts().empty() ? 0 : std::ranges::max(node.counts());
}

}  // namespace

Status validate(const v1::CountStepsRequest& request) {
  v1::ShowRequest show;
  show.set_job(request.job());
  RALLY_RETURN_IF_ERROR(validate(show));
  if (request.counts_size() > JobCounts::kCountsMax || request.marks_size() > JobCounts::kMarksMax)
    return Status::invalid_argument("counts and marks: each may have at most 64 values");
  const auto is_in_range = [](int64_t value) { return value >= 0 && value <= JobCounts::kCountMax; };
  const auto is_valid = [&](const v1::CountStepsRequest::Mark& mark) {
    return mark.count() != 0 && is_in_range(mark.count()) && is_in_range(mark.age_us());
  };
  if (!is_in_range(request.steps_before()) || !std::ranges::all_of(request.counts(), is_in_range) ||
      !std::ranges::all_of(request.marks(), is_valid))
    return Status::invalid_argument("counts, marks and steps_before: allowed are 0 to " +
                                    std::to_string(JobCounts::kCountMax) + ", and a mark counts from 1");
  if (request.marks().empty() || request.counts().empty())
    return Status::invalid_argument("counts and marks: each needs a value; report after the first step");
  return Status::ok();
}

bool JobCounts::wants(const v1::CountStepsRequest& request) const {
  return row_.attempt() != request.attempt() || row_.nodes_size() < kNodesMax ||
         std::ranges::count(row_.nodes(), request.node(), &v1::CountedSteps::Node::name) != 0;
}

int64_t JobCounts::next_report_us(uint64_t nodes, int64_t now_us) const {
  // A time that one node was told holds for the others, unless it is too near.
  if (row_.attempt() == job_.attempt() && row_.due_us() >= now_us + kSameReportUs / 2) return row_.due_us();
  const int64_t interval_us =
      std::max(kReportIntervalUsMin, static_cast<int64_t>(nodes) * kReportIntervalUsPerNode);
  // Jobs that began together must not stay together, so the first wait is a part of the interval.
  const int64_t slots = interval_us / kReportSlotUs;
  const int64_t waited =
      row_.attempt() == job_.attempt()
          ? slots
          : std::max(kReportIntervalUsMin / kReportSlotUs,
                     static_cast<int64_t>(job_.attempt() * 7919 % static_cast<uint64_t>(slots)));
  return (now_us / kReportSlotUs + waited) * kReportSlotUs;
}

std::vector<TimedStep> JobCounts::add(const v1::CountStepsRequest& request, uint32_t first_rank,
                                      int64_t steps_before, int64_t now_us, int64_t due_us) {
  if (row_.attempt() != request.attempt()) {
    row_.Clear();
    row_.set_attempt(request.attempt());
    row_.set_steps_before(steps_before);
  }
  row_.set_due_us(due_us);
  const auto known = std::ranges::find(*row_.mutable_nodes(), request.node(), &v1::CountedSteps::Node::name);
  v1::CountedSteps::Node& node = known != row_.mutable_nodes()->end() ? *known : *row_.add_nodes();
  // A report that has timed out may still arrive after a newer one.
  const bool is_outdated = std::ranges::max(request.counts()) < highest_count(node);
  std::vector<TimedStep> steps;
  if (!is_outdated) {
    for (const v1::CountStepsRequest::Mark& mark : request.marks())
      steps.push_back(
          {std::min(row_.steps_before() + mark.count(), kRecordedStepMax), now_us - mark.age_us()});
    node.set_name(request.node());
    node.set_first_rank(first_rank);
    *node.mutable_counts() = request.counts();
    node.set_counted_us(now_us);
    node.set_last_step_us(steps.back().at_us);
    node.set_is_busy(request.is_busy());
  }
  rows_.put(key(), row_.SerializeAsString());
  return steps;
}

void JobCounts::clear() {
  if (row_.attempt() != 0) rows_.erase(key());
  row_.Clear();
}

int64_t JobCounts::known_until_us(int64_t now_us) const {
  if (row_.nodes().empty() || now_us > row_.due_us() + kReportGraceUs) return now_us;
  return std::ranges::max_element(row_.nodes(), {}, &v1::CountedSteps::Node::counted_us)->counted_us();
}

bool JobCounts::is_busy(int64_t since_us) const {
  return std::ranges::any_of(
      row_.nodes(), [&](const auto& node) { return node.is_busy() && node.counted_us() >= since_us; });
}

JobCounts::Newest JobCounts::newest() const {
  Newest found;
  for (const v1::CountedSteps::Node& node : row_.nodes()) {
    found.workers += static_cast<uint32_t>(node.counts_size());
    const int64_t step = row_.steps_before() + highest_count(node);
    if (step > found.step) found = {step, node.last_step_us(), found.workers};
  }
  return found;
}

JobCounts::Workers JobCounts::workers() const {
  Workers found;
  const Newest job = newest();
  for (const v1::CountedSteps::Node& node : row_.nodes()) {
    if (node.counted_us() < job.at_us - 2 * kReportIntervalUsMin) continue;
    for (int i = 0; i < node.counts_size(); ++i) {
      if (node.counts(i) == 0) continue;
      auto worker = std::make_shared<v1::Worker>();
      worker->set_rank(node.first_rank() + static_cast<uint32_t>(i));
      worker->set_node(node.name());
      worker->set_step(row_.steps_before() + node.counts(i));
      worker->set_attempt(row_.attempt());
      worker->set_reported_us(node.counted_us());
      worker->set_progressed_us(node.last_step_us());
      found.emplace(worker->rank(), worker);
    }
  }
  return found;
}

uint64_t JobCounts::bytes() const {
  return row_.attempt() == 0 ? 0 : kSmallRowBytes + job_.id().size() + row_.ByteSizeLong();
}

// ---- Job

/// Steps of a round that has broken are taken until the next one begins, because its last ones come late.
Result<v1::CountStepsResponse> Job::apply(const v1::CountStepsRequest& request, const Moment& moment) {
  v1::CountStepsResponse response;
  const v1::Round* seats = run() != nullptr ? run()->round() : nullptr;
  if (is_final(row_.state()) || seats == nullptr || seats->attempt() != request.attempt()) return response;
  const std::optional<SeatInRound> place = run()->find_seat(request.node(), seats->number());
  if (!place || static_cast<uint32_t>(request.counts_size()) > place->seat.node().local_world_size())
    return Status::failed_precondition("that node has no seat for so many workers in round " +
                                       std::to_string(seats->number()) + " of job '" + row_.id() + "'");
  recorded_run(moment);
  const v1::RoundRecord* round = rounds_.newest();
  if (round == nullptr || round->attempt() != request.attempt() || round->job_ended_us() != 0 ||
      (has_reports(*round) && !round->is_counted()) || !counts_.wants(request))
    return response;
  const v1::CountedSteps& counted = counts_.row();
  if (world_.counting_nodes >= kBusyClusterNodes && counted.attempt() == request.attempt() &&
      round->ended_us() == 0 &&
      std::ranges::count(counted.nodes(), request.node(), &v1::CountedSteps::Node::name) == 0)
    return response;
  // Without the optimizer's own count, the steps go on from where the last round had got to.
  const int64_t steps_before = request.has_steps_before() ? request.steps_before() : round->step_to_reach();
  const int64_t due_us = counts_.next_report_us(world_.counting_nodes, moment.now.us);
  rounds_.note_counted_steps(
      counts_.add(request, place->seat.first_rank(), steps_before, moment.now.us, due_us),
      request.has_steps_before());
  if (round->ended_us() != 0 && !is_interrupted(request.attempt())) return response;
  response.set_next_ms(static_cast<uint32_t>((due_us - moment.now.us) / 1000));
  response.set_pause_ms(static_cast<uint32_t>(std::min<int64_t>(pause_limit_us(*round) / 1000, UINT32_MAX)));
  return response;
}

const JobCounts* Job::counts() const {
  return rounds_.newest() != nullptr && rounds_.newest()->is_counted() ? &counts_ : nullptr;
}

uint32_t Job::counting_nodes() const {
  const bool is_running = row_.attempt() != 0 && row_.attempt() == counts_.row().attempt();
  return is_running ? static_cast<uint32_t>(counts_.row().nodes_size()) : 0;
}

}  // namespace rallypoint::rendezvous
