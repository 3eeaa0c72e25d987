#include "storage/mvcc/lock_queues.h"

#include <charconv>

namespace rallypoint::mvcc {
namespace {

/// Returns the name of the key's queue, or an empty text.
std::string_view lock_queue_of(std::string_view key, int64_t lease) {
  const size_t slash = key.rfind('/');
  if (slash == std::string_view::npos) return {};
  const char* const end = key.data() + key.size();
  for (const int base : {16, 10}) {
    int64_t number = 0;
    if (std::from_chars(key.data() + slash + 1, end, number, base).ptr == end && number == lease)
      return key.substr(0, slash + 1);
  }
  return key.starts_with("/locks/") ? key : std::string_view();
}

}  // namespace

void LockQueues::add(std::string_view key, int64_t lease, int64_t create_revision) {
  if (const std::string_view name = lock_queue_of(key, lease); !name.empty())
    queues_[std::string(name)].emplace(create_revision, key);
}

void LockQueues::remove(std::string_view key, int64_t lease, int64_t create_revision) {
  const std::string_view name = lock_queue_of(key, lease);
  if (name.empty()) return;
  const auto queue = queues_.find(name);
  queue->second.erase({create_revision, key});
  if (queue->second.empty()) queues_.erase(queue);
}

}  // namespace rallypoint::mvcc
