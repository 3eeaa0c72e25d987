// StoreTable: the keys and queue items that an ended job has left. These are rules of cluster version 6.
#include "raft/base/byte_order.h"
#include "raft/base/yield.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/store/store_table.h"

namespace rallypoint::rendezvous {
namespace {

std::string encode_place(uint64_t place) {
  std::string value;
  append_big_endian<uint64_t>(value, place);
  return value;
}

}  // namespace

StoreTable::Size StoreTable::size_of(std::string_view name, const Queue& queue, size_t items) {
  Size size{items, items * name.size()};
  for (size_t i = 0; i < items; ++i) size.bytes += queue.items[i].size();
  return size;
}

StoreTable::Size StoreTable::unkept() const {
  Size size;
  for (const auto& [key, value] : keys_)
    if (!value.is_kept) size.add({1, key.size() + value.bytes.size()});
  for (const auto& [name, queue] : queues_)
    if (!queue.is_kept) size.add(size_of(name, queue, queue.items.size()));
  return size;
}

bool StoreTable::is_leftover(std::string_view key) const {
  if (leftovers_.entries == 0) return false;
  const auto it = keys_.find(key);
  return it != keys_.end() && it->second.is_leftover;
}

void StoreTable::set_leftover(std::string_view key, Value& value, bool is_leftover,
                              storage::WriteBatch& rows) {
  if (std::exchange(value.is_leftover, is_leftover) == is_leftover) return;
  yield_point();
  std::string row = prefix_ + "yk" + std::string(key);
  const Size size{1, key.size() + value.bytes.size()};
  if (is_leftover) {
    leftovers_.add(size);
    digest_ += row_hash(row, {});
    rows.put(std::move(row), std::string());
  } else {
    leftovers_.remove(size);
    digest_ -= row_hash(row, {});
    rows.erase(std::move(row));
  }
}

void StoreTable::set_leftovers_end(std::string_view name, Queue& queue, uint64_t end,
                                   storage::WriteBatch& rows) {
  yield_point();
  std::string row = prefix_ + "yq" + std::string(name);
  if (queue.leftovers_end != 0) digest_ -= row_hash(row, encode_place(queue.leftovers_end));
  queue.leftovers_end = end;
  if (end == 0) return rows.erase(std::move(row));
  digest_ += row_hash(row, encode_place(end));
  rows.put(std::move(row), encode_place(end));
}

void StoreTable::mark_leftovers(storage::WriteBatch& rows) {
  erase_leftovers(rows);
  for (auto& [key, value] : keys_)
    if (!value.is_kept) set_leftover(key, value, true, rows);
  for (auto& [name, queue] : queues_) {
    if (queue.is_kept) continue;
    leftovers_.add(size_of(name, queue, queue.items.size()));
    set_leftovers_end(name, queue, queue.first + queue.items.size(), rows);
  }
}

void StoreTable::erase_leftovers(storage::WriteBatch& rows) {
  if (leftovers_.entries == 0) return;
  if (leftovers_.entries == keys_.size() + items_) return clear(rows);
  for (auto it = keys_.begin(); it != keys_.end();)
    if (const auto& [key, value] = *it++; value.is_leftover) erase(std::string(key), rows);
  for (auto it = queues_.begin(); it != queues_.end();) {
    const auto& entry = *it++;
    if (entry.second.leftovers_end == 0) continue;
    const std::string name = entry.first;
    for (uint64_t left = entry.second.leftovers_end - entry.second.first; left != 0; --left) {
      yield_point();
      pop(name, rows);
    }
  }
}

bool StoreTable::load_leftover(std::string_view name, std::string_view value) {
  const bool is_key = name.starts_with('k');
  if (!is_key && !name.starts_with('q')) return false;
  name.remove_prefix(1);
  if (is_key) {
    const auto it = keys_.find(name);
    if (it == keys_.end() || !value.empty()) return false;
    it->second.is_leftover = true;
    leftovers_.add({1, name.size() + it->second.bytes.size()});
    return true;
  }
  const auto it = queues_.find(name);
  if (it == queues_.end() || value.size() != sizeof(uint64_t)) return false;
  Queue& queue = it->second;
  const auto end = big_endian_at<uint64_t>(value);
  if (end <= queue.first || end - queue.first > queue.items.size()) return false;
  queue.leftovers_end = end;
  leftovers_.add(size_of(name, queue, end - queue.first));
  return true;
}

}  // namespace rallypoint::rendezvous
