#include "rendezvous/store/store_table.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/tcpstore/cache_rules.h"

namespace rallypoint::rendezvous {
namespace {

template <class Number>
std::optional<uint64_t> cut_number(std::string_view& in) {
  if (in.size() < sizeof(Number)) return std::nullopt;
  const auto number = big_endian_at<Number>(in);
  in.remove_prefix(sizeof(Number));
  return number;
}
std::string encode_int64(int64_t number) {
  std::string value;
  append_big_endian<int64_t>(value, number);
  return value;
}
std::string encode_port(const StoreTable::Port& port) {
  std::string value;
  append_big_endian<int64_t>(value, port.period);
  append_big_endian<int64_t>(value, port.renewed.us);
  return value + port.process;
}

}  // namespace

StoreTable::StoreTable(std::string run, uint64_t attempt, bool is_incremental)
    : run_(std::move(run)), attempt_(attempt), prefix_(prefix_of(run_, attempt)), keys_(prefix_, is_incremental) {}

std::string StoreTable::prefix_of(std::string_view run, uint64_t attempt) {
  std::string prefix(1, kRowPrefix);
  append_big_endian(prefix, static_cast<uint16_t>(run.size()));
  prefix += run;
  append_big_endian<uint64_t>(prefix, attempt);
  return prefix;
}

std::optional<std::pair<std::string, uint64_t>> StoreTable::cut_prefix(std::string_view& row) {
  if (row.empty() || row[0] != kRowPrefix) return std::nullopt;
  row.remove_prefix(1);
  const auto length = cut_number<uint16_t>(row);
  if (!length || row.size() < *length) return std::nullopt;
  std::string run(row.substr(0, *length));
  row.remove_prefix(*length);
  const auto attempt = cut_number<uint64_t>(row);
  if (!attempt) return std::nullopt;
  return std::pair(std::move(run), *attempt);
}

std::string StoreTable::item_row(std::string_view name, uint64_t place) const {
  std::string row = prefix_ + 'q';
  append_big_endian(row, static_cast<uint32_t>(name.size()));
  row += name;
  append_big_endian<uint64_t>(row, place);
  return row;
}

size_t StoreTable::queue_length(std::string_view name) const {
  const auto it = queues_.find(name);
  return it == queues_.end() ? 0 : it->second.items.size();
}

size_t StoreTable::largest_item_bytes(std::string_view name, size_t pops) const {
  const auto it = queues_.find(name);
  if (it == queues_.end()) return 0;
  const Queue& queue = it->second;
  size_t bytes = 0;
  for (const uint64_t place : {queue.first, std::max(queue.first, queue.leftovers_end)})
    for (size_t i = place - queue.first, end = std::min(queue.items.size(), i + pops); i < end; ++i)
      bytes = std::max(bytes, queue.items[i].size());
  return bytes;
}

Status StoreTable::room_for(size_t entries, uint64_t bytes, const Limits& limits) const {
  const std::string table =
      "the worker store of run '" + run_ + "', attempt " + std::to_string(attempt_) + ", is full: ";
  Size used{keys() + queue_items(), this->bytes()};
  used.remove(leftovers());
  if (used.entries + entries > limits.entries_max)
    return Status::resource_exhausted(table + std::to_string(used.entries) +
                                      " keys and queue items of at most " +
                                      std::to_string(limits.entries_max)).with_reason(Reason::kStoreFull);
  if (used.bytes + bytes > limits.bytes_max)
    return Status::resource_exhausted(table + std::to_string(used.bytes) + " bytes of at most " +
                                      std::to_string(limits.bytes_max)).with_reason(Reason::kStoreFull);
  return Status::ok();
}

void StoreTable::set(std::string_view key, std::string_view value, storage::WriteBatch& rows) {
  if (const std::string* old = patterns_.empty() ? nullptr : find(key); old != nullptr && *old != value)
    revoke_pattern_of(key, rows);
  keys_.set(key, value, rows);
}

void StoreTable::append(std::string_view key, std::string_view more, storage::WriteBatch& rows) {
  if (!more.empty() && find(key) != nullptr) revoke_pattern_of(key, rows);
  keys_.append(key, more, rows);
}

bool StoreTable::erase(std::string_view key, storage::WriteBatch& rows) {
  if (!keys_.erase(key, rows)) return false;
  revoke_pattern_of(key, rows);
  return true;
}

void StoreTable::add_item(std::string_view name, Queue& queue, std::string_view row, std::string_view item) {
  queue.items.emplace_back(item);
  const Size size{1, name.size() + item.size()};
  const uint64_t hash = row_hash(row, item);
  queue.size.add(size);
  queue.digest += hash;
  items_.add(size);
  digest_ += hash;
}

void StoreTable::push(std::string_view name, std::string_view item, storage::WriteBatch& rows) {
  auto it = queues_.find(name);
  if (it == queues_.end()) it = queues_.emplace(name, Queue{}).first;
  Queue& queue = it->second;
  std::string row = item_row(name, queue.first + queue.items.size());
  add_item(name, queue, row, item);
  rows.put(std::move(row), std::string(item));
}

std::string StoreTable::pop(std::string_view name, storage::WriteBatch& rows) {
  const auto it = queues_.find(name);
  RALLY_CHECK(it != queues_.end() && !it->second.items.empty(), "queue", name);
  Queue& queue = it->second;
  std::string item = std::move(queue.items.front());
  queue.items.pop_front();
  std::string row = item_row(name, queue.first++);
  const Size size{1, name.size() + item.size()};
  const uint64_t hash = row_hash(row, item);
  queue.size.remove(size);
  queue.digest -= hash;
  items_.remove(size);
  digest_ -= hash;
  rows.erase(std::move(row));
  if (queue.leftovers_end != 0) leftover_items_.remove(size);
  if (queue.leftovers_end == queue.first) set_leftovers_end(name, queue, 0, rows);
  // An empty queue is forgotten, its places are used again: nobody can tell.
  if (queue.items.empty()) {
    set_kept(name, queue, false, rows);
    queues_.erase(it);
  }
  return item;
}

void StoreTable::erase_items(StoreQueues::iterator it, size_t items, storage::WriteBatch& rows) {
  const std::string name = it->first;
  Queue& queue = it->second;
  const Size size = queue.size;
  if (items < size.entries || !size.is_bulk()) {
    for (; items != 0; --items, yield_point()) pop(name, rows);
    return;
  }
  if (queue.leftovers_end != 0) {
    leftover_items_.remove(size_of(name, queue, queue.leftovers_end - queue.first));
    set_leftovers_end(name, queue, 0, rows);
  }
  set_kept(name, queue, false, rows);
  rows.erase_range(item_row(name, queue.first), item_row(name, queue.first + items));
  items_.remove(size);
  digest_ -= queue.digest;
  StoreQueues ended;
  ended.insert(queues_.extract(it));
  garbage_.add(std::move(ended), size);
}

void StoreTable::set_kept(std::string_view name, Queue& queue, bool is_kept, storage::WriteBatch& rows) {
  if (std::exchange(queue.is_kept, is_kept) == is_kept) return;
  yield_point();
  std::string row = prefix_ + "xq" + std::string(name);
  if (is_kept) {
    ++kept_queues_;
    digest_ += row_hash(row, {});
    rows.put(std::move(row), std::string());
  } else {
    --kept_queues_;
    digest_ -= row_hash(row, {});
    rows.erase(std::move(row));
  }
}

void StoreTable::keep_queue(std::string_view name, storage::WriteBatch& rows) {
  if (const auto it = queues_.find(name); it != queues_.end()) set_kept(name, it->second, true, rows);
}

void StoreTable::set_all_kept(bool is_kept, storage::WriteBatch& rows) {
  keys_.set_all_kept(is_kept, rows);
  for (auto& [name, queue] : queues_) set_kept(name, queue, is_kept, rows);
}

void StoreTable::erase_unkept(storage::WriteBatch& rows) {
  if (kept() == keys() + queues_.size()) return;
  if (kept() == 0) return clear(rows);
  keys_.erase_unkept(rows);
  for (auto next = queues_.begin(); next != queues_.end();)
    if (const auto it = next++; !it->second.is_kept) erase_items(it, it->second.items.size(), rows);
}

void StoreTable::set_created(std::optional<int64_t> wall_us, storage::WriteBatch& rows) {
  std::string row = prefix_ + 't';
  if (created_wall_us_) {
    digest_ -= row_hash(row, encode_int64(*created_wall_us_));
    rows.erase(row);
  }
  created_wall_us_ = wall_us;
  if (!wall_us) return;
  digest_ += row_hash(row, encode_int64(*wall_us));
  rows.put(std::move(row), encode_int64(*wall_us));
}

int64_t StoreTable::cache_id(const std::string& pattern) const {
  const auto it = patterns_.find(pattern);
  return it == patterns_.end() ? 0 : it->second;
}

void StoreTable::set_cache_id(const std::string& pattern, int64_t id, storage::WriteBatch& rows) {
  std::string row = prefix_ + 'c' + pattern;
  const auto [it, is_new] = patterns_.try_emplace(pattern);
  if (!is_new) digest_ -= row_hash(row, encode_int64(it->second));
  it->second = id;
  if (id == 0) ++revoked_patterns_;
  digest_ += row_hash(row, encode_int64(id));
  rows.put(std::move(row), encode_int64(id));
}

void StoreTable::revoke_pattern_of(std::string_view key, storage::WriteBatch& rows) {
  if (patterns_.empty()) return;
  const std::string pattern = tcpstore::pattern_of(key);
  if (cache_id(pattern) != 0) set_cache_id(pattern, 0, rows);
}

void StoreTable::set_port(const std::string& name, const Port& port, storage::WriteBatch& rows) {
  erase_port(name, rows);
  ports_.emplace(name, port);
  std::string row = prefix_ + 'p' + name;
  digest_ += row_hash(row, encode_port(port));
  rows.put(std::move(row), encode_port(port));
}

void StoreTable::erase_port(const std::string& name, storage::WriteBatch& rows) {
  const auto it = ports_.find(name);
  if (it == ports_.end()) return;
  std::string row = prefix_ + 'p' + name;
  digest_ -= row_hash(row, encode_port(it->second));
  ports_.erase(it);
  rows.erase(std::move(row));
}

void StoreTable::clear(storage::WriteBatch& rows) {
  const auto patterns = std::exchange(patterns_, {});
  const auto ports = std::exchange(ports_, {});
  erase_all(rows);
  for (const auto& [pattern, id] : patterns) set_cache_id(pattern, 0, rows);
  for (const auto& [name, port] : ports) set_port(name, port, rows);
}

void StoreTable::erase_all(storage::WriteBatch& rows) {
  // No row of another table begins with the prefix: a run of another length differs in its first bytes.
  std::string end = prefix_;
  end.push_back('\xff');
  rows.erase_range(prefix_, std::move(end));
  keys_.discard_all(garbage_);
  garbage_.add(std::exchange(queues_, {}), items_);
  patterns_.clear();
  ports_.clear();
  created_wall_us_.reset();
  kept_queues_ = revoked_patterns_ = 0;
  items_ = leftover_items_ = {};
  digest_ = 0;
}

bool StoreTable::load_kept(std::string_view name) {
  const auto it = name.starts_with('q') ? queues_.find(name.substr(1)) : queues_.end();
  if (it == queues_.end()) return false;
  it->second.is_kept = true;
  ++kept_queues_;
  return true;
}

bool StoreTable::load(std::string_view row, std::string_view value) {
  std::string_view rest = row.substr(prefix_.size());
  if (rest.empty()) return false;
  if (StoreKeys::owns_row(rest)) return keys_.load(rest, value);
  const char kind = rest[0];
  rest.remove_prefix(1);
  if (kind == 'q') {
    const auto length = cut_number<uint32_t>(rest);
    if (!length || rest.size() != *length + 8) return false;
    std::string name(rest.substr(0, *length));
    rest.remove_prefix(*length);
    Queue& queue = queues_[name];
    const uint64_t place = *cut_number<uint64_t>(rest);
    if (queue.items.empty())
      queue.first = place;
    else if (place != queue.first + queue.items.size())
      return false;
    add_item(name, queue, row, value);
    return true;
  }
  if (kind == 'c' && value.size() == 8) {
    std::string_view fields = value;
    const auto id = static_cast<int64_t>(*cut_number<uint64_t>(fields));
    patterns_.emplace(rest, id);
    if (id == 0) ++revoked_patterns_;
  } else if (kind == 'p' && value.size() >= 16) {
    std::string_view fields = value;
    Port& port = ports_[std::string(rest)];
    port.period = static_cast<int64_t>(*cut_number<uint64_t>(fields));
    port.renewed.us = static_cast<int64_t>(*cut_number<uint64_t>(fields));
    port.process = fields;
  } else if (kind == 't' && rest.empty() && value.size() == 8) {
    std::string_view fields = value;
    created_wall_us_ = static_cast<int64_t>(*cut_number<uint64_t>(fields));
  } else if (kind == 'y') {
    if (!load_leftover(rest, value)) return false;
  } else if (kind != 'x' || !value.empty() || !load_kept(rest)) {
    return false;
  }
  digest_ += row_hash(row, value);
  return true;
}

}  // namespace rallypoint::rendezvous
