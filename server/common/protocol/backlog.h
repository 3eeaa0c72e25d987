// Backlog: counts the bytes of a connection's messages that the node has not handled yet, so that the
// connection can stop reading (server/clients/rpc/submit_window.h). Each message carries its Part of the
// count.
//
// The connection's thread adds parts, and any thread may destroy one, also after the backlog is gone.
#pragma once

#include <atomic>
#include <cstddef>
#include <memory>

namespace rallypoint::server {

class Backlog {
  using Count = std::atomic<size_t>;
  struct Subtract {
    void operator()(Count* count) const { *count -= bytes; }
    std::shared_ptr<Count> owner;
    size_t bytes;
  };

 public:
  /// Counts until it is destroyed or reset.
  using Part = std::unique_ptr<Count, Subtract>;

  [[nodiscard]] Part add(size_t bytes) {
    if (count_ == nullptr) count_ = std::make_shared<Count>(0);
    *count_ += bytes;
    return {count_.get(), {count_, bytes}};
  }
  [[nodiscard]] size_t bytes() const { return count_ != nullptr ? count_->load() : 0; }

 private:
  std::shared_ptr<Count> count_;  ///< Most connections never need one.
};

}  // namespace rallypoint::server
