// RangeSet: a union of key ranges, merged so that one search tells whether it covers a range.
// A copy takes O(1).
// Ranges have etcd's form: an empty `end` means the single key, and "\0" means all keys from `key` on.
#pragma once

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "storage/auth/shared_tree.h"

namespace rallypoint::auth {

inline constexpr std::string_view kOpenEnd{"\0", 1};

/// False if no key can be in the range.
inline bool has_keys(std::string_view key, std::string_view end) {
  return end.empty() ? !key.empty() : end == kOpenEnd || key < end;
}

class RangeSet {
 public:
  /// Ignores a range that contains no key.
  void add(std::string_view key, std::string_view end);
  /// A range that contains no key counts as `key` alone.
  [[nodiscard]] bool covers(std::string_view key, std::string_view end = {}) const;
  /// Takes one step per range that it meets, not per key.
  [[nodiscard]] bool covers_all(const std::set<std::string, std::less<>>& keys) const;
  /// The lowest covered key that is not below `key`.
  [[nodiscard]] std::optional<std::string_view> first_from(std::string_view key) const;

 private:
  /// From the first key to the exclusive end; nullopt = open. Ranges neither overlap nor touch.
  SharedMap<std::string, std::optional<std::string>> ranges_;
};

}  // namespace rallypoint::auth
