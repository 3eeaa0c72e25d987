// Pages of the service JobStatus: how many rows fit into an answer, and which rows come next.
//
// Rows are ordered by a number and then by a name. A page token is the position of the last row that was
// sent, so paging repeats and skips no row that has kept its position, and the server keeps no cursor.
//
// Pure.
#pragma once

#include <google/protobuf/message.h>

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::rendezvous {

inline constexpr uint32_t kPageRowsDefault = 50;
inline constexpr uint32_t kPageRowsMax = 200;

[[nodiscard]] inline uint32_t page_rows(uint32_t limit) {
  return limit == 0 ? kPageRowsDefault : std::min(limit, kPageRowsMax);
}

/// An upper bound of the size as JSON, which is larger than the size as protobuf.
[[nodiscard]] size_t json_bytes_bound(const google::protobuf::Message& message);
[[nodiscard]] size_t json_bytes_bound(std::string_view text);

/// Counts the rows and bytes of one answer.
class PageRoom {
 public:
  /// The rest of 100 kB is for the fields outside of the rows.
  static constexpr size_t kBytesMax = 84'000;

  explicit PageRoom(uint32_t limit) : rows_(page_rows(limit)) {}
  /// Returns false if the row does not fit, with a page token of `name`. The first row always fits.
  bool take(const google::protobuf::Message& row, std::string_view name = {});

 private:
  uint32_t rows_;
  size_t bytes_ = 0;
};

struct Position {
  int64_t number = 0;
  std::string name;

  [[nodiscard]] std::string token() const { return std::to_string(number) + ':' + name; }
  /// Nothing for an empty token, which means the first page.
  static Result<std::optional<Position>> of_token(std::string_view token);
};

/// Keeps the first rows after a position, out of any number that are offered in any order. An offer takes
/// O(1) unless the row is kept.
class PageSelection {
 public:
  struct Row {
    Position position;
    size_t index = 0;  ///< for the caller
  };

  PageSelection(std::optional<Position> after, uint32_t limit, bool reverse = false)
      : after_(std::move(after)), rows_max_(page_rows(limit) + 1), reverse_(reverse) {}

  void offer(int64_t number, std::string_view name, size_t index = 0);
  /// In order. There is one more than the limit if another page follows.
  [[nodiscard]] std::vector<Row> rows() const;

  /// Adds the rows that fit to `out`, and returns the token of the next page. `make` turns a Row into an
  /// optional message.
  template <class Repeated, class Make>
  std::string fill(Repeated& out, Make&& make) const {
    PageRoom room(rows_max_ - 1);
    const std::vector<Row> sorted = rows();
    for (size_t i = 0; i < sorted.size(); ++i) {
      if (i + 1 == rows_max_) return sorted[i - 1].position.token();
      auto message = make(sorted[i]);
      if (!message) continue;  // It has gone since it was offered.
      if (!room.take(*message, sorted[i].position.name)) return sorted[i - 1].position.token();
      *out.Add() = std::move(*message);
    }
    return {};
  }

 private:
  using Key = std::pair<int64_t, std::string_view>;
  static Key key_of(const Position& position) { return {position.number, position.name}; }
  [[nodiscard]] bool precedes(const Key& a, const Key& b) const { return reverse_ ? b < a : a < b; }
  [[nodiscard]] auto order() const {
    return [this](const Row& a, const Row& b) { return precedes(key_of(a.position), key_of(b.position)); };
  }

  std::optional<Position> after_;
  uint32_t rows_max_;
  bool reverse_;
  std::vector<Row> heap_;  ///< The last row is on top.
};

}  // namespace rallypoint::rendezvous
