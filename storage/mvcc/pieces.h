// Pieces: a large answer that is built in slices. A single string would copy all of itself when it grows,
// which blocks the event loop for tens of milliseconds and doubles the memory. So the slices stay separate
// until the size is known, and are then joined a few at a time. Pure.
#pragma once

#include <cstddef>
#include <string>
#include <utility>
#include <vector>

namespace rallypoint::mvcc {

class Pieces {
 public:
  void add(std::string piece) {
    if (piece.empty()) return;
    piece.shrink_to_fit();  // so that size() is the memory in use
    fill(add_gap(), std::move(piece));
  }
  /// Leaves room for bytes that depend on what follows, such as a length. Returns the argument for fill().
  size_t add_gap() {
    pieces_.emplace_back();
    return pieces_.size() - 1;
  }
  void fill(size_t gap, std::string piece) {
    size_ += piece.size();
    pieces_[gap] = std::move(piece);
  }
  [[nodiscard]] size_t size() const { return size_; }

  /// Copies about `bytes_max` into the result. Returns true when it is complete. Nothing may be added between
  /// the first call and take().
  bool join(size_t bytes_max) {
    joined_.reserve(size_);
    for (const size_t before = joined_.size(); next_ < pieces_.size() && joined_.size() - before < bytes_max;)
      joined_ += std::exchange(pieces_[next_++], {});
    return next_ == pieces_.size();
  }
  /// Returns what was joined and leaves the object empty.
  std::string take() { return std::exchange(*this, {}).joined_; }

 private:
  std::vector<std::string> pieces_;
  size_t size_ = 0;
  size_t next_ = 0;  ///< the pieces before it are in joined_
  std::string joined_;
};

}  // namespace rallypoint::mvcc
