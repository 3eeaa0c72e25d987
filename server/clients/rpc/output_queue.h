// OutputQueue: the bytes of one call or connection that wait to be written.
//
// Small pieces are copied together, so that they leave in one write. Large ones are kept by reference: an
// event for 300 watchers is in memory once, and queuing a large answer takes no time. Memory is released
// piece by piece, and within a very large piece if nothing else refers to it. An empty queue allocates
// nothing. One thread only.
#pragma once

#include <sys/mman.h>
#include <unistd.h>

#include <cstddef>
#include <list>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/bytes.h"

namespace rallypoint::server {

class OutputQueue {
 public:
  /// A piece of at least this size is kept by reference.
  static constexpr size_t kSharedBytesMin = 16 << 10;
  /// An exclusive piece of at least this size is released in steps. The allocator would use the pages of a
  /// smaller one again, and then pay for each page fault.
  static constexpr size_t kSteppedBytesMin = 8 << 20, kStepBytes = 1 << 20;

  [[nodiscard]] size_t size() const { return pieces_bytes_ + tail_.size() - consumed_; }
  [[nodiscard]] bool empty() const { return size() == 0; }
  /// With the consumed bytes that are still in memory.
  [[nodiscard]] size_t memory_bytes() const { return pieces_bytes_ + tail_.size() - released_; }

  /// The end of the queue. The caller may only append to it.
  std::string& tail() {
    if (tail_.size() >= kTailBytesMax) seal_tail();
    return tail_;
  }

  /// `is_exclusive` promises that nobody else will read these bytes, so the queue may destroy the consumed
  /// ones.
  void append(const Bytes& bytes, bool is_exclusive = false) {
    if (bytes.size() < kSharedBytesMin) {
      tail().append(bytes.view());
      return;
    }
    seal_tail();
    pieces_bytes_ += bytes.size();
    pieces_.push_back({bytes, is_exclusive && bytes.size() >= kSteppedBytesMin});
  }

  /// The next contiguous bytes. They are valid until the queue changes.
  [[nodiscard]] std::string_view front() const {
    return (pieces_.empty() ? std::string_view(tail_) : pieces_.front().bytes.view()).substr(consumed_);
  }

  /// Removes `count` bytes, at most those of front().
  void consume(size_t count) {
    consumed_ += count;
    if (!front().empty()) return release_step();
    consumed_ = released_ = 0;
    if (pieces_.empty()) {
      tail_.clear();
      if (tail_.capacity() > kTailBytesMax) tail_.shrink_to_fit();
    } else {
      pieces_bytes_ -= pieces_.front().bytes.size();
      pieces_.pop_front();
    }
  }

 private:
  static constexpr size_t kTailBytesMax = 64 << 10;

  struct Piece {
    Bytes bytes;
    bool is_stepped = false;
  };

  /// Returns consumed pages of the first piece to the kernel.
  void release_step() {
    if (consumed_ - released_ < kStepBytes || pieces_.empty() || !pieces_.front().is_stepped) return;
    static const auto page = static_cast<size_t>(::sysconf(_SC_PAGESIZE));
    void* first_page = const_cast<char*>(pieces_.front().bytes.data()) + released_;
    size_t bytes = consumed_ - released_;
    if (std::align(page, page, first_page, bytes) == nullptr) return;
    if (::madvise(first_page, bytes / page * page, MADV_DONTNEED) == 0) released_ = consumed_ - bytes % page;
  }

  void seal_tail() {
    if (tail_.empty()) return;
    pieces_bytes_ += tail_.size();
    pieces_.push_back({Bytes(std::exchange(tail_, {}))});
  }

  std::list<Piece> pieces_;  ///< precede tail_; none is empty
  std::string tail_;
  size_t pieces_bytes_ = 0;
  size_t consumed_ = 0;  ///< of the first piece, or of tail_ if there is none
  size_t released_ = 0;  ///< the part of consumed_ that is not in memory
};

}  // namespace rallypoint::server
