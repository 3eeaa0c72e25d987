// Roster: the nodes that a run knows, also those that have no agent at present. Every change of a node goes
// through edit(), which keeps three things up to date: the counts by state, the order of the deadlines, and
// the list of rows to write. So Run can decide most events without visiting all nodes.
//
// The protos call a node of a run v1::Member. Pure; owned by Run.
#pragma once

#include <cstdint>
#include <functional>
#include <initializer_list>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/part.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// Rows store 0 for a time that is not set. Returns the earliest of the other times, or 0.
int64_t earliest_set(std::initializer_list<int64_t> times_us);

/// Restarts the join timeout. Despite its name, joined_us also changes when a round breaks or parking ends.
inline void set_waiting_since(v1::Member& row, int64_t time_us) {
  row.set_joined_us(time_us);
}

inline void clear_promise(v1::Member& row) {
  row.clear_promise_until_us();
  row.clear_promise_reason();
}

inline void clear_hold(v1::Member& row) {
  row.clear_hold_until_us();
  row.clear_hold_reason();
}

inline void clear_challenge(v1::Member& row) {
  row.clear_challenger();
  row.clear_challenger_facts();
  row.clear_challenger_traits();
  row.clear_challenge_until_us();
  row.clear_challenger_agrees_on_saves();
}

/// The fields of run_saves.cc, which end with the node's agent.
inline void clear_agent_state(v1::Member& row) {
  row.clear_drained();
  row.clear_is_leaving();
  row.clear_agrees_on_saves();
  row.clear_offered_save();
  row.clear_confirmed_save();
}

/// The fields of run_replacement.cc.
inline bool has_blame(const v1::Member& row) {
  return row.blames() != 0 || !row.predecessor().empty() || row.replaced_in_round() != 0;
}

inline void clear_blame(v1::Member& row) {
  row.clear_blames();
  row.clear_predecessor();
  row.clear_replaced_in_round();
}

struct NodeRecord {
  static constexpr uint32_t kSuspectBlames = 2;

  v1::Member row;
  int64_t deadline = 0;   ///< the earliest deadline in the row; 0 = none
  uint64_t row_hash = 0;  ///< of the row as it was last written; 0 = never
  bool changed = false;   ///< since the row was last written

  /// True if the node has an agent in the run.
  [[nodiscard]] bool is_present() const { return row.state() != v1::MEMBER_STATE_UNSPECIFIED; }
  /// True if the node gets no seat because it is unhealthy, in a cool-down, or drained.
  [[nodiscard]] bool is_parked() const {
    return row.unhealthy() || row.excluded_until_us() != 0 || row.drained();
  }
  /// True if the node gets a seat only when no other node can take it.
  [[nodiscard]] bool is_suspect() const { return row.blames() >= kSuspectBlames; }
  [[nodiscard]] bool wants_seat() const { return row.state() == v1::WAITING || row.state() == v1::SPARE; }
};

class Roster {
 public:
  using Nodes = std::map<std::string, NodeRecord, std::less<>>;
  struct Counts {
    // Each present node counts in one of these.
    uint32_t ready = 0;   ///< WAITING and not parked
    uint32_t spares = 0;  ///< SPARE and not parked
    uint32_t parked = 0;  ///< WAITING or SPARE, and parked
    uint32_t seated = 0;  ///< while the run is forming: was in the last round and has not rejoined
    uint32_t done = 0;
    // It may also count in these.
    uint32_t promised = 0;           ///< seated, and has announced a pause (Promise)
    uint32_t drained = 0;            ///< seated, and drained
    uint32_t without_saves = 0;      ///< seated, and its agent cannot agree on a save
    uint32_t requesting_config = 0;  ///< its new agent asked for another config than the run's
    uint32_t survivors = 0;          ///< ready, and its agent was in the broken round
    uint32_t unannounced = 0;        ///< ready, but too new to stop the running round for it
    // These include absent nodes.
    uint32_t holding = 0;   ///< holds the next round back (Hold)
    uint32_t awaited = 0;   ///< the interrupted round waits for its agent
    uint32_t applying = 0;  ///< asks to open the closed run again (Reopen)
    uint64_t bytes = 0;     ///< see rendezvous/counted_bytes.h

    bool operator==(const Counts&) const = default;
  };

  /// `run` must outlive the roster. Join timeouts depend on its state and config.
  explicit Roster(const v1::Run& run) : run_(run) {}

  [[nodiscard]] const Nodes& nodes() const { return nodes_; }
  [[nodiscard]] const Counts& counts() const { return counts_; }
  /// The nodes that could get a seat now.
  [[nodiscard]] uint32_t candidates() const { return counts_.ready + counts_.spares; }
  /// The nodes that have an agent.
  [[nodiscard]] uint32_t nodes_present() const {
    return candidates() + counts_.parked + counts_.seated + counts_.done;
  }
  [[nodiscard]] size_t size() const { return nodes_.size(); }
  auto begin() { return nodes_.begin(); }
  auto end() { return nodes_.end(); }
  [[nodiscard]] auto begin() const { return nodes_.begin(); }
  [[nodiscard]] auto end() const { return nodes_.end(); }
  /// Null if the node is unknown.
  NodeRecord* find(std::string_view name);
  [[nodiscard]] const NodeRecord* find(std::string_view name) const;

  /// Adds an absent node. Its row is written after the first edit().
  NodeRecord& add(const std::string& name);
  /// Calls `change` with the node's row.
  template <class Change>
  void edit(NodeRecord& record, Change&& change) {
    tally(record, -1, counts_);
    change(record.row);
    tally(record, 1, counts_);
    schedule(record);
    if (!std::exchange(record.changed, true)) changed_.push_back(&record);
  }
  /// Only absent nodes may be erased.
  void erase_if(const std::function<bool(const NodeRecord&)>& predicate);

  /// In cluster time; 0 = none.
  [[nodiscard]] int64_t next_deadline() const { return deadlines_.empty() ? 0 : deadlines_.begin()->first; }
  /// The node with the earliest deadline, or null if that has not passed.
  NodeRecord* first_due(int64_t now_us);
  /// When the node's wait for a round times out; 0 = it has no timeout now.
  [[nodiscard]] int64_t join_deadline(const NodeRecord& record) const;
  /// Computes all deadlines again, after the state or the config of the run has changed.
  void reschedule();

  static std::string row_key(std::string_view run, std::string_view name);
  void load(v1::Member row, ClusterVersion version);
  /// These two add the changes since their last call to the batch and the digest.
  void collect_erased(storage::WriteBatch& batch, uint64_t& digest);
  void collect_changed(storage::WriteBatch& batch, uint64_t& digest, ClusterVersion version);

  /// Aborts if the counts or the deadlines do not match the rows. O(n).
  void check_invariants() const;

 private:
  static void tally(const NodeRecord& record, int sign, Counts& counts);
  [[nodiscard]] int64_t deadline_of(const NodeRecord& record) const;
  void schedule(NodeRecord& record);

  const v1::Run& run_;
  Nodes nodes_;
  Counts counts_;
  std::set<std::pair<int64_t, std::string_view>> deadlines_;  ///< the views point to keys of nodes_
  std::vector<NodeRecord*> changed_;
  std::vector<std::pair<std::string, uint64_t>> erased_;  ///< row key and hash
};

}  // namespace rallypoint::rendezvous
