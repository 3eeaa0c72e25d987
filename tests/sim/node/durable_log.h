// DurableLog: how far a member's log must reach after any crash, by the writes that it has reported as
// durable. Clients notice a lost entry only if a majority loses it. This notices the loss on a single member.
#pragma once

#include <algorithm>
#include <deque>

#include "raft/types.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

class DurableLog {
 public:
  void submitted(const raft::Write& write) {
    if (!write.entries.empty()) {
      may_cut_after(write.entries.front().index - 1);
      pending_.push_back({write.number, write.entries.back().index});
    }
    if (write.chunk && write.chunk->last) may_cut_after(write.chunk->meta.index);
  }
  void persisted(raft::WriteNumber number) {
    for (; !pending_.empty() && pending_.front().number <= number; pending_.pop_front())
      last_ = pending_.front().last;
  }
  /// A process starts with a log that ends at `last`. It relies on all of that log.
  void recovered(NodeId member, Index last) {
    NODE_REQUIRE(last_ <= last, sim::property::kRecovery, "node", member, "had", last_, "and finds", last);
    last_ = last;
    pending_.clear();
  }

 private:
  struct Pending {
    raft::WriteNumber number;
    Index last;
  };
  void may_cut_after(Index index) {
    last_ = std::min(last_, index);
    for (Pending& write : pending_) write.last = std::min(write.last, index);
  }

  Index last_;
  std::deque<Pending> pending_;
};

}  // namespace rallypoint::node_sim
