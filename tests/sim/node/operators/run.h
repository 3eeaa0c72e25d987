// One run of the mode `operators`. Machines run whole processes, from the command line to the log loop. An
// operator wipes, copies, restores and resizes while processes crash and the network splits. Then all faults
// end, the operator follows the product's advice, and one cluster of the wanted size must remain.
//
//   Operator, Repairs --> Machine (Lifecycle, on a Volume) --> Member (the loops) --> Links --> Network
//                                                                 |
//                                                                 v
//                                                              Checker
#pragma once

#include <cstdint>

#include "tests/sim/node/cluster.h"

namespace rallypoint::node_sim::operators {

RunResult run(uint64_t seed, bool tells_story);

}  // namespace rallypoint::node_sim::operators
