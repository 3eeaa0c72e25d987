// History: the one history of the keyspace, as the first member to apply a revision has it; every other member's must be
// the same. What clients are told is checked against it: reads, writes, transactions and watches alike. Revisions give the
// order, so that linearizability needs no search: an acknowledged operation stands at its revision, and none may stand
// before one that ended before it began.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <vector>

#include "server/state/state_machine.h"
#include "storage/etcd_api/kv.pb.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

struct Change {
  std::string key;
  mvccpb::KeyValue kv;  ///< of a delete: key and mod_revision
  std::string encoded;  ///< kv, as the member has it
  bool is_delete = false;
};

class History {
 public:
  explicit History(World& world);
  History(const History&) = delete;  // It points into itself.
  History& operator=(const History&) = delete;

  // ---- from the members ----
  void started(size_t node);
  /// After a turn in which the node applied something. `digest` is its running digest.
  void applied(size_t node, const server::StateMachine& machine, uint64_t digest);

  // ---- for the clients ----
  [[nodiscard]] int64_t last() const { return last_; }
  /// The most that any member was ever compacted to.
  [[nodiscard]] int64_t compacted() const { return compacted_; }
  /// Empty for a revision that a jump has skipped or reached.
  [[nodiscard]] const std::vector<Change>& at(int64_t revision) const {
    return by_revision_[gaps_.next_written(revision) != revision ? 0 : static_cast<size_t>(gaps_.without_jumps(revision))];
  }
  /// The pair of a key as of a revision; null = none.
  [[nodiscard]] const mvccpb::KeyValue* find(const std::string& key, int64_t revision) const;
  /// Of all keys in [key, end) (end empty: the one key), in order.
  [[nodiscard]] std::vector<const mvccpb::KeyValue*> range(const std::string& key, const std::string& end, int64_t revision) const;

  /// A revision that the keyspace had reached at this log index.
  [[nodiscard]] int64_t revision_at(Index index) const { return std::prev(revisions_.upper_bound(index))->second; }
  /// What every operation that begins now must at least see.
  [[nodiscard]] int64_t floor() const { return floor_; }
  /// A client has learned of this revision.
  void learned(int64_t revision);
  void check_at_least(int64_t revision, int64_t floor, const char* what) const;
  void check_range(const etcdserverpb::RangeRequest& request, const etcdserverpb::RangeResponse& response) const;
  /// A state that was loaded from a saved snapshot must have the keys and the digest that the members had.
  void check_copy(const server::StateMachine& machine) const;
  /// A write that the client was told is not done.
  void refused(const std::string& value) { refused_.insert(value); check_refused(value); }
  /// It was told that this stands in that revision.
  void check_put(const std::string& key, const std::string& value, int64_t revision) const;

 private:
  /// What a key holds from a revision on.
  struct Version {
    int64_t revision;
    const mvccpb::KeyValue* kv;  ///< in by_revision_; null = deleted
  };
  using Versions = std::vector<Version>;

  static const mvccpb::KeyValue* find_in(const Versions& versions, int64_t revision);
  void check_equal(const Change& ours, const Change& theirs, size_t node) const;
  void check_refused(const std::string& value) const;
  void append(int64_t revision, std::vector<Change> changes);

  World& world_;
  std::vector<std::vector<Change>> by_revision_;  ///< without the gaps
  mvcc::RevisionGaps gaps_;
  int64_t last_ = 1;
  std::map<std::string, Versions> versions_;
  std::unordered_map<std::string, int64_t> values_;  ///< values are unique: where each one was written
  std::unordered_set<std::string> refused_;
  std::vector<int64_t> seen_;                                          ///< by node
  std::unordered_map<uint64_t, std::pair<uint64_t, size_t>> digests_;  ///< by applied index: whose was first
  std::map<Index, int64_t> revisions_ = {{Index(), 1}};                ///< the first index at which each was seen
  int64_t compacted_ = 0;
  int64_t floor_ = 1;
};

}  // namespace rallypoint::node_sim
