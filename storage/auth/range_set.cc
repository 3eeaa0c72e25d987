#include "storage/auth/range_set.h"

#include <utility>

namespace rallypoint::auth {

void RangeSet::add(std::string_view key, std::string_view end) {
  std::string first(key);
  std::optional<std::string> limit;
  if (end != kOpenEnd) limit = end.empty() ? first + '\0' : std::string(end);
  if (limit && *limit <= first) return;

  const auto* before = ranges_.last_up_to(first);
  if (before != nullptr && (!before->second || *before->second >= first)) first = before->first;
  for (auto it = ranges_.lower_bound(first); it != ranges_.end() && (!limit || it->first <= *limit);
       it = ranges_.lower_bound(first)) {
    if (limit && (!it->second || *it->second > *limit)) limit = it->second;
    ranges_.erase(std::string(it->first));
  }
  ranges_.put({std::move(first), std::move(limit)});
}

bool RangeSet::covers(std::string_view key, std::string_view end) const {
  const auto* range = ranges_.last_up_to(key);
  if (range == nullptr) return false;
  const std::optional<std::string>& limit = range->second;
  return !limit || (key < *limit && end != kOpenEnd && end <= *limit);
}

std::optional<std::string_view> RangeSet::first_from(std::string_view key) const {
  if (covers(key)) return key;
  const auto after = ranges_.lower_bound(key);
  if (after == ranges_.end()) return std::nullopt;
  return after->first;
}

bool RangeSet::covers_all(const std::set<std::string, std::less<>>& keys) const {
  for (auto key = keys.begin(); key != keys.end();) {
    if (!covers(*key)) return false;
    const std::optional<std::string>& limit = ranges_.last_up_to(*key)->second;
    key = limit ? keys.lower_bound(*limit) : keys.end();
  }
  return true;
}

}  // namespace rallypoint::auth
