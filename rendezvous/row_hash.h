// The hashes of the rows of runs and jobs (storage/service/row_hash.h).
//
// From cluster version 2 on they are of data alone: texts for people (why a round broke, why a node has its seat) may be worded
// differently by members of different builds.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "raft/base/cluster_version.h"
#include "storage/service/row_hash.h"

namespace rallypoint::rendezvous {

using service::row_hash;
using service::RowHasher;

/// The row of a run, a member, a round, a job or an event, without the fields that hold texts for people. Other rows have none.
std::string without_texts(std::string_view key, std::string_view value);
/// What those fields count in a row of a job. It does not depend on their wording.
uint64_t counted_text_bytes(std::string_view key, std::string_view value);

inline uint64_t row_hash(std::string_view key, std::string_view value, ClusterVersion version) {
  return version >= since::kDigestsWithoutTexts ? row_hash(key, without_texts(key, value)) : row_hash(key, value);
}

}  // namespace rallypoint::rendezvous
