// EtcdDatabaseWriter: writes a new database in etcd's format (etcd_database.h) from sorted pairs.
//
// Each bucket is a tree that grows from its leaves: a full leaf is appended to the file at once, and its
// first key goes to the level above. So the writer keeps one leaf and one branch per level of each bucket,
// however large the database becomes. Buckets may be filled in turns. The two heads are written last.
//
// Single-threaded. After an error the file must be thrown away.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "storage/snapshot/dump_file.h"

namespace rallypoint::storage {

class EtcdDatabaseWriter {
 public:
  /// Of the newer head. bbolt adds one with each transaction that writes.
  static constexpr uint64_t kTransaction = 1;
  /// etcd cannot defragment a database with a longer key.
  static constexpr size_t kKeyBytesMax = 32768;

  /// `file` is empty and outlives the writer.
  explicit EtcdDatabaseWriter(DumpFile& file);

  /// Makes the bucket exist, also if it gets no pair.
  void add_bucket(std::string_view name) { buckets_.try_emplace(std::string(name)); }
  /// Requires an added bucket, and a key that is neither empty nor too long, and above the bucket's last one.
  Status put(std::string_view bucket, std::string_view key, std::string_view value);
  /// Completes the file and syncs it.
  Status finish();

 private:
  struct Child {
    std::string first_key;
    uint64_t page = 0;
  };
  struct Tree {
    struct Sizes {
      uint32_t key = 0;
      uint32_t value = 0;
    };
    uint32_t element_flags = 0;
    std::vector<Sizes> sizes;  ///< of the pairs of the open leaf
    std::string pairs;         ///< their keys and values
    std::string last_key;
    std::vector<std::vector<Child>> levels;  ///< written pages that have no parent yet, leaves first
  };

  Status add_pair(Tree& tree, std::string_view key, std::string_view value);
  Status close_leaf(Tree& tree);
  /// Gives the first `count` pages of that level a parent.
  Status close_branch(Tree& tree, size_t level, size_t count);
  Status add_child(Tree& tree, size_t level, Child child);
  /// Returns the page of the root.
  Result<uint64_t> close_tree(Tree& tree);
  /// Returns its id.
  uint64_t begin_page(uint16_t flags, size_t count, size_t content_bytes);
  Status end_page();

  DumpFile& file_;
  std::string unwritten_;  ///< what follows the end of the file; whole pages between the calls
  std::map<std::string, Tree, std::less<>> buckets_;
};

}  // namespace rallypoint::storage
