// Cluster: one simulated run from one seed: whole members, their clients, the nemesis, then healing, and the demand that
// everything that was promised is there.
#pragma once

#include <cstdint>
#include <memory>
#include <string>

#include "tests/sim/node/counters.h"
#include "tests/sim/node/profile.h"

namespace rallypoint::node_sim {

struct RunOptions {
  Mode mode = Mode::kMixed;
  bool story = false;  ///< tell what happens
};

struct RunResult {
  bool passed = false;
  std::string property;  ///< that was broken
  std::string message;
  uint64_t steps = 0;
  uint64_t hash = 0;
  int64_t simulated_us = 0;
  Counters counters;
};

/// Throws nothing; two runs of one seed are equal step by step.
RunResult run_seed(uint64_t seed, const RunOptions& options);

}  // namespace rallypoint::node_sim
