// JobStatus.Nodes, Map and Ranks. Each is one pass over the flat lists of a shared NodeScan.
#include <algorithm>
#include <array>

#include "rendezvous/job/job_node_scan.h"
#include "rendezvous/job/job_page.h"
#include "rendezvous/job/job_status.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

constexpr Duration kNodeScanAgeMax = Duration::seconds(5);
/// By v1::JobNode::Condition.
constexpr std::string_view kConditionLetters = "?edrswbaglhxf";
static_assert(kConditionLetters.size() == v1::JobNode::Condition_ARRAYSIZE);
constexpr size_t kMapCellsMax = 50'000;
constexpr size_t kMapNamesMax = 1000;
constexpr size_t kRankDataBytesMax = 256;

using ConditionCounts = std::array<uint32_t, v1::JobNode::Condition_ARRAYSIZE>;

/// Joins and reports do not outdate a shared scan, because a large job has thousands of them per second.
const NodeScan* scan_nodes_of(const Job& job, ScanContext& context) {
  const v1::Job& row = job.row();
  const uint64_t version =
      (static_cast<uint64_t>(row.created_wall_us()) + row.round()) * v1::JobState_ARRAYSIZE + row.state();
  return context.scan<NodeScan>("nodes " + row.id(), version, kNodeScanAgeMax, job, context.view().now);
}

void add_condition_counts(const ConditionCounts& counts,
                          google::protobuf::RepeatedPtrField<v1::ConditionCount>& out) {
  for (size_t condition = counts.size(); condition-- > 0;) {
    if (counts.at(condition) == 0) continue;
    v1::ConditionCount& count = *out.Add();
    count.set_condition(static_cast<v1::JobNode::Condition>(condition));
    count.set_nodes(counts.at(condition));
  }
}

/// The first `count` labels of a joined topology, or all that it has.
std::string_view first_labels(std::string_view topology, size_t count) {
  size_t end = 0;
  for (; count != 0 && end < topology.size(); --count) end = topology.find(kLabelEnd, end) + 1;
  return topology.substr(0, end);
}

/// Chooses how many labels name a group of the map, below the `given` ones of `prefix`.
size_t map_depth(const NodeScan& scan, const std::string& prefix, size_t given) {
  // groups[d] counts the neighbours whose topologies first differ in label d.
  std::vector<size_t> groups(given + 1);
  size_t nodes = 0;
  std::string_view before;
  for (auto it = scan.by_topology().lower_bound(prefix);
       it != scan.by_topology().end() && it->first.starts_with(prefix); ++it, ++nodes) {
    const std::string_view topology = it->first;
    groups.resize(std::max(groups.size(), static_cast<size_t>(std::ranges::count(topology, kLabelEnd))));
    if (nodes != 0 && topology != before)
      ++groups.at(static_cast<size_t>(
          std::count(topology.begin(), std::ranges::mismatch(topology, before).in1, kLabelEnd)));
    before = topology;
  }
  size_t depth = given;
  for (size_t count = 1; depth < groups.size(); ++depth) {
    const size_t deeper = count + groups[depth];
    const bool is_label_per_node = deeper == nodes && nodes > 1;
    if (is_label_per_node || (deeper > kPageRowsMax && count > 1)) break;
    count = deeper;
  }
  return depth;
}

struct MapGroup {
  std::string_view topology;
  std::vector<uint32_t> nodes;  ///< indexes of NodeScan::nodes()
};

std::vector<MapGroup> map_groups(const NodeScan& scan, const std::string& prefix, size_t depth) {
  std::vector<MapGroup> groups;
  for (auto it = scan.by_topology().lower_bound(prefix);
       it != scan.by_topology().end() && it->first.starts_with(prefix); ++it) {
    const std::string_view topology = first_labels(it->first, depth);
    if (groups.empty() || groups.back().topology != topology) groups.push_back({topology, {}});
    groups.back().nodes.push_back(it->second);
  }
  return groups;
}

v1::JobMapResponse::Group shown_group(MapGroup& group, const NodeScan& scan, bool with_names) {
  v1::JobMapResponse::Group shown;
  split_topology(group.topology, *shown.mutable_topology());
  shown.set_nodes(static_cast<uint32_t>(group.nodes.size()));
  if (!std::ranges::is_sorted(group.nodes)) std::ranges::sort(group.nodes);
  ConditionCounts counts{};
  std::string& cells = *shown.mutable_cells();
  for (const uint32_t index : group.nodes) {
    const NodeScan::Node& node = scan.nodes()[index];
    ++counts.at(static_cast<size_t>(node.condition));
    if (cells.size() < kMapCellsMax) cells.push_back(kConditionLetters[static_cast<size_t>(node.condition)]);
    if (with_names) shown.add_names(node.name);
  }
  add_condition_counts(counts, *shown.mutable_counts());
  return shown;
}

bool do_names_fit(const std::vector<MapGroup>& groups, const NodeScan& scan) {
  size_t names = 0;
  size_t bytes = 0;
  for (const MapGroup& group : groups) {
    names += group.nodes.size();
    if (names > kMapNamesMax) return false;
    for (const uint32_t index : group.nodes) bytes += json_bytes_bound(scan.nodes()[index].name);
  }
  return bytes <= PageRoom::kBytesMax * 2 / 3;
}

/// A node without a rank or a step comes last in both directions.
int64_t number_in_order(const NodeScan::Node& node, const v1::JobNodesRequest& request,
                        int64_t highest_step) {
  const int64_t last = request.reverse() ? INT64_MIN : INT64_MAX;
  switch (request.order()) {
    case v1::JobNodesRequest::RANK:
      return node.group_rank ? int64_t{*node.group_rank} : last;
    case v1::JobNodesRequest::STEP:
      // The steps rise from one page to the next, but their distances stay.
      return node.reports.workers != 0 ? -lag_of(node.reports.lowest_step, highest_step) : last;
    case v1::JobNodesRequest::FAILURES:
      return -int64_t{node.failures};
    default:
      return request.by_name() ? 0 : node.worst_first;
  }
}

v1::JobNodesResponse page_of(const v1::JobNodesRequest& request, std::optional<Position> after,
                             const NodeScan& scan, const Job& job, Instant /*now*/) {
  std::array<bool, v1::JobNode::Condition_ARRAYSIZE> is_wanted{};
  is_wanted.fill(request.conditions().empty());
  for (const int condition : request.conditions())
    if (v1::JobNode::Condition_IsValid(condition)) is_wanted.at(static_cast<size_t>(condition)) = true;
  const std::string prefix = joined_topology(request.topology());
  const std::string& search = request.search();

  PageSelection page(std::move(after), request.limit(), request.reverse());
  ConditionCounts counts{};
  uint32_t matches = 0;
  for (size_t i = 0; i < scan.nodes().size(); ++i) {
    const NodeScan::Node& node = scan.nodes()[i];
    if (!node.topology.starts_with(prefix)) continue;
    if (!contains_in_any_case(node.name, search) && !contains_in_any_case(node.topology, search)) continue;
    ++counts.at(static_cast<size_t>(node.condition));
    if (is_wanted.at(static_cast<size_t>(node.condition)) && matches++ >= request.skip())
      page.offer(number_in_order(node, request, scan.figures().steps.highest), node.name, i);
  }
  v1::JobNodesResponse response;
  response.set_matches(matches);
  add_condition_counts(counts, *response.mutable_counts());
  response.set_next_page(page.fill(*response.mutable_nodes(), [&](const PageSelection::Row& row) {
    return std::optional(scan.describe(scan.nodes()[row.index], job));
  }));
  return response;
}

v1::JobMapResponse page_of(const v1::JobMapRequest& request, std::optional<Position> after,
                           const NodeScan& scan, const Job& /*job*/, Instant /*now*/) {
  const std::string prefix = joined_topology(request.topology());
  std::vector<MapGroup> groups =
      map_groups(scan, prefix, map_depth(scan, prefix, static_cast<size_t>(request.topology_size())));
  const bool with_names = do_names_fit(groups, scan);
  v1::JobMapResponse response;
  PageSelection page(std::move(after), kPageRowsMax);
  for (size_t i = 0; i < groups.size(); ++i) {
    response.set_nodes(response.nodes() + static_cast<uint32_t>(groups[i].nodes.size()));
    page.offer(static_cast<int64_t>(i), {}, i);
  }
  response.set_next_page(page.fill(*response.mutable_groups(), [&](const PageSelection::Row& row) {
    return std::optional(shown_group(groups[row.index], scan, with_names));
  }));
  return response;
}

v1::JobRanksResponse page_of(const v1::JobRanksRequest& request, std::optional<Position> after,
                             const NodeScan& scan, const Job& job, Instant now) {
  const NodeScan::Reports* node = scan.reports_of(request.node());
  v1::JobRanksResponse response;
  PageSelection page(std::move(after), request.limit());
  for (const NodeScan::Rank& rank : scan.ranks()) {
    if (!request.node().empty() && rank.node != node) continue;
    response.set_matches(response.matches() + 1);
    // Five letters of fixed width sort like the rank, and are valid UTF-8 in a token.
    std::array<char, 5> name{};
    for (size_t i = 0; i < name.size(); ++i)
      name[i] = static_cast<char>('a' + (rank.rank >> (16 - 4 * i) & 15));
    page.offer(request.by_rank() ? 0 : -lag_of(rank.step, scan.figures().steps.highest),
               {name.data(), name.size()}, rank.rank);
  }
  const JobFigures figures = measure_job(job, now);
  const int64_t now_us = is_final(figures.state) ? job.row().ended_us() : figures.present.now_us;
  response.set_next_page(page.fill(*response.mutable_ranks(), [&](const PageSelection::Row& row) {
    const auto it = scan.workers(job).find(static_cast<uint32_t>(row.index));
    if (it == scan.workers(job).end()) return std::optional<v1::JobRanksResponse::Rank>();
    const v1::Worker& worker = *it->second;
    v1::JobRanksResponse::Rank shown;
    shown.set_rank(worker.rank());
    shown.set_node(shortened(node_of(worker, job.run()), JobLimits::kIdBytesMax));
    shown.set_step(worker.step());
    if (!scan.figures().is_counted) shown.set_lag(lag_of(worker.step(), figures.steps.median));
    shown.set_step_age_us(now_us - worker.progressed_us());
    shown.set_is_straggler(worker.behind() && worker.attempt() == job.row().attempt());
    shown.set_data(shortened(worker.data(), kRankDataBytesMax));
    return std::optional(std::move(shown));
  }));
  return response;
}

template <class Request>
SlicedAnswer answer_from_scan(const Request& request, const Job& job, ScanContext& context) {
  auto after = Position::of_token(request.page());
  if (!after.is_ok()) return after.status();
  const NodeScan* scan = scan_nodes_of(job, context);
  if (scan == nullptr) return needs_another_slice();
  const std::string key = std::string(request.GetTypeName()) + ' ' + request.SerializeAsString();
  const auto make = [&] { return page_of(request, std::move(*after), *scan, job, context.view().now); };
  const auto known = scan->answers.find(key);
  const std::string page = known != scan->answers.end() ? known->second : make().SerializeAsString();
  if (scan->answers.size() < NodeScan::kAnswersMax) scan->answers.try_emplace(key, page);
  // Protobuf merges concatenated messages.
  decltype(make()) rest;
  *rest.mutable_time() = context.answer_time();
  return std::optional(page + rest.SerializeAsString());
}

}  // namespace

SlicedAnswer answer_call(const v1::JobNodesRequest& request, const Job& job, ScanContext& context) {
  return answer_from_scan(request, job, context);
}

SlicedAnswer answer_call(const v1::JobMapRequest& request, const Job& job, ScanContext& context) {
  return answer_from_scan(request, job, context);
}

SlicedAnswer answer_call(const v1::JobRanksRequest& request, const Job& job, ScanContext& context) {
  return answer_from_scan(request, job, context);
}

}  // namespace rallypoint::rendezvous
