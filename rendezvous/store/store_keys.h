// StoreKeys: the keys of one StoreTable, with their rows. Rows follow the table's prefix:
//   'k' key                          -> value, or its head
//   'x' 'k' key                      -> -, the key is kept (from cluster version 5 on)
//   'y' 'k' key                      -> -, the key is a leftover (from 6 on)
// The incremental form, from cluster version 7 on, has three more:
//   'l' key_length:u32 key number:u32 -> a block of what was appended to the head; all but the last are full
//   'z' 'g'                          -> generation:u64 oldest_live:u64
//   'z' 'k' key                      -> the generation in which the key was written; no row = 0
//
// Generations let one row decide on many keys. While the row 'zg' exists, a key that is not kept has no row
// 'y'. It is ordinary if it is of the present generation, dead if it is older than oldest_live, and otherwise
// a leftover. No caller sees a dead key. Each member deletes their rows at its own pace, as in a compaction.
// The rows 'z' go when there are no more leftovers and dead keys.
//
// The digest does not depend on the form: it is that of the rows that cluster version 6 would have.
//
// Pure; owned by StoreTable.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "rendezvous/store/key_group.h"
#include "rendezvous/store/store_garbage.h"
#include "storage/engine/engine.h"

namespace rallypoint::rendezvous {

class StoreKeys {
 public:
  /// In the incremental form, an append writes at most this much of the old value again.
  static constexpr size_t kBlockBytes = 4096;

  StoreKeys(std::string prefix, bool is_incremental);
  StoreKeys(const StoreKeys&) = delete;
  StoreKeys& operator=(const StoreKeys&) = delete;

  [[nodiscard]] const std::string* find(std::string_view key) const;
  [[nodiscard]] bool is_leftover(std::string_view key) const;
  [[nodiscard]] StoreSize size() const { return size_where(0, 0); }
  [[nodiscard]] StoreSize kept() const { return size_where(kKept, kKept); }
  [[nodiscard]] StoreSize unkept() const { return size_where(kKept, 0); }
  [[nodiscard]] StoreSize leftovers() const { return size_where(kLeftover, kLeftover); }
  [[nodiscard]] uint64_t digest() const;
  [[nodiscard]] std::unique_ptr<KeyListing> list() const { return std::make_unique<KeyListing>(groups_); }

  // ---- one key (store_keys.cc) ----
  void set(std::string_view key, std::string_view value, storage::WriteBatch& rows);
  /// A leftover counts as absent.
  void append(std::string_view key, std::string_view more, storage::WriteBatch& rows);
  bool erase(std::string_view key, storage::WriteBatch& rows);
  /// Does nothing if there is no such key.
  void keep(std::string_view key, storage::WriteBatch& rows);
  /// These two take the name of a row without the prefix. Rows must be loaded in order. False = malformed.
  static bool owns_row(std::string_view name);
  bool load(std::string_view name, std::string_view value);

  // ---- many keys (store_generations.cc) ----
  /// The caller erases the rows.
  void discard_all(StoreGarbage& garbage);
  void erase_unkept(storage::WriteBatch& rows);
  void erase_leftovers(storage::WriteBatch& rows);
  /// Requires that there are no leftovers.
  void mark_leftovers(storage::WriteBatch& rows);
  /// See StoreTable::ending_singly().
  [[nodiscard]] StoreSize ending_singly() const;
  [[nodiscard]] bool has_dead() const { return !dead_.empty(); }
  /// Deletes dead keys as StoreGarbage::free() does. Then it ends the generations if nothing needs them.
  void delete_dead(int64_t& work, storage::WriteBatch& rows);
  /// These two are for changes of the cluster version, and may visit every key.
  void set_all_kept(bool is_kept, storage::WriteBatch& rows);
  void set_incremental(bool is_incremental, storage::WriteBatch& rows);

 private:
  using Iterator = KeyGroup::Iterator;
  /// A key's marks are the index of its group. It has both if a request with `keep` has read a leftover.
  using Marks = size_t;
  static constexpr Marks kOrdinary = 0, kKept = 1, kLeftover = 2;
  struct Place {
    Marks marks = kOrdinary;
    Iterator it;
  };

  [[nodiscard]] std::optional<Place> locate(std::string_view key) const;
  [[nodiscard]] StoreSize size_where(Marks mask, Marks marks) const;
  [[nodiscard]] std::string row_of(std::string_view kind, std::string_view key = {}) const;
  [[nodiscard]] std::string block_row(std::string_view key, size_t number) const;
  void add_ordinary(std::string_view key, std::string_view row, std::string_view value);
  Place set_marks(Place place, Marks marks, storage::WriteBatch& rows);
  void write_marks(std::string_view key, Marks before, Marks after, storage::WriteBatch& rows);
  void write_generation_of(std::string_view key, storage::WriteBatch& rows) const;
  /// Writes the whole value as its head. There must be no blocks.
  void write_head(Iterator it, storage::WriteBatch& rows) const;
  void erase_blocks(Iterator it, storage::WriteBatch& rows) const;
  /// Removes the key with all its rows but for its marks.
  void remove(KeyGroup& group, Iterator it, storage::WriteBatch& rows) const;
  bool load_block(std::string_view name, std::string_view block);
  bool load_mark(std::string_view key, Marks mark);

  void mark_each(Marks before, Marks after, storage::WriteBatch& rows);
  void erase_each(Marks marks, storage::WriteBatch& rows);
  void erase_unkept_leftovers(storage::WriteBatch& rows);
  std::shared_ptr<KeyGroup> take_group(Marks marks);
  /// Generation 0 erases the rows 'z'.
  void set_generations(uint64_t generation, uint64_t oldest_live, storage::WriteBatch& rows);
  bool load_generations(std::string_view value);
  bool load_generation_of(std::string_view key, std::string_view value);
  std::shared_ptr<KeyGroup>& group_to_load(uint64_t generation);

  std::string prefix_;
  bool is_incremental_;
  std::array<std::shared_ptr<KeyGroup>, 4> groups_;  ///< by marks; none is null
  std::vector<std::shared_ptr<KeyGroup>> dead_;      ///< A name is in at most one of all these groups.
  uint64_t generation_ = 0;                          ///< 0 = there are no rows 'z' and no dead keys
  uint64_t oldest_live_ = 0;                         ///< generation_, or the one before it
  uint64_t kept_digest_ = 0;                         ///< of the rows 'x'
};

}  // namespace rallypoint::rendezvous
