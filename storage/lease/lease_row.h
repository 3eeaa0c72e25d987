// The rows of the leases in the engine. Pure.
//
//   'l' id:be64 (sign bit flipped) -> granted_s:be64 ends_us:be64 grant:be64 [owner:be64 [origin]]
//   "l#"                           -> the number of the newest grant:be64
//
// The origin is unix_us:be64, followed by the text of the address.
//
// Until cluster version 2, remaining_s stands in place of ends_us. From version 4 on, the owner follows if
// the lease has one. From version 5 on, a new lease has all fields: the last two say when and from where it
// was granted.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/byte_order.h"

namespace rallypoint::lease {

inline constexpr char kRowPrefix = 'l';
inline constexpr std::string_view kGrantsRow = "l#";

/// Negative ids are legal (etcd#14239). The sign bit is flipped, so that rows lie in the order of the ids.
inline std::string row_key(int64_t id) {
  std::string key(1, kRowPrefix);
  append_big_endian<int64_t>(key, id ^ INT64_MIN);
  return key;
}

struct LeaseRow {
  int64_t id = 0;
  int64_t granted_s = 0;
  int64_t time = 0;  ///< ends_us or remaining_s
  uint64_t grant = 0;
  uint64_t owner = 0;
  int64_t granted_unix_us = 0;
  std::string_view address;  ///< a view into the row
};

/// nullopt: it is malformed, or kGrantsRow.
inline std::optional<LeaseRow> parse_row(std::string_view key, std::string_view value) {
  const bool has_origin = value.size() >= 40;
  if (key.size() != 9 || (value.size() != 24 && value.size() != 32 && !has_origin)) return std::nullopt;
  return LeaseRow{big_endian_at<int64_t>(key, 1) ^ INT64_MIN,
                  big_endian_at<int64_t>(value, 0),
                  big_endian_at<int64_t>(value, 8),
                  static_cast<uint64_t>(big_endian_at<int64_t>(value, 16)),
                  value.size() >= 32 ? static_cast<uint64_t>(big_endian_at<int64_t>(value, 24)) : 0,
                  has_origin ? big_endian_at<int64_t>(value, 32) : 0,
                  has_origin ? value.substr(40) : std::string_view()};
}

}  // namespace rallypoint::lease
