// Keys of the state machine's own rows in the engine. Each table has a prefix; v2 rows begin with '2' (v2_tree.h),
// the keyspace's with 'k', leases' with 'l', and those of users and roles with 'u' (storage/auth/auth_store.h).
// The service has 'a', 'j', 'r', 't' and 'w'.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "raft/base/byte_order.h"

namespace rallypoint::server::rows {

inline constexpr std::string_view kMeta = "0meta";     ///< one row: pb::StateMeta
inline constexpr std::string_view kMember = "1m";      ///< + id: pb::MemberAttributes
inline constexpr std::string_view kSession = "1s";     ///< + id: pb::Session
inline constexpr std::string_view kAlarm = "1a";       ///< + member id + type: "a" raised by the quota, "m" by hand
inline constexpr std::string_view kKeptAnswer = "1i";  ///< + serial number: pb::KeptAnswer
inline constexpr std::string_view kQuota = "1q";       ///< + prefix: v1::SetQuotaRequest; since cluster version 5
inline constexpr std::string_view kSuspendedQuota = "1p";  ///< like kQuota, after a downgrade; releases below version 6 only carry it along
inline constexpr std::string_view kDroppedAnswers = "1d";  ///< one row: pb::DroppedAnswers; since cluster version 2

/// The prefix with a big-endian number behind it, so that rows lie in the order of the number.
inline std::string numbered(std::string_view prefix, uint64_t number) {
  std::string key(prefix);
  append_big_endian<uint64_t>(key, number);
  return key;
}
inline uint64_t number_of(std::string_view key) {
  return big_endian_at<uint64_t>(key, key.size() - 8);
}
inline std::string end_of(std::string_view prefix) {
  std::string end(prefix);
  ++end.back();
  return end;
}

}  // namespace rallypoint::server::rows
