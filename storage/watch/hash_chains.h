// HashChains: an intrusive hash table. Its elements are owned elsewhere and carry their own chain pointer, so an element
// costs one bucket (8 to 16 bytes) beyond itself; hundreds of thousands of idle watchers are what this is for.
//
// It grows by one bucket at a time (linear hashing), because moving a million elements at once would block the thread.
//
// Pure. The order of iteration depends only on what was put in and when.
#pragma once

#include <bit>
#include <cstddef>
#include <utility>
#include <vector>

namespace rallypoint::watch {

/// `T` has hash() and a pointer `Next` that is the table's.
template <class T, T* T::*Next>
class HashChains {
 public:
  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] bool empty() const { return size_ == 0; }

  /// The first with that hash that `is` accepts; null = none.
  template <class Is>
  [[nodiscard]] T* find(size_t hash, Is&& is) const {
    if (size_ == 0) return nullptr;
    for (T* item = buckets_[bucket_of(hash)]; item != nullptr; item = item->*Next)
      if (item->hash() == hash && is(*item)) return item;
    return nullptr;
  }
  template <class Visit>
  void for_each(size_t hash, Visit&& visit) const {
    if (size_ == 0) return;
    for (T* item = buckets_[bucket_of(hash)]; item != nullptr; item = item->*Next)
      if (item->hash() == hash) visit(*item);
  }
  /// `visit` may take out (and destroy) the element that it is given, and no other.
  template <class Visit>
  void for_each(Visit&& visit) const {
    for (size_t bucket = 0; bucket < buckets(); ++bucket) for_each_in(bucket, visit);
  }
  /// The same for one bucket. The table may change between two calls: elements only move to later buckets, so a walk over
  /// all buckets misses none that stays in the table. It may meet one again.
  template <class Visit>
  void for_each_in(size_t bucket, Visit&& visit) const {
    for (T* item = buckets_[bucket]; item != nullptr;) visit(*std::exchange(item, item->*Next));
  }
  [[nodiscard]] size_t buckets() const { return buckets_.size(); }
  void insert(T& item) {
    if (size_ >= buckets_.size()) grow();
    push(item);
    ++size_;
  }
  /// `item` is in the table.
  void erase(T& item) {
    T** place = &buckets_[bucket_of(item.hash())];
    while (*place != &item) place = &((*place)->*Next);
    *place = item.*Next;
    --size_;
  }

 private:
  void push(T& item) {
    T*& first = buckets_[bucket_of(item.hash())];
    item.*Next = first;
    first = &item;
  }
  [[nodiscard]] size_t bucket_of(size_t hash) const {
    const size_t span = std::bit_ceil(buckets_.size()), bucket = hash & (span - 1);
    return bucket < buckets_.size() ? bucket : bucket - span / 2;
  }
  /// The new bucket takes its elements from the one that has held them so far.
  void grow() {
    const size_t added = buckets_.size();
    buckets_.push_back(nullptr);
    for (T* item = std::exchange(buckets_[added - std::bit_floor(added)], nullptr); item != nullptr;) push(*std::exchange(item, item->*Next));
  }

  std::vector<T*> buckets_;
  size_t size_ = 0;
};

}  // namespace rallypoint::watch
