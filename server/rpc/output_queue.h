// OutputQueue: the bytes of one call or connection that wait to be written.
//
// Small pieces are copied together, so that they leave in one write. Large ones are kept by reference: an
// event for 300 watchers is in memory once, and queuing a large answer takes no time. Memory is released
// piece by piece. An empty queue allocates nothing. One thread only.
#pragma once

#include <cstddef>
#include <list>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/bytes.h"

namespace rallypoint::server {

class OutputQueue {
 public:
  /// A piece of at least this size is kept by reference.
  static constexpr size_t kSharedBytesMin = 16 << 10;

  [[nodiscard]] size_t size() const { return pieces_bytes_ + tail_.size() - consumed_; }
  [[nodiscard]] bool empty() const { return size() == 0; }
  /// A piece stays in memory until all of it is consumed.
  [[nodiscard]] size_t memory_bytes() const { return pieces_bytes_ + tail_.size(); }

  /// The end of the queue. The caller may only append to it.
  std::string& tail() {
    if (tail_.size() >= kTailBytesMax) seal_tail();
    return tail_;
  }

  void append(const Bytes& bytes) {
    if (bytes.size() < kSharedBytesMin) {
      tail().append(bytes.view());
      return;
    }
    seal_tail();
    pieces_bytes_ += bytes.size();
    pieces_.push_back(bytes);
  }

  /// The next contiguous bytes. They are valid until the queue changes.
  [[nodiscard]] std::string_view front() const {
    return (pieces_.empty() ? std::string_view(tail_) : pieces_.front().view()).substr(consumed_);
  }

  /// Removes `count` bytes, at most those of front().
  void consume(size_t count) {
    consumed_ += count;
    if (!front().empty()) return;
    consumed_ = 0;
    if (pieces_.empty()) {
      tail_.clear();
      if (tail_.capacity() > kTailBytesMax) tail_.shrink_to_fit();
    } else {
      pieces_bytes_ -= pieces_.front().size();
      pieces_.pop_front();
    }
  }

 private:
  static constexpr size_t kTailBytesMax = 64 << 10;

  void seal_tail() {
    if (tail_.empty()) return;
    pieces_bytes_ += tail_.size();
    pieces_.emplace_back(std::exchange(tail_, {}));
  }

  std::list<Bytes> pieces_;  ///< precede tail_; none is empty
  std::string tail_;
  size_t pieces_bytes_ = 0;
  size_t consumed_ = 0;  ///< of the first piece, or of tail_ if there is none
};

}  // namespace rallypoint::server
