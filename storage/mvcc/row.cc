#include "storage/mvcc/row.h"

#include <algorithm>
#include <memory>

#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"

namespace rallypoint::mvcc {
namespace {

/// One block of memory holds the row and its reference count.
Bytes joined_row(std::initializer_list<std::string_view> parts) {
  size_t size = 0;
  for (const std::string_view part : parts) size += part.size();
  auto block = std::make_shared_for_overwrite<char[]>(size);
  char* end = block.get();
  for (const std::string_view part : parts) end = std::copy(part.begin(), part.end(), end);
  return Bytes::sharing(std::move(block), {end - size, size});
}

}  // namespace

Result<KeyspaceMeta> read_keyspace_meta(const storage::EngineView& view) {
  const auto row = view.get(kMetaRow);
  if (!row.is_ok()) return row.status();
  const std::optional<std::string>& meta = *row;
  if (!meta) return KeyspaceMeta{};
  if (meta->size() != 24) return Status::data_loss("the keyspace's meta row is malformed");
  return KeyspaceMeta{big_endian_at<int64_t>(*meta), big_endian_at<int64_t>(*meta, 8), big_endian_at<uint64_t>(*meta, 16)};
}

void put_keyspace_meta(const KeyspaceMeta& meta, storage::WriteBatch& batch) {
  std::string row;
  append_big_endian(row, static_cast<uint64_t>(meta.revision));
  append_big_endian(row, static_cast<uint64_t>(meta.compacted));
  append_big_endian(row, meta.digest);
  batch.put(std::string(kMetaRow), std::move(row));
}

Bytes make_row(const Pair& pair) {
  char numbers[6 * (1 + wire::kVarintBytesMax)];
  char* end = numbers;
  const auto add = [&](char tag, auto number) {
    if (number == 0) return end;
    *end++ = tag;
    return end = wire::write_varint(end, static_cast<uint64_t>(number));
  };
  char* const key_at = add(1 << 3 | 2, pair.key.size());
  add(2 << 3, pair.create_revision);
  add(3 << 3, pair.mod_revision);
  add(4 << 3, pair.version);
  char* const value_at = add(5 << 3 | 2, pair.value.size());
  add(6 << 3, pair.lease);
  return joined_row({{numbers, key_at}, pair.key, {key_at, value_at}, pair.value, {value_at, end}});
}

Result<Bytes> read_row(const storage::Engine& engine, const Revision& at, uint32_t crc) {
  const auto value = engine.get(row_key(at, false));
  if (!value.is_ok()) return value.status();
  if (value->has_value() && crc32c(0, **value) == crc) return joined_row({**value});
  engine.report_damage();
  return Status::data_loss("the keyspace has no row for revision " + std::to_string(at.main) + "." + std::to_string(at.sub) + ", which its index names; " +
                           kDamagedDataAdvice);
}

Result<Event> parse_event(std::string_view key, std::string_view value) {
  const Bytes row = joined_row({value});
  const auto name = parse_row_key(key);
  const auto pair = parse_pair(row.view());
  if (!name || !pair || pair->key.empty()) return Status::data_loss(std::string("a row of the keyspace is malformed; ") + kDamagedDataAdvice);
  return Event{name->revision, row.slice(static_cast<size_t>(pair->key.data() - row.data()), pair->key.size()), row, name->is_delete,
               !name->is_delete && pair->version == 1, {}};
}

std::optional<Pair> parse_pair(std::string_view row) {
  Pair pair;
  while (!row.empty()) {
    uint64_t tag = 0;
    uint64_t number = 0;
    if (!wire::take_varint(row, tag) || !wire::take_varint(row, number)) return std::nullopt;
    if ((tag & 7) == 2) {
      if (number > row.size()) return std::nullopt;
      const std::string_view bytes = row.substr(0, number);
      row.remove_prefix(number);
      if (tag >> 3 == 1) pair.key = bytes;
      else if (tag >> 3 == 5) pair.value = bytes;
      else return std::nullopt;
      continue;
    }
    if ((tag & 7) != 0) return std::nullopt;
    const auto value = static_cast<int64_t>(number);
    switch (tag >> 3) {
      case 2: pair.create_revision = value; break;
      case 3: pair.mod_revision = value; break;
      case 4: pair.version = value; break;
      case 6: pair.lease = value; break;
      default: return std::nullopt;
    }
  }
  return pair;
}

}  // namespace rallypoint::mvcc
