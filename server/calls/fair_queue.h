// FairQueue: waiting work with one line for each connection. The lines take turns, so a client gains nothing
// by sending much. A line that cannot go on is paused, and costs nothing until it is resumed.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <list>
#include <map>
#include <utility>

#include "server/protocol/memory_account.h"

namespace rallypoint::server {

template <class Item>
class FairQueue {
 public:
  using Position = typename std::list<Item>::iterator;

  Position push(Account account, Item item) {
    const auto [it, is_new] = lines_.try_emplace(account);
    if (is_new) it->second = ready_.emplace(ready_.end());
    return it->second->items.insert(it->second->items.end(), item);
  }
  void erase(Account account, Position position) {
    const auto line = lines_.at(account);
    line->items.erase(position);
    if (!line->items.empty()) return;
    (line->is_paused ? paused_ : ready_).erase(line);
    lines_.erase(account);
  }
  /// Returns the line whose turn it is. The caller may reorder it. Requires has_ready().
  std::list<Item>& next_line() {
    ready_.splice(ready_.end(), ready_, ready_.begin());
    return ready_.back().items;
  }
  /// Pauses the line that next_line() has just returned.
  void pause_line() {
    ready_.back().is_paused = true;
    paused_.splice(paused_.end(), ready_, std::prev(ready_.end()));
  }
  /// Requires that the connection has an item.
  void resume(Account account) {
    const auto line = lines_.at(account);
    if (std::exchange(line->is_paused, false)) ready_.splice(ready_.end(), paused_, line);
  }
  void resume_all() {
    for (Line& line : paused_) line.is_paused = false;
    ready_.splice(ready_.end(), paused_);
  }
  /// Gives the next turn to the line that was paused first. Requires has_paused().
  void resume_first() {
    paused_.front().is_paused = false;
    ready_.splice(ready_.begin(), paused_, paused_.begin());
  }

  [[nodiscard]] bool has_ready() const { return !ready_.empty(); }
  [[nodiscard]] bool has_paused() const { return !paused_.empty(); }
  [[nodiscard]] size_t size_of(Account account) const {
    const auto it = lines_.find(account);
    return it == lines_.end() ? 0 : it->second->items.size();
  }

 private:
  struct Line {
    std::list<Item> items;  ///< Never empty.
    bool is_paused = false;
  };
  std::list<Line> ready_, paused_;
  std::map<Account, typename std::list<Line>::iterator> lines_;
};

}  // namespace rallypoint::server
