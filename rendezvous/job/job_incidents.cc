// JobStatus.BlamedNodes and Incidents, derived from the records of the rounds. The first pass over the jobs
// collects the incidents. If healthy nodes are wanted, a second one finds them. The last counts the rounds
// that all these nodes were in.
#include <algorithm>
#include <deque>
#include <map>
#include <utility>

#include "rendezvous/job/job_node_scan.h"
#include "rendezvous/job/job_page.h"
#include "rendezvous/job/job_status.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr Duration kIncidentsAgeMax = Duration::seconds(30);
constexpr int64_t kWindowMsMax = int64_t{3660} * 24 * 3600 * 1000;
constexpr size_t kIncidentCauseBytesMax = 400;
/// In the units of JobScan::spend().
constexpr size_t kIncidentWork = 16;
constexpr size_t kSearchedNodeWork = 6;
/// A search adds no healthy nodes beyond this number of nodes, and its verdict says so.
constexpr size_t kFoundNodesMax = 20'000;

/// The nodes that a scan lists although they have no incident.
struct HealthyNodes {
  std::string search;          ///< empty = none
  bool is_whole_name = false;  ///< otherwise a part of the name or of a label
};

class IncidentScan final : public JobScan {
 public:
  struct Node {
    std::string topology;  ///< joined
    std::string now_in;
    uint32_t blamed = 0;
    uint32_t lost = 0;
    uint32_t departures = 0;
    uint32_t jobs = 0;
    int64_t rounds = 0;
    int64_t cost_us = 0;
    bool cost_is_lower_bound = false;
    std::vector<size_t> incidents;  ///< indexes, by job
    size_t last = 0;                ///< the index of the newest one, if it has any
    std::string last_blaming_job;
  };
  struct Incident {
    const std::string* node = nullptr;  ///< a key of `nodes`
    std::string job;
    uint64_t round = 0;
    int64_t wall_us = 0;
    v1::RoundRecord::End end = v1::RoundRecord::NOT_ENDED;
    Lost cost;
  };

  IncidentScan(int64_t from_wall_us, HealthyNodes healthy)
      : from_wall_us_(from_wall_us), healthy_(std::move(healthy)) {}

  bool advance(const JobsView& view) override {
    if (pass_ == Pass::kIncidents) {
      if (!visit_jobs(view, &IncidentScan::collect_incidents)) return false;
      pass_ = healthy_.search.empty() ? Pass::kRounds : Pass::kHealthyNodes;
    }
    if (pass_ == Pass::kHealthyNodes) {
      if (!visit_jobs(view, &IncidentScan::find_nodes)) return false;
      pass_ = Pass::kRounds;
    }
    return nodes.empty() || visit_jobs(view, &IncidentScan::count_rounds);
  }
  [[nodiscard]] size_t rows() const override { return nodes.size() + incidents.size(); }

  std::map<std::string, Node, std::less<>> nodes;
  std::deque<Incident> incidents;
  bool has_left_out_nodes = false;  ///< see kFoundNodesMax

 private:
  enum class Pass : uint8_t { kIncidents, kHealthyNodes, kRounds };

  /// A visit that runs out of time sets next_node_, and is repeated in the next slice.
  bool visit_jobs(const JobsView& view, void (IncidentScan::*visit)(const Job&, const JobsView&)) {
    const JobBook::Jobs& all = view.jobs.all();
    for (auto it = all.lower_bound(next_); it != all.end(); ++it) {
      if (it->first != next_) next_node_.clear();
      if (!has_time()) {
        next_ = it->first;
        return false;
      }
      spend(view.filter ? 12 : 4);
      const Job& job = *it->second.job;
      const bool is_too_old = is_final(it->second.state) && job.state_since_wall_us() < from_wall_us_;
      if (is_too_old || !view.may_read(it->first)) continue;
      (this->*visit)(job, view);
      if (!next_node_.empty()) {
        next_ = it->first;
        return false;
      }
    }
    next_.clear();
    next_node_.clear();
    return true;
  }

  [[nodiscard]] bool is_in_window(const v1::RoundRecord& record) const {
    return record.ended_us() == 0 || record.ended_wall_us() >= from_wall_us_;
  }

  void collect_incidents(const Job& job, const JobsView& view) {
    const auto& rounds = job.rounds().all();
    spend(rounds.size());
    std::vector<Lost> costs;
    for (size_t i = 0; i < rounds.size(); ++i) {
      const v1::RoundRecord& record = rounds[i].record;
      if (record.culprit().empty() || !record.is_final() || !is_in_window(record)) continue;
      if (costs.empty())
        costs = job.rounds().costs({view.now.us, false, measure_job(job, view.now).present.only_crashes});
      add_incident(job, record, costs[i]);
    }
  }

  void add_incident(const Job& job, const v1::RoundRecord& record, const Lost& cost) {
    spend(kIncidentWork);
    auto& [name, node] = *nodes.try_emplace(record.culprit()).first;
    const std::string& id = job.row().id();
    incidents.push_back({&name, id, record.round(), record.ended_wall_us(), record.end(), cost});
    node.incidents.push_back(incidents.size() - 1);
    node.cost_us += cost.total_us();
    if (cost.gaps_only || cost.repeated_unknown) node.cost_is_lower_bound = true;
    if (record.end() == v1::RoundRecord::NODE_LEFT) {
      ++node.departures;
    } else {
      ++node.blamed;
      if (record.end() == v1::RoundRecord::NODE_LOST) ++node.lost;
      if (std::exchange(node.last_blaming_job, id) != id) ++node.jobs;
    }
    if (node.incidents.size() > 1 && incidents[node.last].wall_us > incidents.back().wall_us) return;
    node.last = incidents.size() - 1;
    if (const Run* run = job.run(); run != nullptr && run->nodes().contains(name))
      node.topology = joined_topology(run->nodes().at(name).row.node().topology());
  }

  void find_nodes(const Job& job, const JobsView& /*view*/) {
    const std::string from = std::exchange(next_node_, {});
    if (job.run() == nullptr) return;
    const Roster::Nodes& roster = job.run()->nodes();
    if (healthy_.is_whole_name) {
      spend(kSearchedNodeWork);
      if (const auto it = roster.find(healthy_.search); it != roster.end()) add_found_node(job, it->second);
      return;
    }
    const auto matches = [&](const std::string& text) { return contains_in_any_case(text, healthy_.search); };
    for (auto it = roster.lower_bound(from); it != roster.end(); ++it) {
      if (!has_time() && it->first != from) {
        next_node_ = it->first;
        return;
      }
      spend(kSearchedNodeWork);
      if (matches(it->first) || std::ranges::any_of(it->second.row.node().topology(), matches) ||
          nodes.contains(it->first))
        add_found_node(job, it->second);
    }
  }

  void add_found_node(const Job& job, const NodeRecord& record) {
    spend(kSearchedNodeWork);
    const v1::Node& found = record.row.node();
    if (nodes.size() >= kFoundNodesMax && !nodes.contains(found.name())) {
      has_left_out_nodes = true;
      return;
    }
    Node& node = nodes[found.name()];
    if (node.incidents.empty() && node.now_in.empty()) node.topology = joined_topology(found.topology());
    if (!is_final(job.row().state()) && record.is_present()) node.now_in = job.row().id();
  }

  void add_rounds(const std::string& name, int64_t rounds) {
    spend(2);
    if (const auto it = nodes.find(name); it != nodes.end()) it->second.rounds += rounds;
  }

  /// A node of the newest round was in all rounds, less those before it came, plus those before it went.
  void count_rounds(const Job& job, const JobsView& /*view*/) {
    int64_t before = 0;
    for (const auto& [record, changes] : job.rounds().all()) {
      spend(1);
      if (before != 0) {
        for (const std::string& name : changes.nodes_in()) add_rounds(name, -before);
        for (const std::string& name : changes.nodes_out()) add_rounds(name, before);
      }
      if (is_in_window(record)) ++before;
    }
    if (const v1::Round* round = job.rounds().seats(); round != nullptr && before != 0)
      for (const v1::Seat& seat : round->seats()) add_rounds(seat.node().name(), before);
    if (!healthy_.search.empty()) return;  // find_nodes() has noted them.
    if (const Run* run = is_final(job.row().state()) ? nullptr : job.run()) note_present_nodes(*run);
  }

  void note_present_nodes(const Run& run) {
    // The shorter list is walked, and the longer one is searched.
    spend(2 * std::min(nodes.size(), run.nodes().size()));
    if (nodes.size() < run.nodes().size()) {
      for (auto& [name, node] : nodes)
        if (const auto it = run.nodes().find(name); it != run.nodes().end() && it->second.is_present())
          node.now_in = run.row().id();
      return;
    }
    for (const auto& [name, record] : run.nodes())
      if (const auto it = nodes.find(name); it != nodes.end() && record.is_present())
        it->second.now_in = run.row().id();
  }

  const int64_t from_wall_us_;
  const HealthyNodes healthy_;
  Pass pass_ = Pass::kIncidents;
  std::string next_;       ///< the first id that this pass has not visited
  std::string next_node_;  ///< the first node of that job that it has not visited; empty = all
};

Status check_window(int64_t window_ms) {
  if (window_ms >= 0 && window_ms <= kWindowMsMax) return Status::ok();
  return Status::invalid_argument("window_ms: " + std::to_string(window_ms) + "; allowed are 0 to " +
                                  std::to_string(kWindowMsMax));
}

/// A busy cluster has new rounds all the time, so only its age outdates a shared scan.
const IncidentScan* scan_incidents(int64_t window_ms, HealthyNodes healthy, ScanContext& context) {
  const JobsView& view = context.view();
  const int64_t from_wall_us = window_ms == 0 ? INT64_MIN : view.wall_us - window_ms * 1000;
  if (healthy.search.size() > JobLimits::kIdBytesMax) healthy = {};  // No name is so long.
  const std::string key = "incidents " + std::to_string(window_ms) + (healthy.is_whole_name ? " = " : " ~ ") +
                          std::to_string(healthy.search.size()) + ' ' + healthy.search + view.rights;
  return context.scan<IncidentScan>(key, 0, kIncidentsAgeMax, from_wall_us, healthy);
}

v1::Incident shown_incident(const IncidentScan::Incident& incident, const JobsView& view) {
  v1::Incident shown;
  shown.set_node(*incident.node);
  shown.set_job(incident.job);
  shown.set_round(incident.round);
  shown.set_wall_us(incident.wall_us);
  shown.set_end(incident.end);
  *shown.mutable_cost() = incident.cost.message();
  const Job* job = view.jobs.find(incident.job);
  if (job == nullptr) return shown;
  const auto& rounds = job->rounds().all();
  const auto it = std::ranges::lower_bound(
      rounds, incident.round, {}, [](const JobRounds::Round& round) { return round.record.round(); });
  if (it == rounds.end() || it->record.round() != incident.round) return shown;
  shown.set_cause(shortened(it->record.cause(), kIncidentCauseBytesMax));
  shown.set_hung(it->record.hung());
  if (!it->record.has_verdict()) return shown;
  *shown.mutable_verdict() = it->record.verdict();
  shown.mutable_verdict()->clear_text();
  return shown;
}

v1::BlamedNode shown_blamed_node(const std::string& name, const IncidentScan& scan, const JobsView& view) {
  const IncidentScan::Node& node = scan.nodes.at(name);
  v1::BlamedNode shown;
  shown.set_name(name);
  split_topology(node.topology, *shown.mutable_topology());
  shown.set_now_in(node.now_in);
  shown.set_blamed(node.blamed);
  shown.set_lost(node.lost);
  shown.set_departures(node.departures);
  // A job may be forgotten between the two passes.
  shown.set_rounds(static_cast<uint32_t>(std::max(node.rounds, std::ssize(node.incidents))));
  shown.set_jobs(node.jobs);
  shown.set_cost_us(node.cost_us);
  shown.set_cost_is_lower_bound(node.cost_is_lower_bound);
  if (!node.incidents.empty()) *shown.mutable_last() = shown_incident(scan.incidents[node.last], view);
  return shown;
}

std::string within_text(int64_t window_ms) {
  return window_ms == 0 ? "." : " in " + span_text(window_ms * 1000) + ".";
}

/// Signs of a bad machine come first. A loss counts twice, and each job after the first counts once. A script
/// can fail any number of times in its own job, so the number of failures and their cost only break ties.
/// Release 0.2.0 ordered by those two alone.
int64_t blame_order(const IncidentScan::Node& node, Compat compat) {
  constexpr int kCountBits = 14, kCostBits = 34;
  const auto capped = [](int64_t value, int bits) {
    return std::clamp<int64_t>(value, 0, (int64_t{1} << bits) - 1);
  };
  const int64_t signs = capped(2 * int64_t{node.lost} + node.jobs - 1, kCountBits);
  const int64_t blame = compat <= Compat::k0_2 ? capped(node.blamed, 2 * kCountBits)
                                               : signs << kCountBits | capped(node.blamed, kCountBits);
  return -(blame << kCostBits | capped(node.cost_us / 1000 + (node.incidents.empty() ? 0 : 1), kCostBits));
}

int64_t number_in_order(const IncidentScan::Node& node, const IncidentScan& scan,
                        v1::BlamedNodesRequest::Order order, Compat compat) {
  switch (order) {
    case v1::BlamedNodesRequest::NAME:
      return 0;
    case v1::BlamedNodesRequest::BLAMED:
      return -int64_t{node.blamed};
    case v1::BlamedNodesRequest::LOST:
      return -int64_t{node.lost};
    case v1::BlamedNodesRequest::JOBS:
      return -int64_t{node.jobs};
    case v1::BlamedNodesRequest::COST:
      return -node.cost_us;
    case v1::BlamedNodesRequest::DEPARTURES:
      return -int64_t{node.departures};
    case v1::BlamedNodesRequest::NEWEST:
      return node.incidents.empty() ? 0 : -scan.incidents[node.last].wall_us;
    default:
      return blame_order(node, compat);
  }
}

/// What the incidents of a blamed node say about its machine, with a blank before it.
std::string evidence_text(const IncidentScan::Node& node) {
  if (node.lost != 0)
    return node.lost == 1 ? " It was lost once." : " It was lost " + count_text(node.lost, "time") + ".";
  return node.jobs == 1 ? " The cause may be that job's script." : "";
}

/// The verdict on the worst of the nodes that it is shown.
class BlameVerdict {
 public:
  explicit BlameVerdict(Compat compat) : compat_(compat) {}
  void consider(const std::string& name, const IncidentScan::Node& node) {
    if (node.blamed == 0 ||
        (worst_ != nullptr && blame_order(*worst_, compat_) <= blame_order(node, compat_)))
      return;
    name_ = name;
    worst_ = &node;
  }
  [[nodiscard]] std::string text(const std::string& nobody, int64_t window_ms) const {
    if (worst_ == nullptr) return nobody + within_text(window_ms);
    return name_ + " broke " + count_text(worst_->blamed, "round") + " of " +
           count_text(worst_->jobs, "job") + within_text(window_ms) +
           (compat_ <= Compat::k0_2 ? "" : evidence_text(*worst_));
  }

 private:
  const Compat compat_;
  std::string name_;
  const IncidentScan::Node* worst_ = nullptr;
};

}  // namespace

SlicedAnswer answer_call(const v1::BlamedNodesRequest& request, ScanContext& context) {
  RALLY_RETURN_IF_ERROR(check_window(request.window_ms()));
  if (request.with_healthy() && request.search().empty())
    return Status::invalid_argument("with_healthy needs a search: a part of a node's name or of a label");
  auto after = Position::of_token(request.page());
  if (!after.is_ok()) return after.status();
  const IncidentScan* scan =
      scan_incidents(request.window_ms(), {request.with_healthy() ? request.search() : ""}, context);
  if (scan == nullptr) return needs_another_slice();
  v1::BlamedNodesResponse response;
  PageSelection page(std::move(*after), request.limit(), request.reverse());
  BlameVerdict verdict(context.view().compat);
  for (const auto& [name, node] : scan->nodes) {
    if (!contains_in_any_case(name, request.search()) &&
        !contains_in_any_case(node.topology, request.search()))
      continue;
    response.set_matches(response.matches() + 1);
    page.offer(number_in_order(node, *scan, request.order(), context.view().compat), name);
    verdict.consider(name, node);
  }
  response.set_verdict(
      verdict.text(request.search().empty() ? "No node broke a round" : "No matching node broke a round",
                   request.window_ms()) +
      (scan->has_left_out_nodes ? " Too many healthy nodes match to list them all." : ""));
  response.set_next_page(page.fill(*response.mutable_nodes(), [&](const PageSelection::Row& row) {
    return std::optional(shown_blamed_node(row.position.name, *scan, context.view()));
  }));
  return sliced_answer(response, context);
}

SlicedAnswer answer_call(const v1::IncidentsRequest& request, ScanContext& context) {
  RALLY_RETURN_IF_ERROR(check_window(request.window_ms()));
  auto after = Position::of_token(request.page());
  if (!after.is_ok()) return after.status();
  const IncidentScan* scan = scan_incidents(request.window_ms(), {}, context);
  const bool finds_healthy = !request.node().empty() && context.view().compat > Compat::k0_2;
  if (scan != nullptr && finds_healthy && !scan->nodes.contains(request.node()))
    scan = scan_incidents(request.window_ms(), {request.node(), true}, context);
  if (scan == nullptr) return needs_another_slice();
  v1::IncidentsResponse response;
  PageSelection page(std::move(*after), request.limit());
  BlameVerdict verdict(context.view().compat);
  const auto add_node = [&](const std::string& name, const IncidentScan::Node& node) {
    verdict.consider(name, node);
    response.set_matches(response.matches() + static_cast<uint32_t>(node.incidents.size()));
    for (const size_t index : node.incidents) {
      const IncidentScan::Incident& incident = scan->incidents[index];
      // One entry may end rounds of several jobs, but only one per job that has a culprit.
      page.offer(-incident.wall_us, incident.job, index);
    }
  };
  if (request.node().empty()) {
    for (const auto& [name, node] : scan->nodes) add_node(name, node);
  } else if (const auto it = scan->nodes.find(request.node()); it != scan->nodes.end()) {
    add_node(it->first, it->second);
    *response.mutable_node() = shown_blamed_node(it->first, *scan, context.view());
  }
  response.set_verdict(verdict.text(
      request.node().empty() ? "No node broke a round"
                             : shortened(request.node(), JobLimits::kIdBytesMax) + " broke no round",
      request.window_ms()));
  response.set_next_page(page.fill(*response.mutable_incidents(), [&](const PageSelection::Row& row) {
    return std::optional(shown_incident(scan->incidents[row.index], context.view()));
  }));
  return sliced_answer(response, context);
}

}  // namespace rallypoint::rendezvous
