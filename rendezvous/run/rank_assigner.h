// Assigns the ranks of a round. If there are more nodes than seats, members of the last round come first, by their rank, and then
// the nodes that joined first. Suspects (run_replacement.cc) come after all others. Then, in this order:
//
// 1. The node that had rank 0 keeps it.
// 2. A node keeps its rank if the round has that rank.
// 3. A free rank goes to the node that is nearest, by topology labels, to the node with the rank before it.
//
// In the first round the ranks follow the labels, and then the names, for which agents may give another text to sort by.
//
// Pure function; each decision has a reason for people.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

struct Candidate {
  const v1::Node* node = nullptr;
  bool was_seated = false;  ///< in the last round
  uint32_t last_rank = 0;   ///< if it was
  uint64_t join_order = 0;
  uint32_t blames = 0;      ///< 0 unless it is a suspect
  bool is_culprit = false;  ///< a suspect that has ended the last round
  std::string_view sort_name;  ///< empty = its name
};

struct Seating {
  std::vector<v1::Seat> seats;           ///< by group rank
  std::vector<std::string> spares;       ///< in the order in which they would be taken
  std::vector<v1::Decision> decisions;   ///< one for each seat that moved or is new, and each spare
};

/// Why a suspect has no seat.
std::string last_resort_text(uint32_t blames);

/// At most `seats_max` of the candidates; `rank_zero` = who had rank 0, empty = nobody.
Seating assign_seats(std::vector<Candidate> candidates, size_t seats_max, const std::string& rank_zero);

}  // namespace rallypoint::rendezvous
