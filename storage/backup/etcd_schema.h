// What the buckets of a backup in etcd's format hold. Source: etcd's server/storage/schema. Pure.
//
//   key              main:be64 '_' sub:be64 ['t'] -> mvccpb.KeyValue      't' marks a delete
//   meta             the compacted revision, and how far etcd has applied its log
//   lease            id:be64 -> pb.EtcdLease
//   auth             whether authentication is on, and the auth revision
//   authUsers        name -> authpb.User
//   authRoles        name -> authpb.Role
//   rallypoint       "backup" -> pb.BackupRecord
//   rallypoint_rows  number:be64 -> all rows outside the keyspace, in blocks as in snapshot_file.h
//
// From cluster version 6 on, a delete has only its key, as in etcd. Before, it also has its revision.
//
// etcd ignores the last two buckets, but keeps them. Our restore reads only them and "key", so leases and
// users keep what etcd has no field for. The rows are packed into blocks because their keys may be longer
// than bbolt allows.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "storage/mvcc/etcd_hash.h"

namespace rallypoint::storage::etcd_schema {

inline constexpr std::string_view kKeys = "key", kMeta = "meta", kLeases = "lease", kAuth = "auth",
                                  kUsers = "authUsers", kRoles = "authRoles", kOwn = "rallypoint",
                                  kOwnRows = "rallypoint_rows";
/// These stay empty, but etcd's restore expects them.
inline constexpr std::string_view kEmptyBuckets[] = {"alarm", "cluster", "members", "members_removed"};

// Keys of kMeta, kAuth and kOwn.
inline constexpr std::string_view kFinishedCompaction = "finishedCompactRev",
                                  kScheduledCompaction = "scheduledCompactRev", kApplied = "consistent_index";
inline constexpr std::string_view kAuthEnabled = "authEnabled", kAuthRevision = "authRevision";
inline constexpr std::string_view kRecord = "backup";

inline constexpr uint32_t kRecordVersion = 1;
/// The key of the row that pb.BackupStateMeta describes.
inline constexpr std::string_view kStateMetaRow = "0meta";

inline std::string encode_number(uint64_t number) {
  std::string bytes;
  append_big_endian(bytes, number);
  return bytes;
}

/// nullopt = malformed.
inline std::optional<mvcc::RowName> parse_revision(std::string_view bytes) {
  const bool is_delete = bytes.size() == 18 && bytes.back() == 't';
  if ((bytes.size() != 17 && !is_delete) || bytes[8] != '_') return std::nullopt;
  const uint64_t main = big_endian_at<uint64_t>(bytes), sub = big_endian_at<uint64_t>(bytes, 9);
  if (main > INT64_MAX || sub > UINT32_MAX) return std::nullopt;
  return mvcc::RowName{{static_cast<int64_t>(main), static_cast<int64_t>(sub)}, is_delete};
}

inline uint32_t checksum_of_pair(std::string_view key, std::string_view value) {
  return crc32c(crc32c(0, key), value);
}

}  // namespace rallypoint::storage::etcd_schema
