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
  if (items == queue.items.size()) return queue.size;
  Size size{items, items * name.size()};
  for (size_t i = 0; i < items; ++i) size.bytes += queue.items[i].size();
  return size;
}

StoreTable::Size StoreTable::unkept() const {
  Size size = keys_.unkept();
  for (const auto& [name, queue] : queues_)
    if (!queue.is_kept) size.add(queue.size);
  return size;
}

StoreTable::Size StoreTable::ending_singly() const {
  Size size = keys_.ending_singly();
  for (const auto& [name, queue] : queues_) {
    const size_t leftovers = queue.leftovers_end == 0 ? 0 : queue.leftovers_end - queue.first;
    const size_t items = !queue.size.is_bulk()            ? queue.items.size()
                         : leftovers < queue.items.size() ? leftovers
                                                          : 0;
    size.add({1 + items, (1 + items) * name.size()});
  }
  return size;
}

StoreTable::Size StoreTable::leftovers() const {
  Size size = keys_.leftovers();
  size.add(leftover_items_);
  return size;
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
  keys_.mark_leftovers(rows);
  for (auto& [name, queue] : queues_) {
    if (queue.is_kept) continue;
    leftover_items_.add(queue.size);
    set_leftovers_end(name, queue, queue.first + queue.items.size(), rows);
  }
}

void StoreTable::erase_leftovers(storage::WriteBatch& rows) {
  if (leftovers().entries == 0) return;
  if (leftovers().entries == keys() + queue_items()) return clear(rows);
  keys_.erase_leftovers(rows);
  for (auto next = queues_.begin(); next != queues_.end();)
    if (const auto it = next++; it->second.leftovers_end != 0)
      erase_items(it, it->second.leftovers_end - it->second.first, rows);
}

bool StoreTable::load_leftover(std::string_view name, std::string_view value) {
  if (!name.starts_with('q')) return false;
  name.remove_prefix(1);
  const auto it = queues_.find(name);
  if (it == queues_.end() || value.size() != sizeof(uint64_t)) return false;
  Queue& queue = it->second;
  const auto end = big_endian_at<uint64_t>(value);
  if (end <= queue.first || end - queue.first > queue.items.size()) return false;
  queue.leftovers_end = end;
  leftover_items_.add(size_of(name, queue, end - queue.first));
  return true;
}

}  // namespace rallypoint::rendezvous
