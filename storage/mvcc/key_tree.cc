#include "storage/mvcc/key_tree.h"

#include <algorithm>
#include <boost/sort/spreadsort/integer_sort.hpp>
#include <iterator>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"

namespace rallypoint::mvcc {
namespace {

template <class T>
auto iterator_at(std::vector<T>& values, size_t index) {
  return values.begin() + static_cast<std::ptrdiff_t>(index);
}

/// Moves the values from `first` on to the end of `to`.
template <class T>
void move_tail(std::vector<T>& from, size_t first, std::vector<T>& to) {
  std::move(iterator_at(from, first), from.end(), std::back_inserter(to));
  from.resize(first);
}

/// Sorting compares a few bytes of each key at a time, as a number. That spares it most cache misses.
struct SortedItem {
  static constexpr size_t kBytes = 7;
  uint64_t bytes = 0;  ///< the last is the number of those that the key has
  KeyTree::Item* item = nullptr;

  void read_key_at(size_t offset) {
    char part[kBytes + 1] = {};
    part[kBytes] = static_cast<char>(std::string_view(item->first).copy(part, kBytes, offset));
    bytes = big_endian_at<uint64_t>({part, sizeof part});
  }
  bool operator<(const SortedItem& other) const { return bytes < other.bytes; }
  uint64_t operator>>(unsigned bits) const { return bytes >> bits; }
};

void sort_by_key(std::vector<std::unique_ptr<KeyTree::Item>>& items) {
  std::vector<SortedItem> order(items.size());
  for (size_t i = 0; i < items.size(); ++i) order[i].item = items[i].release();
  // The keys of a group are equal up to the offset.
  std::vector<std::pair<std::span<SortedItem>, size_t>> groups = {{order, 0}};
  while (!groups.empty()) {
    const auto [group, offset] = groups.back();
    groups.pop_back();
    for (size_t i = 0; i < group.size(); ++i) {
      if (i + 16 < group.size()) prefetch_memory(group[i + 16].item->first.address());
      if (i + 8 < group.size()) prefetch_memory(std::string_view(group[i + 8].item->first).data() + offset);
      group[i].read_key_at(offset);
    }
    boost::sort::spreadsort::integer_sort(group.begin(), group.end());
    for (size_t first = 0, end = 0; first < group.size(); first = end) {
      while (end < group.size() && group[end].bytes == group[first].bytes) ++end;
      if (end - first > 1)
        groups.emplace_back(group.subspan(first, end - first), offset + SortedItem::kBytes);
    }
  }
  for (size_t i = 0; i < items.size(); ++i) items[i].reset(order[i].item);
}

}  // namespace

size_t KeyTree::Node::child_for(std::string_view key) const {
  const auto is_passed = [key](std::string_view separator) { return separator <= key; };
  return static_cast<size_t>(std::ranges::partition_point(separators, is_passed) - separators.begin());
}

size_t KeyTree::Node::first_item_from(std::string_view key) const {
  const auto is_before = [key](const auto& item) { return std::string_view(item->first) < key; };
  return static_cast<size_t>(std::ranges::partition_point(items, is_before) - items.begin());
}

void KeyTree::Node::record(int64_t difference, const Revision& at) {
  existing += difference;
  changed = std::max(changed, at);
}

void KeyTree::Node::split_child(size_t index) {
  Node& left = *children[index];
  auto right = std::make_unique<Node>();
  const size_t half = left.size() / 2;
  if (left.is_leaf()) {
    move_tail(left.items, half, right->items);
    for (const auto& item : right->items) right->record(item->second.exists() ? 1 : 0, left.changed);
    right->next_leaf = std::exchange(left.next_leaf, right.get());
    separators.emplace(iterator_at(separators, index), std::string_view(right->items.front()->first));
  } else {
    move_tail(left.children, half, right->children);
    move_tail(left.separators, half, right->separators);
    for (const auto& child : right->children) right->record(child->existing, child->changed);
    separators.insert(iterator_at(separators, index), std::move(left.separators.back()));
    left.separators.pop_back();
  }
  left.existing -= right->existing;
  children.insert(iterator_at(children, index + 1), std::move(right));
}

void KeyTree::Node::merge_child_with_next(size_t index) {
  Node& left = *children[index];
  Node& right = *children[index + 1];
  if (!left.is_leaf()) left.separators.push_back(std::move(separators[index]));
  move_tail(right.separators, 0, left.separators);
  move_tail(right.children, 0, left.children);
  move_tail(right.items, 0, left.items);
  left.next_leaf = right.next_leaf;
  left.record(right.existing, right.changed);
  separators.erase(iterator_at(separators, index));
  children.erase(iterator_at(children, index + 1));
}

KeyTree::KeyTree(size_t node_size_max) : node_size_max_(node_size_max), root_(std::make_unique<Node>()) {
  RALLY_CHECK(node_size_max >= 8, "node_size_max", node_size_max);
}

KeyTree::Iterator KeyTree::lower_bound(std::string_view key) const {
  const Node* node = root_.get();
  while (!node->is_leaf()) node = node->children[node->child_for(key)].get();
  return {node, node->first_item_from(key)};
}

struct KeyTree::Counter {
  /// A bound is absent if no key of the node lies beyond it.
  using Bound = std::optional<std::string_view>;

  void add(const Node& node, Bound from, Bound end) {
    if (!from && !end && node.changed < view) {
      result.keys += node.existing;
    } else if (node.is_leaf()) {
      add_items(node, from ? node.first_item_from(*from) : 0, end ? node.first_item_from(*end) : node.size());
    } else {
      const size_t first = from ? node.child_for(*from) : 0;
      const size_t last = end ? node.child_for(*end) : node.size() - 1;
      for (size_t i = first; i <= last && !result.stopped_at; ++i)
        add(*node.children[i], i == first ? from : Bound(), i == last ? end : Bound());
      result.work += node.size() / 4;
    }
  }

  void add_items(const Node& leaf, size_t first, size_t end) {
    if (first >= end) return;
    // One leaf is always counted, so that each call makes progress.
    if (std::exchange(has_counted_leaf, true) && result.work >= work_max) {
      result.stopped_at = leaf.items[first]->first;
      return;
    }
    for (size_t i = first; i < end; ++i)
      if (leaf.items[i]->second.visible_before(view) != nullptr) ++result.keys;
    result.work += end - first;
  }

  Revision view;
  size_t work_max = 0;
  bool has_counted_leaf = false;
  Count result;
};

KeyTree::Count KeyTree::count(std::string_view from, std::optional<std::string_view> end,
                              const Revision& view, size_t work_max) const {
  Counter counter{.view = view, .work_max = work_max};
  counter.add(*root_, from, end);
  return counter.result;
}

void KeyTree::assign(std::vector<std::unique_ptr<Item>> items) {
  RALLY_CHECK(root_->size() == 0, "size", root_->size());
  sort_by_key(items);
  size_t child_items_max = 1;
  while (child_items_max * node_size_max_ < items.size()) child_items_max *= node_size_max_;
  fill(*root_, items, child_items_max, nullptr);
}

/// Divides the items evenly among as few children as possible. Returns the last leaf.
KeyTree::Node* KeyTree::fill(Node& node, std::span<std::unique_ptr<Item>> items, size_t child_items_max,
                             Node* previous_leaf) {
  if (child_items_max == 1) {
    node.items.assign(std::make_move_iterator(items.begin()), std::make_move_iterator(items.end()));
    for (const auto& item : node.items) prefetch(*item);
    for (const auto& item : node.items)
      node.record(item->second.exists() ? 1 : 0, item->second.newest.revision());
    if (previous_leaf != nullptr) previous_leaf->next_leaf = &node;
    return &node;
  }
  for (size_t left = (items.size() + child_items_max - 1) / child_items_max; left > 0; --left) {
    const size_t count = items.size() / left;
    if (!node.children.empty()) node.separators.emplace_back(std::string_view(items.front()->first));
    Node& child = *node.children.emplace_back(std::make_unique<Node>());
    previous_leaf = fill(child, items.first(count), child_items_max / node_size_max_, previous_leaf);
    node.record(child.existing, child.changed);
    items = items.subspan(count);
  }
  return previous_leaf;
}

KeyTree::Item& KeyTree::insert(std::string_view key, const Version& newest) {
  if (root_->size() >= node_size_max_) {
    auto parent = std::make_unique<Node>();
    parent->record(root_->existing, root_->changed);
    parent->children.push_back(std::move(root_));
    root_ = std::move(parent);
  }
  // Full nodes are split on the way down, so that their parents always have room.
  for (Node* node = root_.get();;) {
    node->record(newest.is_tombstone ? 0 : 1, newest.revision());
    if (node->is_leaf())
      return **node->items.insert(iterator_at(node->items, node->first_item_from(key)),
                                  Item::make(key, newest));
    size_t index = node->child_for(key);
    if (node->children[index]->size() >= node_size_max_) {
      node->split_child(index);
      index = node->child_for(key);
    }
    node = node->children[index].get();
  }
}

void KeyTree::set_newest(Item& item, const Version& newest) {
  const bool existed = item.second.exists();
  item.second.newest = newest;
  if (item.second.exists() == existed) return;
  for (Node* node = root_.get();; node = node->children[node->child_for(item.first)].get()) {
    node->record(existed ? -1 : 1, newest.revision());
    if (node->is_leaf()) return;
  }
}

void KeyTree::erase(const Item& item) {
  RALLY_CHECK(!item.second.exists(), "revision", item.second.newest.main);
  erase_below(*root_, item);
  if (root_->children.size() == 1) root_ = std::exchange(root_->children.front(), nullptr);
}

void KeyTree::erase_below(Node& node, const Item& item) {
  if (node.is_leaf()) {
    const size_t index = node.first_item_from(item.first);
    RALLY_CHECK(index < node.size() && node.items[index].get() == &item, "index", index);
    node.items.erase(iterator_at(node.items, index));
    return;
  }
  const size_t index = node.child_for(item.first);
  erase_below(*node.children[index], item);
  if (node.children[index]->size() >= node_size_max_ / 4) return;
  const size_t left = index == 0 ? 0 : index - 1;
  node.merge_child_with_next(left);
  if (node.children[left]->size() > node_size_max_) node.split_child(left);
}

}  // namespace rallypoint::mvcc
