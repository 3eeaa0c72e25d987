// StoreTable: the keys and queues of one attempt, in memory, with their rows.
//
// Rows (numbers big-endian, so that a table's rows lie together):
//   "w" run_length:u16 run attempt:u64 'k' key                            -> value
//   "w" run_length:u16 run attempt:u64 'q' name_length:u32 name place:u64 -> item
// From cluster version 3 on:
//   "w" run_length:u16 run attempt:u64 'c' pattern                        -> cache_id:u64, 0 = revoked
//   "w" run_length:u16 run attempt:u64 'p' port                           -> period:u64 renewed_us:u64 process
// From cluster version 5 on:
//   "w" run_length:u16 run attempt:u64 't'                                -> created_wall_us:u64
//   "w" run_length:u16 run attempt:u64 'x' 'k' key                        -> -, the key is kept
//   "w" run_length:u16 run attempt:u64 'x' 'q' name                       -> -, the queue is kept
// From cluster version 6 on:
//   "w" run_length:u16 run attempt:u64 'y' 'k' key                        -> -, the key is a leftover
//   "w" run_length:u16 run attempt:u64 'y' 'q' name                       -> place:u64 behind its leftovers
//
// Pure; owned by the worker store. Every change goes to the rows at once, in order: a batch may hold a row
// twice.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/engine/engine.h"

namespace rallypoint::rendezvous {

struct StringHash {
  using is_transparent = void;
  size_t operator()(std::string_view text) const { return std::hash<std::string_view>{}(text); }
};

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
  /// Of some keys and queue items.
  struct Size {
    size_t entries = 0;
    uint64_t bytes = 0;
    void add(const Size& more) { entries += more.entries, bytes += more.bytes; }
    void remove(const Size& less) { entries -= less.entries, bytes -= less.bytes; }
  };
  StoreTable(std::string run, uint64_t attempt);
  static std::string prefix_of(std::string_view run, uint64_t attempt);

  [[nodiscard]] uint64_t attempt() const { return attempt_; }
  /// Begins every row of the table; with a key behind it it is also what calls wait for.
  [[nodiscard]] const std::string& prefix() const { return prefix_; }
  [[nodiscard]] std::string wait_key(std::string_view key) const { return prefix_ + 'k' + std::string(key); }

  [[nodiscard]] const std::string* find(std::string_view key) const;
  [[nodiscard]] size_t queue_length(std::string_view name) const;
  [[nodiscard]] bool exists(std::string_view key) const {
    return find(key) != nullptr || queue_length(key) != 0;
  }
  [[nodiscard]] size_t keys() const { return keys_.size(); }
  [[nodiscard]] size_t queue_items() const { return items_; }
  [[nodiscard]] bool is_empty() const { return keys_.empty() && items_ == 0 && ports_.empty(); }
  [[nodiscard]] const auto& all() const { return keys_; }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }
  [[nodiscard]] uint64_t digest() const { return digest_; }
  /// ResourceExhausted if so much more would not fit. Leftovers do not count.
  [[nodiscard]] Status room_for(size_t entries, uint64_t bytes, const Limits& limits) const;

  void set(std::string_view key, std::string_view value, storage::WriteBatch& rows);
  bool erase(std::string_view key, storage::WriteBatch& rows);
  void push(std::string_view name, std::string_view item, storage::WriteBatch& rows);
  /// The queue must not be empty.
  std::string pop(std::string_view name, storage::WriteBatch& rows);
  /// Removes all keys and queues. Ports stay attached, and patterns are revoked.
  void clear(storage::WriteBatch& rows);
  /// Everything goes, rows included.
  void erase_all(storage::WriteBatch& rows);

  // A kept key or queue survives erase_unkept(). It stays kept when it is written again, until it is gone.
  /// These two do nothing if there is no such key or queue.
  void keep_key(std::string_view key, storage::WriteBatch& rows);
  void keep_queue(std::string_view name, storage::WriteBatch& rows);
  void keep_all(storage::WriteBatch& rows);
  /// The number of kept keys and queues.
  [[nodiscard]] size_t kept() const { return kept_; }
  /// Like clear(), except for what is kept.
  void erase_unkept(storage::WriteBatch& rows);

  // A leftover is a key or queue item that was there, and not kept, when the job ended. A key stops being one
  // when it is written.
  /// What mark_leftovers() would mark. O(n).
  [[nodiscard]] Size unkept() const;
  /// They replace any earlier ones.
  void mark_leftovers(storage::WriteBatch& rows);
  void erase_leftovers(storage::WriteBatch& rows);
  [[nodiscard]] const Size& leftovers() const { return leftovers_; }
  [[nodiscard]] bool is_leftover(std::string_view key) const;
  /// True if the table has leftovers, and would be empty without them.
  [[nodiscard]] bool has_only_leftovers() const {
    return leftovers_.entries != 0 && leftovers_.entries == keys_.size() + items_ && ports_.empty();
  }

  /// nullopt = the table has no such row. clear() and erase_all() remove it.
  [[nodiscard]] std::optional<int64_t> created_wall_us() const { return created_wall_us_; }
  void set_created(std::optional<int64_t> wall_us, storage::WriteBatch& rows);

  // Patterns of keys that agents cache (rendezvous/tcpstore/cache_rules.h). set() and erase() revoke them.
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
  struct Value {
    std::string bytes;
    bool is_kept = false;
    bool is_leftover = false;
  };
  struct Queue {
    std::deque<std::string> items;
    uint64_t first = 1;  ///< place of the oldest
    uint64_t leftovers_end = 0;  ///< the items before this place are leftovers; 0 = none is
    bool is_kept = false;
  };
  [[nodiscard]] std::string key_row(std::string_view key) const { return wait_key(key); }
  [[nodiscard]] std::string item_row(std::string_view name, uint64_t place) const;
  void revoke_pattern_of(std::string_view key, storage::WriteBatch& rows);
  /// Changes `flag`, which belongs to the key ('k') or queue ('q') of this name, and its row.
  void set_kept(bool& flag, bool is_kept, char kind, std::string_view name, storage::WriteBatch& rows);
  /// Takes what follows the 'x' of a row. False = it names no key or queue.
  bool load_kept(std::string_view name);
  /// Changes the mark, its row and leftovers_.
  void set_leftover(std::string_view key, Value& value, bool is_leftover, storage::WriteBatch& rows);
  /// Changes the mark and its row.
  void set_leftovers_end(std::string_view name, Queue& queue, uint64_t end, storage::WriteBatch& rows);
  /// Of the first `items` of the queue.
  static Size size_of(std::string_view name, const Queue& queue, size_t items);
  /// Takes what follows the 'y' of a row. False = it does not fit the keys and queues.
  bool load_leftover(std::string_view name, std::string_view value);

  std::string run_;
  uint64_t attempt_;
  std::string prefix_;
  std::unordered_map<std::string, Value, StringHash, std::equal_to<>> keys_;
  std::unordered_map<std::string, Queue, StringHash, std::equal_to<>> queues_;
  std::map<std::string, int64_t> patterns_;  ///< with their cache ids
  size_t revoked_patterns_ = 0;
  std::map<std::string, Port> ports_;
  std::optional<int64_t> created_wall_us_;
  size_t items_ = 0;
  size_t kept_ = 0;
  Size leftovers_;
  uint64_t bytes_ = 0;
  uint64_t digest_ = 0;
};

}  // namespace rallypoint::rendezvous
