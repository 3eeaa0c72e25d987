// Says in words which nodes a job waits for or leaves out.
//
// Pure; nothing here is replicated.
#pragma once

#include <cstdint>
#include <string>

#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {

/// For a run that forms: "needs 2 more nodes; gives up in 4 min". Takes O(nodes).
[[nodiscard]] std::string why_it_forms(const Run& run, int64_t now_us);
/// For a run without agents.
[[nodiscard]] std::string why_it_is_empty(const v1::Run& run, int64_t now_us);
/// Appends a clause that names the drained nodes, if there are any. Takes O(nodes).
void add_drained_nodes(std::string& text, const Run& run);

}  // namespace rallypoint::rendezvous
