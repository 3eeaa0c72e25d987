// PublishedPolicy hands immutable copies of the users and roles from the node loop to the net loops.
// Thread safe.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <mutex>
#include <utility>

#include "storage/auth/policy.h"

namespace rallypoint::server {

class PublishedPolicy {
 public:
  /// Publishes a copy and returns the previous one.
  std::shared_ptr<const auth::Policy> exchange(const auth::Policy& policy) {
    auto copy = std::make_shared<const auth::Policy>(policy);
    const std::lock_guard lock(mutex_);
    serial_ = policy.serial;
    return std::exchange(policy_, std::move(copy));
  }

  /// Never null.
  [[nodiscard]] std::shared_ptr<const auth::Policy> get() const {
    const std::lock_guard lock(mutex_);
    return policy_;
  }
  /// The serial of get(), without the lock.
  [[nodiscard]] uint64_t serial() const { return serial_; }

 private:
  mutable std::mutex mutex_;
  std::shared_ptr<const auth::Policy> policy_ = std::make_shared<auth::Policy>();
  std::atomic<uint64_t> serial_ = 0;
};

}  // namespace rallypoint::server
