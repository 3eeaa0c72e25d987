// The keyspace's rows in the engine.
//
//   'k' main:be64 sub:be32 kind:'p'|'d' -> encoded mvccpb.KeyValue (of a delete: key and mod_revision only)
//   "Kmeta"                             -> revision:be64 compacted:be64 digest:be64
//   "Kgaps"                             -> (before:be64 after:be64)*, see revision_gaps.h
//   "Ks" ...                            -> see row_summaries.h
//
// Rows lie in order of revision, so history is one scan. Worked example: the second change of revision 7, a put, lies at
// 6b 0000000000000007 00000001 70. They are erased one by one, never by range: the engine relies on that (rocks_engine.h).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/byte_order.h"
#include "raft/base/prefetch.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/event.h"
#include "storage/mvcc/wire.h"

namespace rallypoint::mvcc {

inline constexpr char kRowPrefix = 'k';
inline constexpr std::string_view kMetaRow = "Kmeta";
inline constexpr size_t kRowKeyBytes = 1 + 8 + 4 + 1;

inline std::string row_key(const Revision& revision, bool is_delete) {
  std::string key;
  key.reserve(kRowKeyBytes);
  key.push_back(kRowPrefix);
  append_big_endian(key, static_cast<uint64_t>(revision.main));
  append_big_endian(key, static_cast<uint32_t>(revision.sub));
  key.push_back(is_delete ? 'd' : 'p');
  return key;
}
/// Where a scan begins that starts with this change.
inline std::string rows_from(int64_t main, int64_t sub = 0) {
  std::string key(1, kRowPrefix);
  append_big_endian(key, static_cast<uint64_t>(main));
  append_big_endian(key, static_cast<uint32_t>(sub));
  return key;
}

/// The content of kMetaRow. The defaults are those of a store that never held a key.
struct KeyspaceMeta {
  int64_t revision = 1;
  int64_t compacted = 0;
  uint64_t digest = 0;
};
/// DataLoss = malformed.
Result<KeyspaceMeta> read_keyspace_meta(const storage::EngineView& view);
void put_keyspace_meta(const KeyspaceMeta& meta, storage::WriteBatch& batch);

struct RowName {
  Revision revision;
  bool is_delete = false;
};
/// nullopt = malformed.
inline std::optional<RowName> parse_row_key(std::string_view key) {
  if (key.size() != kRowKeyBytes || key[0] != kRowPrefix || (key.back() != 'p' && key.back() != 'd')) return std::nullopt;
  return RowName{{big_endian_at<int64_t>(key, 1), static_cast<int64_t>(big_endian_at<uint32_t>(key, 9))}, key.back() == 'd'};
}

/// The fields of a row, as views into it.
struct Pair {
  std::string_view key;
  int64_t create_revision = 0;
  int64_t mod_revision = 0;
  int64_t version = 0;
  std::string_view value;
  int64_t lease = 0;
};

Bytes make_row(const Pair& pair);
inline std::string encode_pair(const Pair& pair) { return make_row(pair).to_string(); }
/// The row of a put. DataLoss if the engine has none with that checksum.
Result<Bytes> read_row(const storage::Engine& engine, const Revision& at, uint32_t crc);
/// Starts to load the first bytes of such a row, and its reference count, which libstdc++ keeps behind them.
inline void prefetch_row(const Bytes& row, size_t bytes_max) {
  for (size_t at = 0; at < row.size() && at < bytes_max; at += 64) prefetch_memory(row.data() + at);
  if (!row.empty()) prefetch_memory(row.data() + row.size() + 12);
}
/// nullopt = malformed.
std::optional<Pair> parse_pair(std::string_view row);
/// Copies a row of the engine. It does not set Event::previous. DataLoss = malformed.
Result<Event> parse_event(std::string_view key, std::string_view value);

}  // namespace rallypoint::mvcc
