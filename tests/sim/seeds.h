// Which seeds a simulation or a long model test runs.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

namespace rallypoint::sim {

struct SeedRange {
  uint64_t from = 0, count = 0;
};

/// "FROM:COUNT", of which RALLY_SIM_SCALE in the environment is the percentage that is run (at least one seed). Nothing, with a
/// message, if it is something else.
std::optional<SeedRange> parse_seeds(const std::string& text);

}  // namespace rallypoint::sim
