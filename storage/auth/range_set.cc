#include "storage/auth/range_set.h"

#include <iterator>
#include <utility>

namespace rallypoint::auth {

void RangeSet::add(std::string_view key, std::string_view end) {
  std::string first(key);
  std::optional<std::string> limit;
  if (end != kOpenEnd) limit = end.empty() ? first + '\0' : std::string(end);
  if (limit && *limit <= first) return;

  auto it = ranges_.upper_bound(first);
  if (it != ranges_.begin()) {
    const auto before = std::prev(it);
    if (!before->second || *before->second >= first) {
      first = before->first;
      it = before;
    }
  }
  for (; it != ranges_.end() && (!limit || it->first <= *limit); it = ranges_.erase(it))
    if (limit && (!it->second || *it->second > *limit)) limit = it->second;
  ranges_.emplace(std::move(first), std::move(limit));
}

bool RangeSet::covers(std::string_view key, std::string_view end) const {
  const auto after = ranges_.upper_bound(key);
  if (after == ranges_.begin()) return false;
  const std::optional<std::string>& limit = std::prev(after)->second;
  return !limit || (key < *limit && end != kOpenEnd && end <= *limit);
}

std::optional<std::string_view> RangeSet::first_from(std::string_view key) const {
  if (covers(key)) return key;
  const auto after = ranges_.upper_bound(key);
  if (after == ranges_.end()) return std::nullopt;
  return after->first;
}

bool RangeSet::covers_all(const std::set<std::string, std::less<>>& keys) const {
  for (auto key = keys.begin(); key != keys.end();) {
    if (!covers(*key)) return false;
    const std::optional<std::string>& limit = std::prev(ranges_.upper_bound(*key))->second;
    key = limit ? keys.lower_bound(*limit) : keys.end();
  }
  return true;
}

}  // namespace rallypoint::auth
