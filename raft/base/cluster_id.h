// The id of a cluster, and the form in which people see the ids of clusters and members.
#pragma once

#include <atomic>
#include <charconv>
#include <cstdint>
#include <memory>
#include <string>

#include "raft/base/units.h"

namespace rallypoint {

/// A founder opens its ports before the founders have agreed on an id. So all copies of this object share one
/// value, which is 0 until it is set once. Any thread may use it.
class ClusterId {
 public:
  ClusterId(uint64_t id = 0) : id_(std::make_shared<std::atomic<uint64_t>>(id)) {}
  operator uint64_t() const { return id_->load(std::memory_order_acquire); }
  void set(uint64_t id) const { id_->store(id, std::memory_order_release); }

 private:
  std::shared_ptr<std::atomic<uint64_t>> id_;
};

/// Hexadecimal, as `member list` prints it.
inline std::string id_text(uint64_t id) {
  char text[16];
  return {text, std::to_chars(text, text + sizeof text, id, 16).ptr};
}
inline std::string id_text(NodeId id) {
  return id_text(id.value());
}

}  // namespace rallypoint
