// FairQueue: waiting work with one line for each connection. The lines take turns, so a client gains nothing
// by sending much. The lines of a user have one share together, so it gains nothing by more connections
// either. A line that cannot go on is paused, and costs nothing until it is resumed.
//
// This is self-clocked fair queueing: each line has the virtual time of its next turn, and the earliest goes.
//
// Owned by the node loop, single-threaded.
#pragma once

#include <list>
#include <map>
#include <utility>

#include "server/common/protocol/api.h"

namespace rallypoint::server {

/// Names a line.
struct Sender {
  Sender(Account connection = {}) : account(connection) {}              // NOLINT: implicit by design
  Sender(const Call& call) : user(call.user), account(call.account) {}  // NOLINT: implicit by design
  friend auto operator<=>(const Sender&, const Sender&) = default;

  uint64_t user = 0;  ///< Without a user, each line has a share of its own.
  Account account;
  uint64_t stream = 0;  ///< It tells several lines of one account apart.
};

template <class Item>
class FairQueue {
 public:
  using Position = typename std::list<Item>::iterator;

  /// The first turn of a new line comes later the more its item costs.
  Position push(const Sender& sender, Item item, uint64_t cost = 1) {
    const auto [it, is_new] = lines_.try_emplace(sender);
    Line& line = it->second;
    if (is_new) {
      line.user = sender.user;
      if (line.user != 0) ++lines_of_user_[line.user];
      line.turn = ready_.emplace(time_after(line, cost), &line);
    }
    return line.items.insert(line.items.end(), item);
  }
  void erase(const Sender& sender, Position position) {
    const auto it = lines_.find(sender);
    Line& line = it->second;
    line.items.erase(position);
    if (!line.items.empty()) return;
    (line.is_paused ? paused_ : ready_).erase(line.turn);
    if (line.user != 0 && --lines_of_user_[line.user] == 0) lines_of_user_.erase(line.user);
    lines_.erase(it);
  }
  /// Returns the line whose turn it is. The caller may reorder it. Requires has_ready().
  std::list<Item>& next_line() {
    now_ = ready_.begin()->first;
    current_ = ready_.begin()->second;
    charge_line(1);
    return current_->items;
  }
  /// Sets the cost of the turn that next_line() has just given. Otherwise it is 1.
  void charge_line(uint64_t cost) { move(*current_, ready_, time_after(*current_, cost)); }
  /// Pauses the line that next_line() has just returned.
  void pause_line() { move(*current_, paused_, 0); }
  /// Requires that the line has an item.
  void resume(const Sender& sender) {
    if (Line& line = lines_.at(sender); line.is_paused) move(line, ready_, time_after(line, 1));
  }
  void resume_all() {
    while (has_paused()) move(*paused_.begin()->second, ready_, time_after(*paused_.begin()->second, 1));
  }
  /// Gives the next turn to the line that was paused first. Requires has_paused().
  void resume_first() {
    Line& line = *paused_.begin()->second;
    paused_.erase(line.turn);
    line.turn = ready_.emplace_hint(ready_.begin(), now_, &line);
    line.is_paused = false;
  }

  [[nodiscard]] bool has_ready() const { return !ready_.empty(); }
  [[nodiscard]] bool has_paused() const { return !paused_.empty(); }
  [[nodiscard]] size_t size_of(const Sender& sender) const {
    const auto it = lines_.find(sender);
    return it == lines_.end() ? 0 : it->second.items.size();
  }
  /// Requires that the line has an item.
  [[nodiscard]] const std::list<Item>& line_of(const Sender& sender) const { return lines_.at(sender).items; }
  /// True if this line or another one of its user has an item.
  [[nodiscard]] bool uses_share(const Sender& sender) const {
    return sender.user != 0 ? lines_of_user_.contains(sender.user) : lines_.contains(sender);
  }
  /// The longest ready line of the share with the most items. Requires has_ready(), and visits all lines.
  [[nodiscard]] const std::list<Item>& busiest_line() const {
    std::map<uint64_t, size_t> items_of_user;
    for (const auto& [time, line] : ready_) items_of_user[line->user] += line->items.size();
    const auto load_of = [&](const Line* line) {
      return std::pair(line->user != 0 ? items_of_user[line->user] : line->items.size(), line->items.size());
    };
    const Line* busiest = ready_.begin()->second;
    for (const auto& [time, line] : ready_)
      if (load_of(line) > load_of(busiest)) busiest = line;
    return busiest->items;
  }

 private:
  struct Line;
  /// Equal times stay in order of insertion.
  using Turns = std::multimap<uint64_t, Line*>;
  struct Line {
    std::list<Item> items;  ///< Never empty.
    uint64_t user = 0;
    typename Turns::iterator turn;
    bool is_paused = false;
  };

  [[nodiscard]] uint64_t time_after(const Line& line, uint64_t cost) const {
    return now_ + cost * (line.user != 0 ? lines_of_user_.at(line.user) : 1);
  }
  void move(Line& line, Turns& to, uint64_t time) {
    auto node = (line.is_paused ? paused_ : ready_).extract(line.turn);
    node.key() = time;
    line.turn = to.insert(std::move(node));
    line.is_paused = &to == &paused_;
  }

  std::map<Sender, Line> lines_;
  std::map<uint64_t, uint64_t> lines_of_user_;
  Turns ready_, paused_;
  uint64_t now_ = 0;
  Line* current_ = nullptr;
};

}  // namespace rallypoint::server
