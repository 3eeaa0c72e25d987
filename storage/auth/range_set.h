// RangeSet: a union of key ranges, merged so that one search tells whether it covers a range.
// Ranges have etcd's form: an empty `end` means the single key, and "\0" means all keys from `key` on.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace rallypoint::auth {

inline constexpr std::string_view kOpenEnd{"\0", 1};

class RangeSet {
 public:
  /// Ignores a range that contains no key.
  void add(std::string_view key, std::string_view end);
  /// A range that contains no key counts as `key` alone.
  [[nodiscard]] bool covers(std::string_view key, std::string_view end = {}) const;

 private:
  /// From the first key to the exclusive end; nullopt = open. Ranges neither overlap nor touch.
  std::map<std::string, std::optional<std::string>, std::less<>> ranges_;
};

}  // namespace rallypoint::auth
