// The hunt for planted bugs, for both simulations: one bug at a time is switched on, and seeds run until a property breaks.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

namespace rallypoint::sim {

/// What a build has to hunt.
struct PlantedBugs {
  struct Bug {
    std::string name, description;
  };
  bool compiled_in = false;
  std::vector<Bug> all;
  std::function<void(const std::string& name)> activate;  ///< one of them; "" = none
  /// Its lines have a bug's name and a seed that has caught it, which is tried before the search. The path begins at the top folder.
  std::string seeds_file;
};

/// Switches the bug of that name on for this process; false (with a message) if there is none.
bool plant(const PlantedBugs& bugs, const std::string& name);

/// "all" or names with commas. Prints bug, property and seed as a table; 1 if one was not found in `seeds_max` seeds, 2 for
/// bad names or a build without bugs. `broken_by`: the property that a seed breaks, if it breaks one.
/// With the variable RALLY_RECORD_SEEDS, it writes the seeds that it has found to the seeds file.
int find_planted_bugs(const PlantedBugs& bugs, const std::string& names, uint64_t seeds_max, unsigned jobs,
                      const std::function<std::optional<std::string>(uint64_t seed)>& broken_by);

}  // namespace rallypoint::sim
