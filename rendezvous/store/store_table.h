// StoreTable: the keys and queues of one attempt, in memory, with their rows.
//
// Rows (numbers big-endian, so that a table's rows lie together; store_keys.h has those of keys):
//   "w" run_length:u16 run attempt:u64 'q' name_length:u32 name place:u64 -> item
// From cluster version 3 on:
//   "w" run_length:u16 run attempt:u64 'c' pattern                        -> cache_id:u64, 0 = revoked
//   "w" run_length:u16 run attempt:u64 'p' port                           -> period:u64 renewed_us:u64 process
// From cluster version 5 on:
//   "w" run_length:u16 run attempt:u64 't'                                -> created_wall_us:u64
//   "w" run_length:u16 run attempt:u64 'x' 'q' name                       -> -, the queue is kept
// From cluster version 6 on:
//   "w" run_length:u16 run attempt:u64 'y' 'q' name                       -> place:u64 behind its leftovers
//
// Pure; owned by the worker store. Every change goes to the rows at once, in order: a batch may hold a row
// twice.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "rendezvous/store/store_keys.h"
#include "storage/engine/engine.h"

namespace rallypoint::rendezvous {

class StoreTable {
 public:
  static constexpr char kRowPrefix = 'w';
  /// Of one table; a write beyond them is refused, so that a worker can't fill the members' memory.
  struct Limits {
    size_t entries_max = 4 << 20;    ///< keys and queue items together
    uint64_t bytes_max = uint64_t{4} << 30;  ///< of keys, values and items: seven gloo groups of 8,192 ranks
  };
  /// A TCPStore port of a member that has clients (rendezvous/store/store_ports.h).
  struct Port {
    std::string process;
    int64_t period = 0;
    Instant renewed;
  };
  using Size = StoreSize;
  /// `is_incremental`: see store_keys.h.
  StoreTable(std::string run, uint64_t attempt, bool is_incremental = false);
  static std::string prefix_of(std::string_view run, uint64_t attempt);

  [[nodiscard]] uint64_t attempt() const { return attempt_; }
  /// Begins every row of the table; with a key behind it it is also what calls wait for.
  [[nodiscard]] const std::string& prefix() const { return prefix_; }
  [[nodiscard]] std::string wait_key(std::string_view key) const { return prefix_ + 'k' + std::string(key); }

  [[nodiscard]] const std::string* find(std::string_view key) const { return keys_.find(key); }
  [[nodiscard]] size_t queue_length(std::string_view name) const;
  /// The size of the largest item that the next `pops` pops can take, also if the leftovers end before them.
  [[nodiscard]] size_t largest_item_bytes(std::string_view name, size_t pops) const;
  [[nodiscard]] bool exists(std::string_view key) const {
    return find(key) != nullptr || queue_length(key) != 0;
  }
  [[nodiscard]] size_t keys() const { return keys_.size().entries; }
  [[nodiscard]] size_t queue_items() const { return items_.entries; }
  [[nodiscard]] bool is_empty() const { return keys() + queue_items() == 0 && ports_.empty(); }
  [[nodiscard]] std::unique_ptr<KeyListing> list() const { return keys_.list(); }
  [[nodiscard]] uint64_t bytes() const { return keys_.size().bytes + items_.bytes; }
  [[nodiscard]] uint64_t digest() const { return keys_.digest() + digest_; }
  /// ResourceExhausted if so much more would not fit. Leftovers do not count.
  [[nodiscard]] Status room_for(size_t entries, uint64_t bytes, const Limits& limits) const;

  void set(std::string_view key, std::string_view value, storage::WriteBatch& rows);
  /// A leftover counts as absent.
  void append(std::string_view key, std::string_view more, storage::WriteBatch& rows);
  bool erase(std::string_view key, storage::WriteBatch& rows);
  void push(std::string_view name, std::string_view item, storage::WriteBatch& rows);
  /// The queue must not be empty.
  std::string pop(std::string_view name, storage::WriteBatch& rows);
  /// Removes all keys and queues. Ports stay attached, and patterns are revoked.
  void clear(storage::WriteBatch& rows);
  /// Everything goes, rows included.
  void erase_all(storage::WriteBatch& rows);

  // What ends in bulk is out of sight at once, and the owner removes it in slices.
  [[nodiscard]] StoreGarbage& garbage() { return garbage_; }
  [[nodiscard]] bool has_dead_keys() const { return keys_.has_dead(); }
  void delete_dead_keys(int64_t& work, storage::WriteBatch& rows) { keys_.delete_dead(work, rows); }
  /// Changes the form of the rows, but not the digest.
  void set_incremental(bool is_incremental, storage::WriteBatch& rows) { keys_.set_incremental(is_incremental, rows); }

  // Only the table of attempt 0 has kept keys and leftovers, and it has no patterns.
  // A kept key or queue survives erase_unkept(). It stays kept when it is written again, until it is gone.
  /// These two do nothing if there is no such key or queue.
  void keep_key(std::string_view key, storage::WriteBatch& rows) { keys_.keep(key, rows); }
  void keep_queue(std::string_view name, storage::WriteBatch& rows);
  void set_all_kept(bool is_kept, storage::WriteBatch& rows);
  /// The number of kept keys and queues.
  [[nodiscard]] size_t kept() const { return keys_.kept().entries + kept_queues_; }
  /// Like clear(), except for what is kept.
  void erase_unkept(storage::WriteBatch& rows);

  // A leftover is a key or queue item that was there, and not kept, when the job ended. A key stops being one
  // when it is written.
  /// What mark_leftovers() would mark. It visits each queue.
  [[nodiscard]] Size unkept() const;
  /// An upper bound of the keys, blocks, queues and items that do not end in bulk, with the bytes of
  /// their names. The end of the job changes their rows one by one. It visits each queue.
  [[nodiscard]] Size ending_singly() const;
  /// They replace any earlier ones.
  void mark_leftovers(storage::WriteBatch& rows);
  void erase_leftovers(storage::WriteBatch& rows);
  [[nodiscard]] Size leftovers() const;
  [[nodiscard]] bool is_leftover(std::string_view key) const { return keys_.is_leftover(key); }
  /// True if the table has leftovers, and would be empty without them.
  [[nodiscard]] bool has_only_leftovers() const {
    const size_t entries = leftovers().entries;
    return entries != 0 && entries == keys() + queue_items() && ports_.empty();
  }

  /// nullopt = the table has no such row. clear() and erase_all() remove it.
  [[nodiscard]] std::optional<int64_t> created_wall_us() const { return created_wall_us_; }
  void set_created(std::optional<int64_t> wall_us, storage::WriteBatch& rows);

  // Patterns of keys that agents cache (rendezvous/tcpstore/cache_rules.h). Changing a key revokes its own.
  [[nodiscard]] const std::map<std::string, int64_t>& patterns() const { return patterns_; }
  [[nodiscard]] size_t revoked_patterns() const { return revoked_patterns_; }
  /// 0 = the pattern is unknown or revoked.
  [[nodiscard]] int64_t cache_id(const std::string& pattern) const;
  /// The pattern must not have been revoked. The id 0 revokes it.
  void set_cache_id(const std::string& pattern, int64_t id, storage::WriteBatch& rows);
  [[nodiscard]] std::string revocation_wait_key() const { return prefix_ + 'c'; }

  [[nodiscard]] const std::map<std::string, Port>& ports() const { return ports_; }
  void set_port(const std::string& name, const Port& port, storage::WriteBatch& rows);
  void erase_port(const std::string& name, storage::WriteBatch& rows);

  /// A row that begins with prefix(). False = malformed.
  bool load(std::string_view row, std::string_view value);
  /// Cuts run and attempt off a row's key. nullopt = malformed.
  static std::optional<std::pair<std::string, uint64_t>> cut_prefix(std::string_view& row);

 private:
  using Queue = StoreQueue;
  [[nodiscard]] std::string item_row(std::string_view name, uint64_t place) const;
  void revoke_pattern_of(std::string_view key, storage::WriteBatch& rows);
  void add_item(std::string_view name, Queue& queue, std::string_view row, std::string_view item);
  /// Removes the oldest `items` of the queue, and the queue with its last one.
  void erase_items(StoreQueues::iterator it, size_t items, storage::WriteBatch& rows);
  /// Changes the mark and its row.
  void set_kept(std::string_view name, Queue& queue, bool is_kept, storage::WriteBatch& rows);
  /// Takes what follows the 'x' of a row. False = it names no queue.
  bool load_kept(std::string_view name);
  /// Changes the mark and its row.
  void set_leftovers_end(std::string_view name, Queue& queue, uint64_t end, storage::WriteBatch& rows);
  /// Of the first `items` of the queue.
  static Size size_of(std::string_view name, const Queue& queue, size_t items);
  /// Takes what follows the 'y' of a row. False = it does not fit the queues.
  bool load_leftover(std::string_view name, std::string_view value);

  std::string run_;
  uint64_t attempt_;
  std::string prefix_;
  StoreKeys keys_;
  StoreQueues queues_;  ///< None is empty.
  std::map<std::string, int64_t> patterns_;  ///< with their cache ids
  size_t revoked_patterns_ = 0;
  std::map<std::string, Port> ports_;
  std::optional<int64_t> created_wall_us_;
  Size items_, leftover_items_;
  size_t kept_queues_ = 0;
  uint64_t digest_ = 0;  ///< without the keys
  StoreGarbage garbage_;
};

}  // namespace rallypoint::rendezvous
