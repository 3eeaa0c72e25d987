// Drains: the nodes that get no seat in any run. Rows: "rd" node, v1.Drain; since cluster version 6.
//
// Pure; owned by RunBook, which tells the runs of each change.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <unordered_set>

#include "raft/base/keyed_hash.h"
#include "rendezvous/drain.pb.h"
#include "rendezvous/part.h"

namespace rallypoint::rendezvous {

/// The names by which a drain reaches the node's agent. Some may be empty or equal.
std::array<std::string_view, 3> drain_names_of(const v1::Member& node, ClusterVersion version);

/// The names in a request about drains.
using DrainNames = std::unordered_set<std::string_view, KeyedHash>;

class Drains {
 public:
  static constexpr std::string_view kTable = "rd";
  static constexpr size_t kDrainsMax = 100'000;

  [[nodiscard]] bool covers(const v1::Member& node, ClusterVersion version) const;
  /// Changes all of the nodes or none. Writes their rows, and keeps the digest.
  Result<v1::SetDrainResponse> set(const v1::SetDrainRequest& request, const Moment& moment,
                                   storage::WriteBatch& rows, uint64_t& digest);
  [[nodiscard]] v1::ListDrainsResponse list(const v1::ListDrainsRequest& request) const;
  void load(const v1::Drain& row) { drains_[row.node()] = row; }
  void erase_all(storage::WriteBatch& rows, uint64_t& digest);

 private:
  bool erase(const std::string& node, storage::WriteBatch& rows, uint64_t& digest);

  std::map<std::string, v1::Drain, std::less<>> drains_;
};

}  // namespace rallypoint::rendezvous
