#include "rendezvous/store/store_keys.h"

#include <utility>

#include "raft/base/byte_order.h"

namespace rallypoint::rendezvous {

StoreKeys::StoreKeys(std::string prefix, bool is_incremental)
    : prefix_(std::move(prefix)), is_incremental_(is_incremental) {
  for (auto& group : groups_) group = std::make_shared<KeyGroup>();
}

std::optional<StoreKeys::Place> StoreKeys::locate(std::string_view key) const {
  for (Marks marks = 0; marks < groups_.size(); ++marks)
    if (const auto it = groups_[marks]->find(key); it != groups_[marks]->end()) return Place{marks, it};
  return std::nullopt;
}

const std::string* StoreKeys::find(std::string_view key) const {
  const auto place = locate(key);
  return place ? &place->it->second.bytes : nullptr;
}

bool StoreKeys::is_leftover(std::string_view key) const {
  if (leftovers().entries == 0) return false;
  const auto place = locate(key);
  return place && (place->marks & kLeftover) != 0;
}

StoreSize StoreKeys::size_where(Marks mask, Marks marks) const {
  StoreSize size;
  for (Marks each = 0; each < groups_.size(); ++each)
    if ((each & mask) == marks) size.add(groups_[each]->size());
  return size;
}

uint64_t StoreKeys::digest() const {
  uint64_t sum = kept_digest_;
  for (Marks marks = 0; marks < groups_.size(); ++marks)
    sum += groups_[marks]->digest((marks & kLeftover) != 0);
  return sum;
}

std::string StoreKeys::row_of(std::string_view kind, std::string_view key) const {
  std::string row;
  row.reserve(prefix_.size() + kind.size() + key.size());
  row.append(prefix_).append(kind).append(key);
  return row;
}

std::string StoreKeys::block_row(std::string_view key, size_t number) const {
  std::string row = row_of("l");
  append_big_endian(row, static_cast<uint32_t>(key.size()));
  row += key;
  append_big_endian(row, static_cast<uint32_t>(number));
  return row;
}

void StoreKeys::add_ordinary(std::string_view key, std::string_view row, std::string_view value) {
  groups_[kOrdinary]->add(std::string(key), {.bytes = std::string(value),
                                             .hasher = RowHasher(row, value),
                                             .leftover_hash = row_hash(row_of("yk", key), {}),
                                             .head_bytes = value.size()});
}

void StoreKeys::set(std::string_view key, std::string_view value, storage::WriteBatch& rows) {
  std::string row = row_of("k", key);
  if (const auto found = locate(key)) {
    const Place place = set_marks(*found, found->marks & ~kLeftover, rows);
    erase_blocks(place.it, rows);
    groups_[place.marks]->replace(place.it, row, value);
    place.it->second.head_bytes = value.size();
  } else {
    // A dead key of this name has the same rows, so it cannot be deleted later.
    for (const auto& group : dead_)
      if (const auto it = group->find(key); it != group->end()) remove(*group, it, rows);
    add_ordinary(key, row, value);
    write_generation_of(key, rows);
  }
  rows.overwrite(std::move(row), std::string(value));
}

void StoreKeys::append(std::string_view key, std::string_view more, storage::WriteBatch& rows) {
  const auto place = locate(key);
  if (!place || (place->marks & kLeftover) != 0) return set(key, more, rows);
  const KeyGroup::Value& value = place->it->second;
  const size_t full_blocks = (value.bytes.size() - value.head_bytes) / kBlockBytes;
  groups_[place->marks]->append(place->it, more);
  if (!is_incremental_ || value.bytes.size() <= kBlockBytes) return write_head(place->it, rows);
  const std::string_view tail = std::string_view(value.bytes).substr(value.head_bytes);
  for (size_t number = full_blocks; number * kBlockBytes < tail.size(); ++number)
    rows.overwrite(block_row(key, number), std::string(tail.substr(number * kBlockBytes, kBlockBytes)));
}

void StoreKeys::write_head(Iterator it, storage::WriteBatch& rows) const {
  it->second.head_bytes = it->second.bytes.size();
  rows.overwrite(row_of("k", it->first), it->second.bytes);
}

void StoreKeys::erase_blocks(Iterator it, storage::WriteBatch& rows) const {
  const size_t tail_bytes = it->second.bytes.size() - it->second.head_bytes;
  for (size_t number = 0; number * kBlockBytes < tail_bytes; ++number)
    rows.erase(block_row(it->first, number));
}

bool StoreKeys::erase(std::string_view key, storage::WriteBatch& rows) {
  const auto place = locate(key);
  if (!place) return false;
  write_marks(key, place->marks, kOrdinary, rows);
  remove(*groups_[place->marks], place->it, rows);
  return true;
}

void StoreKeys::remove(KeyGroup& group, Iterator it, storage::WriteBatch& rows) const {
  rows.erase(row_of("k", it->first));
  erase_blocks(it, rows);
  if (generation_ != 0) rows.erase(row_of("zk", it->first));
  group.take(it);
}

void StoreKeys::keep(std::string_view key, storage::WriteBatch& rows) {
  if (const auto place = locate(key)) set_marks(*place, place->marks | kKept, rows);
}

StoreKeys::Place StoreKeys::set_marks(Place place, Marks marks, storage::WriteBatch& rows) {
  if (place.marks == marks) return place;
  yield_point();
  write_marks(place.it->first, place.marks, marks, rows);
  if (marks == kOrdinary) write_generation_of(place.it->first, rows);
  return {marks, groups_[place.marks]->move_to(*groups_[marks], place.it)};
}

void StoreKeys::write_marks(std::string_view key, Marks before, Marks after, storage::WriteBatch& rows) {
  const auto write = [&](std::string row, bool exists) {
    exists ? rows.put(std::move(row), std::string()) : rows.erase(std::move(row));
  };
  if (const bool is_kept = (after & kKept) != 0; is_kept != ((before & kKept) != 0)) {
    std::string row = row_of("xk", key);
    kept_digest_ += is_kept ? row_hash(row, {}) : -row_hash(row, {});
    write(std::move(row), is_kept);
  }
  const auto has_leftover_row = [this](Marks marks) {
    return marks == (kKept | kLeftover) || (marks == kLeftover && generation_ == 0);
  };
  if (has_leftover_row(before) != has_leftover_row(after)) write(row_of("yk", key), has_leftover_row(after));
}

bool StoreKeys::owns_row(std::string_view name) {
  return name.starts_with('k') || name.starts_with('l') || name.starts_with("xk") || name.starts_with("yk") ||
         name.starts_with('z');
}

bool StoreKeys::load(std::string_view name, std::string_view value) {
  if (name.starts_with('k')) {
    add_ordinary(name.substr(1), row_of(name), value);
    return true;
  }
  if (name.starts_with("xk")) return value.empty() && load_mark(name.substr(2), kKept);
  if (name.starts_with("yk")) return value.empty() && load_mark(name.substr(2), kLeftover);
  is_incremental_ = true;
  if (name.starts_with('l')) return load_block(name.substr(1), value);
  if (name.starts_with("zk")) return load_generation_of(name.substr(2), value);
  return name == "zg" && load_generations(value);
}

bool StoreKeys::load_block(std::string_view name, std::string_view block) {
  constexpr size_t kNumberBytes = sizeof(uint32_t);
  if (name.size() < 2 * kNumberBytes || block.empty() || block.size() > kBlockBytes) return false;
  const std::string_view key = name.substr(kNumberBytes, name.size() - 2 * kNumberBytes);
  const auto place = locate(key);
  if (!place || big_endian_at<uint32_t>(name) != key.size()) return false;
  const size_t number = big_endian_at<uint32_t>(name.substr(kNumberBytes + key.size()));
  const KeyGroup::Value& value = place->it->second;
  if (value.head_bytes + number * kBlockBytes != value.bytes.size()) return false;
  groups_[place->marks]->append(place->it, block);
  return true;
}

bool StoreKeys::load_mark(std::string_view key, Marks mark) {
  const auto place = locate(key);
  if (!place) return false;
  if (mark == kKept) kept_digest_ += row_hash(row_of("xk", key), {});
  groups_[place->marks]->move_to(*groups_[place->marks | mark], place->it);
  return true;
}

}  // namespace rallypoint::rendezvous
