// SharedMap and SharedSet: ordered containers whose copies share their memory. A copy takes O(1), and a
// change takes O(log n) and leaves all copies as they are.
//
// They are AVL trees of immutable nodes, and a change makes new nodes along one path. So each thread may use
// a copy of its own without a lock. A change invalidates the iterators of the changed copy. Pure.
#pragma once

#include <algorithm>
#include <array>
#include <cstddef>
#include <iterator>
#include <memory>
#include <type_traits>
#include <utility>

#include "raft/base/check.h"

namespace rallypoint::auth {

/// Lookups take any type that can be compared with a Key.
template <class Key, class Entry>
class SharedTree {
  struct Node;
  using Link = std::shared_ptr<const Node>;
  struct Node {
    std::shared_ptr<const Entry> entry;  ///< It is apart, so that a new path copies no key.
    Link left;
    Link right;
    int height = 1;
  };

 public:
  class Iterator {
   public:
    const Entry& operator*() const { return *path_[depth_ - 1]->entry; }
    const Entry* operator->() const { return &**this; }
    Iterator& operator++() {
      for (const Node* node = path_[--depth_]->right.get(); node != nullptr; node = node->left.get())
        path_[depth_++] = node;
      return *this;
    }
    bool operator==(std::default_sentinel_t) const { return depth_ == 0; }

   private:
    friend SharedTree;
    /// The nodes that are still to be visited, with their right subtrees. A higher tree has over 2^33 nodes.
    std::array<const Node*, 48> path_{};
    size_t depth_ = 0;
  };

  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] bool empty() const { return size_ == 0; }
  /// True if both are copies of one tree. Equal trees that were built separately are not.
  [[nodiscard]] bool is_copy_of(const SharedTree& other) const { return root_ == other.root_; }

  [[nodiscard]] Iterator begin() const {
    return first_where([](const Key&) { return true; });
  }
  [[nodiscard]] std::default_sentinel_t end() const { return {}; }
  [[nodiscard]] Iterator lower_bound(const auto& key) const {
    return first_where([&](const Key& other) { return other >= key; });
  }
  /// Returns the last entry whose key is not above this one, or null.
  [[nodiscard]] const Entry* last_up_to(const auto& key) const {
    const Entry* found = nullptr;
    for (const Node* node = root_.get(); node != nullptr;) {
      const bool is_above = key_of(*node->entry) > key;
      if (!is_above) found = node->entry.get();
      node = (is_above ? node->left : node->right).get();
    }
    return found;
  }
  /// Returns null if there is none. The entry lives until it is replaced or erased.
  [[nodiscard]] const Entry* find(const auto& key) const {
    const Node* node = find_node(key);
    return node == nullptr ? nullptr : node->entry.get();
  }
  [[nodiscard]] bool contains(const auto& key) const { return find(key) != nullptr; }
  /// Returns the value of a map. Requires contains(key).
  [[nodiscard]] const auto& at(const auto& key) const {
    const Entry* entry = find(key);
    RALLY_CHECK(entry != nullptr);
    return entry->second;
  }

  /// True if `holds` is true for all entries that are not shared with `other`. It skips shared subtrees, so
  /// it takes O(log² n) for each change between two copies.
  bool all_unshared(const SharedTree& other, const auto& holds) const {
    return other.all_unshared_below(root_.get(), holds);
  }

  /// Adds the entry, or replaces the one that has its key.
  void put(Entry entry) { root_ = with(root_, std::make_shared<const Entry>(std::move(entry))); }
  /// Returns false if there is no such entry.
  bool erase(const auto& key) {
    if (!contains(key)) return false;
    root_ = without(root_, key);
    --size_;
    return true;
  }

 private:
  using EntryLink = std::shared_ptr<const Entry>;

  static const Key& key_of(const Entry& entry) {
    if constexpr (std::is_same_v<Key, Entry>)
      return entry;  // NOLINT(bugprone-return-const-ref-from-parameter): The caller keeps the entry.
    else
      return entry.first;
  }
  static int height_of(const Link& tree) { return tree == nullptr ? 0 : tree->height; }

  const Node* find_node(const auto& key) const {
    for (const Node* node = root_.get(); node != nullptr;) {
      const auto order = key <=> key_of(*node->entry);
      if (order == 0) return node;
      node = (order < 0 ? node->left : node->right).get();
    }
    return nullptr;
  }
  bool all_unshared_below(const Node* foreign, const auto& holds) const {
    if (foreign == nullptr) return true;
    const Node* own = find_node(key_of(*foreign->entry));
    if (own == foreign) return true;
    return ((own != nullptr && own->entry == foreign->entry) || holds(*foreign->entry)) &&
           all_unshared_below(foreign->left.get(), holds) && all_unshared_below(foreign->right.get(), holds);
  }

  /// `is_reached` must hold for all keys from some key on.
  Iterator first_where(const auto& is_reached) const {
    Iterator it;
    for (const Node* node = root_.get(); node != nullptr;) {
      const bool is_ahead = is_reached(key_of(*node->entry));
      if (is_ahead) it.path_[it.depth_++] = node;
      node = (is_ahead ? node->left : node->right).get();
    }
    return it;
  }

  static Link join(Link left, EntryLink entry, Link right) {
    const int height = 1 + std::max(height_of(left), height_of(right));
    return std::make_shared<const Node>(Node{std::move(entry), std::move(left), std::move(right), height});
  }
  /// Like join(), for subtrees whose heights may differ by 2.
  static Link join_balanced(Link left, EntryLink entry, Link right) {
    if (height_of(left) > height_of(right) + 1) {
      const Link& inner = left->right;
      if (height_of(left->left) >= height_of(inner))
        return join(left->left, left->entry, join(inner, entry, right));
      return join(join(left->left, left->entry, inner->left), inner->entry, join(inner->right, entry, right));
    }
    if (height_of(right) > height_of(left) + 1) {
      const Link& inner = right->left;
      if (height_of(right->right) >= height_of(inner))
        return join(join(left, entry, inner), right->entry, right->right);
      return join(join(left, entry, inner->left), inner->entry,
                  join(inner->right, right->entry, right->right));
    }
    return join(std::move(left), std::move(entry), std::move(right));
  }

  Link with(const Link& tree, const EntryLink& entry) {
    if (tree == nullptr) {
      ++size_;
      return join(nullptr, entry, nullptr);
    }
    const auto order = key_of(*entry) <=> key_of(*tree->entry);
    if (order < 0) return join_balanced(with(tree->left, entry), tree->entry, tree->right);
    if (order > 0) return join_balanced(tree->left, tree->entry, with(tree->right, entry));
    return join(tree->left, entry, tree->right);
  }
  /// Requires that the tree has the key.
  static Link without(const Link& tree, const auto& key) {
    const auto order = key <=> key_of(*tree->entry);
    if (order < 0) return join_balanced(without(tree->left, key), tree->entry, tree->right);
    if (order > 0) return join_balanced(tree->left, tree->entry, without(tree->right, key));
    if (tree->right == nullptr) return tree->left;
    const Node* next = tree->right.get();
    while (next->left != nullptr) next = next->left.get();
    return join_balanced(tree->left, next->entry, without(tree->right, key_of(*next->entry)));
  }

  Link root_;
  size_t size_ = 0;
};

template <class Key, class Value>
using SharedMap = SharedTree<Key, std::pair<Key, Value>>;
template <class Key>
using SharedSet = SharedTree<Key, Key>;

}  // namespace rallypoint::auth
