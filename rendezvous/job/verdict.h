// The verdict on workers that stand still: which rank the others wait for, or that the evidence names nobody.
// rendezvous/DIAGNOSIS.md lists the rules. A wrong name costs a healthy node its seat, so every doubt gives
// UNKNOWN.
//
// Pure. The rules are replicated under cluster versions 5 and 6; the wording of Verdict.text is not.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <vector>

#include "raft/base/cluster_version.h"
#include "rendezvous/diagnosis.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// By group rank. Each has passed validate() and check_ranks() (rendezvous/job/evidence.h).
using EvidenceBySeat = std::map<uint32_t, v1::NodeEvidence>;

/// The steps that the workers have reported, if all of them report.
struct StepEvidence {
  std::vector<uint32_t>
      behind;  ///< sorted: the ranks at the lowest step, if they stand still and others are ahead
  int64_t lowest = 0;
  int64_t median = 0;
};

struct Judgement {
  v1::Verdict verdict;
  /// How long a worker has waited or been stopped, or how long all have stood still. Nothing if neither
  /// holds.
  std::optional<int64_t> stalled_ms;
  int64_t longest_still_ms = 0;  ///< of any worker
  bool is_starting = false;      ///< No worker is known to have communicated in this round.
};

/// Nodes without evidence may be missing. `finished` has the seats whose workers have ended well. Takes
/// O(evidence + ranks + members of the groups in which ranks wait).
[[nodiscard]] Judgement judge_hang(const v1::Round& round, const EvidenceBySeat& evidence,
                                   const StepEvidence& steps = {}, const std::set<uint32_t>& finished = {},
                                   ClusterVersion version = kNewestClusterVersion);

/// True if the verdict names a node.
[[nodiscard]] inline bool names_node(const v1::Verdict& verdict) {
  return !verdict.node().empty();
}

}  // namespace rallypoint::rendezvous
