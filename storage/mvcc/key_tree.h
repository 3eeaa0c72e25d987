// KeyTree holds the entries of the key index in the order of their keys. It is a B+ tree that can count,
// because each page of a list must state how many keys the rest of its range has.
//
// Each node knows how many keys exist below it, and when one of them was last created or deleted. A count
// takes the number of every node that has not changed since the reader's revision, and looks into the others.
// So its cost grows with the keys that came or went since then, and not with the size of the range.
//
// An item keeps its address until it is erased. Each insert() and erase() invalidates the iterators.
// Pure; owned by KeyIndex.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/prefetch.h"
#include "storage/mvcc/key_entry.h"

namespace rallypoint::mvcc {

class KeyTree {
 public:
  using Item = KeyItem;

 private:
  struct Node {
    int64_t existing = 0;
    Revision changed;                             ///< No key below was created or deleted after it.
    std::vector<std::unique_ptr<Item>> items;     ///< Only leaves have them.
    Node* next_leaf = nullptr;                    ///< Only leaves have one.
    std::vector<std::unique_ptr<Node>> children;  ///< Leaves have none.
    std::vector<std::string> separators;          ///< keys of child i < separators[i] <= keys of child i + 1

    [[nodiscard]] bool is_leaf() const { return children.empty(); }
    [[nodiscard]] size_t size() const { return items.size() + children.size(); }
    [[nodiscard]] size_t child_for(std::string_view key) const;
    [[nodiscard]] size_t first_item_from(std::string_view key) const;
    void record(int64_t difference, const Revision& at);
    void split_child(size_t index);
    void merge_child_with_next(size_t index);
  };

 public:
  class Iterator {
   public:
    const Item& operator*() const { return *leaf_->items[index_]; }
    const Item* operator->() const { return &**this; }
    Iterator& operator++() {
      // Items lie in the order of their creation, so each would be a cache miss.
      const Iterator ahead(leaf_, index_ + 8);
      const size_t index = ahead.leaf_ == leaf_ ? ahead.index_ : index_ + 8 - leaf_->items.size();
      if (ahead.leaf_ != nullptr && index < ahead.leaf_->items.size()) prefetch(*ahead.leaf_->items[index]);
      return *this = Iterator(leaf_, index_ + 1);
    }
    bool operator==(const Iterator&) const = default;

   private:
    friend KeyTree;
    Iterator() = default;
    Iterator(const Node* leaf, size_t index)
        : leaf_(index < leaf->items.size() ? leaf : leaf->next_leaf), index_(leaf_ == leaf ? index : 0) {}

    const Node* leaf_ = nullptr;
    size_t index_ = 0;
  };

  struct Count {
    int64_t keys = 0;
    size_t work = 0;                             ///< about the number of keys that were visited
    std::optional<std::string_view> stopped_at;  ///< the first key that is not counted yet
  };

  /// `node_size_max` is at least 8. Tests choose a small one to get a deep tree.
  explicit KeyTree(size_t node_size_max = 64);

  [[nodiscard]] Iterator lower_bound(std::string_view key) const;
  [[nodiscard]] Iterator begin() const { return lower_bound({}); }
  [[nodiscard]] Iterator end() const { return {}; }
  /// The number of keys whose newest version is no tombstone.
  [[nodiscard]] size_t existing() const { return static_cast<size_t>(root_->existing); }
  /// Counts the keys of [from, end) that existed just before `view`. It stops soon after `work_max`.
  [[nodiscard]] Count count(std::string_view from, std::optional<std::string_view> end, const Revision& view,
                            size_t work_max) const;

  /// Fills an empty tree, much faster than insert(). The keys must differ, and may be in any order.
  void assign(std::vector<std::unique_ptr<Item>> items);
  /// Adds a key that is not in the tree.
  Item& insert(std::string_view key, const Version& newest);
  /// Nothing else may change an item's newest version, or the counts would be wrong.
  void set_newest(Item& item, const Version& newest);
  /// Destroys an item whose newest version is a tombstone.
  void erase(const Item& item);

 private:
  static void prefetch(const Item& item) {
    prefetch_memory(&item);
    prefetch_memory(item.first.address());
  }
  Node* fill(Node& node, std::span<std::unique_ptr<Item>> items, size_t child_items_max, Node* previous_leaf);
  struct Counter;
  void erase_below(Node& node, const Item& item);

  size_t node_size_max_;
  std::unique_ptr<Node> root_;  ///< All other nodes are at least a quarter full.
};

}  // namespace rallypoint::mvcc
