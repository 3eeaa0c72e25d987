#include "rendezvous/job/job_node_scan.h"

#include <algorithm>

#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

using NodeCondition = v1::JobNode::Condition;

constexpr size_t kNodeNoteBytesMax = 400;
constexpr size_t kLabelBytesMax = 100;
/// In the units of JobScan::spend().
constexpr size_t kNodeWork = 8;
/// The bits of Node::worst_first below the condition.
constexpr int kOrderBits = 48;

bool has_newest_seat(const v1::Member& node, const v1::Run& run) {
  return node.last_round() != 0 && node.last_round() == run.last_round();
}

bool is_blamed(const v1::Member& node, const Job& job, const v1::Run& run) {
  const v1::JobState state = job.row().state();
  return (state == v1::JOB_RESTARTING || state == v1::JOB_FAILED) &&
         job.row().culprit() == node.node().name() && run.ended_kind() != v1::RoundEnd::NODE_LEFT;
}

NodeCondition condition_when_closed(const v1::Member& node, const Job& job, const v1::Run& run) {
  if (job.row().state() == v1::JOB_SUCCEEDED && has_newest_seat(node, run)) return v1::JobNode::DONE;
  const bool was_there = node.gone_code() == static_cast<int>(Code::kFailedPrecondition);
  return was_there ? v1::JobNode::ENDED : v1::JobNode::GONE;
}

NodeCondition condition_when_seated(const v1::Member& node, const v1::Run& run,
                                    const NodeScan::Reports& reports, const JobFigures& figures) {
  if (node.promise_until_us() != 0) return v1::JobNode::BUSY;
  if (run.state() != v1::RUNNING) return node.hold_until_us() != 0 ? v1::JobNode::BUSY : v1::JobNode::AWAITED;
  if (!figures.suspected_node.empty())
    return figures.suspected_node == node.node().name() ? v1::JobNode::STALLED : v1::JobNode::RUNNING;
  if (figures.is_counted) return figures.has_stall ? v1::JobNode::STALLED : v1::JobNode::RUNNING;
  if (reports.oldest_step_us != 0 && reports.oldest_step_us <= figures.stalled_until_us)
    return v1::JobNode::STALLED;
  return reports.has_straggler ? v1::JobNode::STRAGGLER : v1::JobNode::RUNNING;
}

NodeCondition condition_of(const NodeRecord& record, const Job& job, const v1::Run& run,
                           const NodeScan::Reports& reports, const JobFigures& figures) {
  const v1::Member& node = record.row;
  if (is_blamed(node, job, run)) return v1::JobNode::FAILED;
  if (run.state() == v1::CLOSED) return condition_when_closed(node, job, run);
  if (record.is_parked()) return v1::JobNode::EXCLUDED;
  switch (node.state()) {
    case v1::SEATED:
      return condition_when_seated(node, run, reports, figures);
    case v1::WAITING:
      return v1::JobNode::WAITING;
    case v1::SPARE:
      return v1::JobNode::SPARE;
    case v1::DONE:
      return v1::JobNode::DONE;
    default:
      // Any other way to give up a seat breaks the round.
      return run.state() == v1::RUNNING && has_newest_seat(node, run) ? v1::JobNode::DONE : v1::JobNode::GONE;
  }
}

/// By condition; then slow nodes by their lag, and the others by rank.
int64_t worst_first_of(const NodeScan::Node& node, const v1::Member& row, const v1::Run& run,
                       int64_t median) {
  constexpr int64_t kLast = (int64_t{1} << kOrderBits) - 1;
  int64_t within = has_newest_seat(row, run) ? int64_t{row.last_rank()} : kLast;
  if (node.condition == v1::JobNode::STALLED || node.condition == v1::JobNode::STRAGGLER)
    within = kLast - std::min(lag_of(node.reports.lowest_step, median), kLast);
  return int64_t{v1::JobNode::Condition_MAX - node.condition} << kOrderBits | within;
}

std::string note_on(const NodeScan::Node& node, const v1::Member& row, const Job& job, int64_t now_us) {
  std::string note;
  if (node.condition == v1::JobNode::FAILED) note = job.row().cause();
  if (node.condition == v1::JobNode::GONE) note = row.gone_reason();
  if (node.condition == v1::JobNode::AWAITED) note = "has not rejoined yet";
  if (node.condition == v1::JobNode::STALLED)
    note = job.suspicion() != nullptr && job.suspicion()->verdict().node() == row.node().name()
               ? job.suspicion()->verdict().text()
               : "no step for " + span_text(now_us - earliest_set({node.reports.oldest_step_us,
                                                                   job.steps().last_step_us, now_us}));
  if (node.condition == v1::JobNode::STRAGGLER)
    note = "rank " + std::to_string(node.reports.straggler_rank) + " is a straggler";
  if (is_final(job.row().state())) return note;
  if (row.promise_until_us() != 0) add_clause(note, "busy: " + row.promise_reason());
  if (row.hold_until_us() != 0)
    add_clause(note, "holds the next round" + (row.hold_reason().empty() ? "" : ": " + row.hold_reason()));
  if (row.drained()) add_clause(note, "drained");
  if (row.unhealthy())
    add_clause(note, "not healthy" + (row.health_reason().empty() ? "" : ": " + row.health_reason()));
  // A node remembers only as many failures as would leave it out.
  const auto kept = static_cast<uint32_t>(row.failures_us_size());
  const bool may_have_more =
      row.excluded_until_us() == 0 && kept >= job.run()->row().config().flap_failures();
  const std::string failures = (may_have_more ? "at least " : "") + count_text(kept, "failure");
  if (row.excluded_until_us() != 0)
    add_clause(note, "left out for " + span_text(row.excluded_until_us() - now_us) + " after " + failures);
  else if (row.failures_us_size() != 0)
    add_clause(note, failures);
  if (node.condition == v1::JobNode::SPARE)
    add_clause(note,
               row.blames() >= NodeRecord::kSuspectBlames ? last_resort_text(row.blames()) : row.decision());
  return note;
}

}  // namespace

std::string joined_topology(const google::protobuf::RepeatedPtrField<std::string>& labels) {
  std::string joined;
  for (const std::string& label : labels) joined += shortened(label, kLabelBytesMax) + kLabelEnd;
  return joined;
}

void split_topology(std::string_view joined, google::protobuf::RepeatedPtrField<std::string>& labels) {
  for (; !joined.empty(); joined.remove_prefix(joined.find(kLabelEnd) + 1))
    labels.Add(std::string(joined.substr(0, joined.find(kLabelEnd))));
}

const std::string& node_of(const v1::Worker& worker, const Run* run) {
  const v1::Round* round = run == nullptr ? nullptr : run->round();
  if (!worker.node().empty() || round == nullptr || round->attempt() != worker.attempt() ||
      worker.rank() >= round->world_size())
    return worker.node();
  const auto next = std::ranges::upper_bound(round->seats(), worker.rank(), {}, &v1::Seat::first_rank);
  return std::prev(next)->node().name();
}

NodeScan::NodeScan(const Job& job, Instant now)
    : job_(job.row().id()), figures_(measure_job(job, now)), attempt_(job.reported_attempt()) {
  if (figures_.is_counted) counted_workers_ = job.counts()->workers();
  // Growing these later would move all their rows in one slice.
  ranks_.reserve(figures_.steps.workers);
  if (const Run* run = job.run()) {
    nodes_.reserve(run->nodes().size());
    reports_.reserve(run->nodes().size());
  }
}

bool NodeScan::advance(const JobsView& view) {
  const Job* job = view.jobs.find(job_);
  if (job == nullptr) return true;
  if (figures_.steps.workers != 0 && !scan_workers(*job)) return false;
  const Run* run = job->run();
  return run == nullptr || scan_nodes(*job, *run);
}

bool NodeScan::scan_workers(const Job& job) {
  const auto& workers = this->workers(job);
  const Run* run = job.run();
  std::pair<const std::string, Reports>* node = nullptr;  // Neighbouring ranks mostly share one.
  for (auto it = workers.lower_bound(next_rank_); it != workers.end(); ++it) {
    if (!has_time()) {
      next_rank_ = it->first;
      return false;
    }
    spend(1);
    const v1::Worker& worker = *it->second;
    if (worker.attempt() != attempt_) continue;
    if (const std::string& name = node_of(worker, run); node == nullptr || node->first != name)
      node = &*reports_.try_emplace(name).first;
    Reports& reports = node->second;
    ranks_.push_back({worker.step(), worker.rank(), &reports});
    reports.lowest_step =
        reports.workers++ == 0 ? worker.step() : std::min(reports.lowest_step, worker.step());
    if (worker.step() > 0)
      reports.oldest_step_us = earliest_set({reports.oldest_step_us, worker.progressed_us()});
    if (worker.behind() && attempt_ == job.row().attempt() && !std::exchange(reports.has_straggler, true))
      reports.straggler_rank = worker.rank();
  }
  next_rank_ = JobLimits::kRanksMax;
  return true;
}

bool NodeScan::scan_nodes(const Job& job, const Run& run) {
  const Roster::Nodes& roster = run.nodes();
  const bool are_reports_current = run.round() != nullptr && run.round()->attempt() == attempt_;
  for (auto it = nodes_.empty() ? roster.begin() : roster.upper_bound(nodes_.back().name); it != roster.end();
       ++it) {
    if (!has_time()) return false;
    spend(kNodeWork);
    const v1::Member& row = it->second.row;
    Node& node = nodes_.emplace_back();
    node.name = it->first;
    node.topology = joined_topology(row.node().topology());
    if (const Reports* reports = reports_of(node.name); reports != nullptr && are_reports_current)
      node.reports = *reports;
    node.condition = condition_of(it->second, job, run.row(), node.reports, figures_);
    node.worst_first = worst_first_of(node, row, run.row(), figures_.steps.median);
    if (has_newest_seat(row, run.row())) node.group_rank = row.last_rank();
    node.failures = static_cast<uint32_t>(row.failures_us_size());
    by_topology_.emplace_hint(by_topology_.end(), node.topology, static_cast<uint32_t>(nodes_.size() - 1));
  }
  return true;
}

const NodeScan::Reports* NodeScan::reports_of(const std::string& node) const {
  const auto it = reports_.find(node);
  return it == reports_.end() ? nullptr : &it->second;
}

v1::JobNode NodeScan::describe(const Node& node, const Job& job) const {
  v1::JobNode shown;
  shown.set_name(node.name);
  shown.set_condition(node.condition);
  const int64_t now_us = is_final(job.row().state()) ? job.row().ended_us() : figures_.present.now_us;
  if (node.reports.workers != 0) {
    shown.set_reporting(node.reports.workers);
    shown.set_step(node.reports.lowest_step);
    if (!figures_.is_counted) shown.set_lag(lag_of(node.reports.lowest_step, figures_.steps.median));
    if (node.reports.oldest_step_us != 0)
      shown.set_step_age_us(std::max<int64_t>(now_us - node.reports.oldest_step_us, 0));
  }
  const Run* run = job.run();
  if (run == nullptr || !run->nodes().contains(node.name)) return shown;
  const v1::Member& row = run->nodes().at(node.name).row;
  shown.set_state(row.state());
  std::string note = note_on(node, row, job, now_us);
  if (row.has_facts()) {
    *shown.mutable_facts() = row.facts();
    add_clause(note, run->compare_facts().difference_of(row.facts()));
  }
  shown.set_note(shortened(note, kNodeNoteBytesMax));
  shown.set_address(shortened(row.node().address(), JobLimits::kIdBytesMax));
  split_topology(node.topology, *shown.mutable_topology());
  shown.set_failures(static_cast<uint32_t>(row.failures_us_size()));
  if (has_newest_seat(row, run->row()) && row.last_rank() < run->round()->nodes()) {
    const v1::Seat& seat = run->round()->seats(static_cast<int>(row.last_rank()));
    shown.set_group_rank(seat.group_rank());
    shown.set_first_rank(seat.first_rank());
    shown.set_workers(seat.node().local_world_size());
  }
  return shown;
}

}  // namespace rallypoint::rendezvous
