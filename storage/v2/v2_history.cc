#include "storage/v2/v2_history.h"

#include <algorithm>
#include <string>
#include <utility>

#include "raft/base/check.h"

namespace rallypoint::v2 {
namespace {

/// Whether `path` lies strictly below the directory `above`.
bool is_below(std::string_view path, std::string_view above) {
  if (above == "/") return path.size() > 1;
  return path.size() > above.size() && path.starts_with(above) && path[above.size()] == '/';
}

int64_t bytes_in_event(const Event& event) {
  const auto bytes_of = [](const NodeView& node) { return node.key.size() + (node.value ? node.value->size() : 0); };
  return static_cast<int64_t>(bytes_of(event.node) + (event.prev_node ? bytes_of(*event.prev_node) : 0));
}

}  // namespace

bool event_concerns(const Event& event, std::string_view watched, bool recursive) {
  const std::string_view key = event.node.key;
  if (key == watched) return true;
  if (is_below(key, watched)) {
    if (!recursive) return false;
    const std::string_view rest = watched == "/" ? key : key.substr(watched.size());
    return rest.find("/_") == std::string_view::npos;
  }
  const bool removed = event.action == Action::kDelete || event.action == Action::kExpire;
  return removed && event.node.dir && is_below(watched, key);
}

void History::add(EventPtr event) {
  RALLY_CHECK(events_.empty() || event_index(*events_.back()) < event_index(*event), "index", event_index(*event));
  bytes_ += bytes_in_event(*event);
  events_.push_back(std::move(event));
  if (events_.size() > kEventsMax) drop_oldest();
}

bool History::limit(int64_t bytes_max) {
  const size_t before = events_.size();
  while (bytes_ > bytes_max && events_.size() > 1) drop_oldest();
  return events_.size() != before;
}

void History::drop_oldest() {
  bytes_ -= bytes_in_event(*events_.front());
  dropped_through_ = event_index(*events_.front());
  events_.pop_front();
}

std::variant<EventPtr, Error> History::find(std::string_view path, bool recursive, uint64_t since,
                                            uint64_t now) const {
  const auto cleared = [&](uint64_t oldest) {
    return Error{401, "the requested history has been cleared [" + std::to_string(oldest) + "/" + std::to_string(since) + "]", now};
  };
  if (since <= dropped_through_) return cleared(dropped_through_ + 1);
  auto first = std::lower_bound(events_.begin(), events_.end(), since, [](const EventPtr& event, uint64_t index) {
    return event_index(*event) < index;
  });
  // A watcher that names an index from a jump has seen events that are lost.
  const uint64_t next = first == events_.end() ? now + 1 : event_index(**first);
  const bool follows_event = first != events_.begin() && event_index(**std::prev(first)) + 1 == since;
  if (!follows_event && since < next && next - since > kIndexesWithoutEventMax) return cleared(next);
  auto found = std::find_if(first, events_.end(), [&](const EventPtr& event) {
    return event_concerns(*event, path, recursive);
  });
  return found == events_.end() ? EventPtr() : *found;
}

void History::reset(uint64_t dropped_through) {
  events_.clear();
  bytes_ = 0;
  dropped_through_ = dropped_through;
}

}  // namespace rallypoint::v2
