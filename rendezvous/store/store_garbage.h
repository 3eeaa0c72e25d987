// StoreGarbage: keys and queues whose rows are gone, until their memory is freed. Freeing a million of them
// at once would block the thread for a large part of a second.
//
// It is no part of the replicated state. Each write frees more than it adds (WorkerStore::apply), which
// bounds it. Pure; owned by the worker store.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "rendezvous/store/key_group.h"

namespace rallypoint::rendezvous {

struct StoreQueue {
  std::deque<std::string> items;
  uint64_t first = 1;          ///< place of the oldest
  uint64_t leftovers_end = 0;  ///< the items before this place are leftovers; 0 = none is
  bool is_kept = false;
  StoreSize size;       ///< of the items, each with the queue's name
  uint64_t digest = 0;  ///< of their rows
};
using StoreQueues = std::map<std::string, StoreQueue, std::less<>>;

class StoreGarbage {
 public:
  /// These two free at once what is small.
  void add(std::shared_ptr<KeyGroup> group) {
    if (group->size().is_bulk()) groups_.push_back(std::move(group));
  }
  void add(StoreQueues queues, const StoreSize& size) {
    if (size.is_bulk()) queues_.push_back(std::move(queues));
  }
  void take_from(StoreGarbage& other) {
    groups_.splice(groups_.end(), other.groups_);
    queues_.splice(queues_.end(), other.queues_);
  }

  /// Goes on while `work` is positive, and subtracts what it does. It spares groups that are being listed.
  void free(int64_t& work) {
    for (auto it = groups_.begin(); it != groups_.end() && work > 0;) {
      KeyGroup& group = **it;
      for (; work > 0 && !group.is_empty() && !group.is_listed(); group.take(group.begin()))
        work -= KeyGroup::size_of(group.begin()).work();
      it = group.is_empty() ? groups_.erase(it) : std::next(it);
    }
    while (!queues_.empty() && work > 0) {
      StoreQueues& queues = queues_.front();
      std::deque<std::string>& items = queues.begin()->second.items;
      work -= StoreSize{1, items.back().size()}.work();
      items.pop_back();
      if (items.empty()) queues.erase(queues.begin());
      if (queues.empty()) queues_.pop_front();
    }
  }

 private:
  std::list<std::shared_ptr<KeyGroup>> groups_;
  std::list<StoreQueues> queues_;  ///< No map and no queue is empty.
};

}  // namespace rallypoint::rendezvous
