// RecentMap: a map of bounded size that drops the entry that was used least recently.
// Authentication keeps all tables that clients can fill in such maps. Not thread safe.
#pragma once

#include <cstddef>
#include <list>
#include <map>
#include <string>
#include <string_view>
#include <utility>

namespace rallypoint::server {

template <class Value>
class RecentMap {
 public:
  explicit RecentMap(size_t size_max) : size_max_(size_max) {}
  RecentMap(const RecentMap&) = delete;
  RecentMap& operator=(const RecentMap&) = delete;

  /// Returns null if there is no such entry. Counts as a use.
  Value* find(std::string_view key) {
    const auto found = index_.find(key);
    if (found == index_.end()) return nullptr;
    entries_.splice(entries_.begin(), entries_, found->second);
    return &found->second->second;
  }

  /// Adds a default value if there is no such entry.
  Value& operator[](std::string_view key) {
    if (Value* value = find(key)) return *value;
    if (entries_.size() == size_max_) erase(entries_.back().first);
    entries_.emplace_front(key, Value());
    index_.emplace(entries_.front().first, entries_.begin());
    return entries_.front().second;
  }

  void erase(std::string_view key) {
    if (const auto node = index_.extract(key)) entries_.erase(node.mapped());
  }

 private:
  using Entries = std::list<std::pair<std::string, Value>>;
  const size_t size_max_;
  Entries entries_;                                               ///< The most recently used one is first.
  std::map<std::string_view, typename Entries::iterator> index_;  ///< The keys point into entries_.
};

}  // namespace rallypoint::server
