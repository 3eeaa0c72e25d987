// NodeScan: the condition of each node of one job, and the step of each of its workers, in flat lists. The
// pages of nodes and ranks and the map of all callers are made from one such scan.
//
// Pure; see rendezvous/job/job_scans.h.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "raft/base/keyed_hash.h"
#include "rendezvous/job/job_figures.h"
#include "rendezvous/job/job_scans.h"

namespace rallypoint::rendezvous {

/// Ends each label in a joined topology. It does not occur in UTF-8.
inline constexpr char kLabelEnd = '\xFF';

/// Long labels are cut.
[[nodiscard]] std::string joined_topology(const google::protobuf::RepeatedPtrField<std::string>& labels);
void split_topology(std::string_view joined, google::protobuf::RepeatedPtrField<std::string>& labels);

class NodeScan final : public JobScan {
 public:
  /// What the workers of one node have reported.
  struct Reports {
    uint32_t workers = 0;
    int64_t lowest_step = 0;
    int64_t oldest_step_us = 0;  ///< 0 = they do not count steps
    bool has_straggler = false;
    uint32_t straggler_rank = 0;
  };
  struct Node {
    std::string name;
    std::string topology;  ///< joined
    v1::JobNode::Condition condition = v1::JobNode::CONDITION_UNSPECIFIED;
    int64_t worst_first = 0;             ///< its number in that order
    std::optional<uint32_t> group_rank;  ///< in the newest round
    uint32_t failures = 0;
    Reports reports;
  };
  struct Rank {
    int64_t step = 0;
    uint32_t rank = 0;
    const Reports* node = nullptr;  ///< tells the ranks of one node from the others
  };

  NodeScan(const Job& job, Instant now);
  bool advance(const JobsView& view) override;
  [[nodiscard]] size_t rows() const override {
    return nodes_.size() + ranks_.size() / 8 + answers.size() * kRowsPerAnswer;
  }

  /// As they were when the scan began.
  [[nodiscard]] const JobFigures& figures() const { return figures_; }
  /// By name.
  [[nodiscard]] const std::vector<Node>& nodes() const { return nodes_; }
  /// The indexes of nodes(), by their joined topology.
  [[nodiscard]] const std::multimap<std::string, uint32_t>& by_topology() const { return by_topology_; }
  /// By rank.
  [[nodiscard]] const std::vector<Rank>& ranks() const { return ranks_; }
  /// The workers that ranks() is about: those that have reported, or those whose steps were counted.
  [[nodiscard]] const JobCounts::Workers& workers(const Job& job) const {
    return figures_.is_counted ? counted_workers_ : job.workers_by_rank();
  }
  /// Null if no worker of the node has reported.
  [[nodiscard]] const Reports* reports_of(const std::string& node) const;
  /// The row of a page. It takes what the scan does not keep from the present state.
  [[nodiscard]] v1::JobNode describe(const Node& node, const Job& job) const;

  /// The first answers that were made from this scan, by request and without their time. Consoles that poll
  /// the same page send the same request.
  static constexpr size_t kAnswersMax = 32;
  mutable std::map<std::string, std::string> answers;

 private:
  /// An answer takes at most as much memory as this many nodes.
  static constexpr size_t kRowsPerAnswer = 400;

  bool scan_workers(const Job& job);
  bool scan_nodes(const Job& job, const Run& run);

  const std::string job_;
  const JobFigures figures_;
  const uint64_t attempt_;
  JobCounts::Workers counted_workers_;
  std::vector<Node> nodes_;
  std::multimap<std::string, uint32_t> by_topology_;
  std::vector<Rank> ranks_;
  std::unordered_map<std::string, Reports, KeyedHash> reports_;
  uint32_t next_rank_ = 0;
};

/// The name that the worker has reported, or else that of the node with its rank in the newest round.
[[nodiscard]] const std::string& node_of(const v1::Worker& worker, const Run* run);

}  // namespace rallypoint::rendezvous
