// What agents send about their workers (v1.NodeEvidence): its limits, and the stacks of all nodes together.
//
// Pure. The limits are replicated rules of cluster version 5.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/cluster_version.h"
#include "raft/base/status.h"
#include "rendezvous/job/verdict.h"

namespace rallypoint::rendezvous {

/// Longer locations, names and shapes are cut.
inline constexpr size_t kLocationBytesMax = 200;

/// Fails unless each worker has a rank of the seat, and no rank comes twice.
Status check_ranks(const v1::NodeEvidence& evidence, const v1::Seat& seat);

/// The room for the stacks of one node. It shrinks as the round grows.
[[nodiscard]] uint32_t stack_bytes_per_node(uint32_t nodes);
/// The evidence as it is kept, with long texts cut.
[[nodiscard]] v1::NodeEvidence trimmed_evidence(v1::NodeEvidence evidence, uint32_t stack_bytes_max);

/// Clears the fields that this cluster version does not have. True if there were any.
bool clear_newer_fields(v1::NodeEvidence& evidence, ClusterVersion version);

/// Sets the stacks of `diagnosis`, grouped by equal text. Its verdict must be set.
void group_stacks(const v1::Round& round, const EvidenceBySeat& evidence, v1::Diagnosis& diagnosis);

/// "0-2, 4, 6-7", of sorted ranks. A long list ends with "...".
[[nodiscard]] std::string rank_list_text(const std::vector<uint32_t>& ranks);

}  // namespace rallypoint::rendezvous
