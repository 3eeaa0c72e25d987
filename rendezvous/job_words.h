// Small pieces of the sentences about jobs. Pure.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "storage/service/shortened.h"

namespace rallypoint::rendezvous {

using service::shortened;

/// "42 s", "4 min", "24 h", "7 d".
[[nodiscard]] std::string span_text(int64_t us);
/// "1 node", "2 nodes".
[[nodiscard]] std::string count_text(uint64_t count, std::string_view noun);
/// "4.1", "250", "0.033".
[[nodiscard]] std::string rate_text(double rate);
/// Ignores the case of ASCII letters.
[[nodiscard]] bool contains_in_any_case(std::string_view text, std::string_view part);
/// Appends a clause, after a semicolon if there is one already. Ignores an empty one.
void add_clause(std::string& text, std::string_view clause);

/// Collects names for a sentence: "a, b, c and 4 more".
class NameList {
 public:
  void add(std::string_view name);
  [[nodiscard]] size_t size() const { return count_; }
  [[nodiscard]] std::string text() const;

 private:
  static constexpr size_t kShownMax = 3;
  std::string shown_;
  size_t count_ = 0;
};

}  // namespace rallypoint::rendezvous
