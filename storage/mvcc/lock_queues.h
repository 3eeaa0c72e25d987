// LockQueues: the keys that hold a lock or wait for one, by lock and in the order in which they get it.
//
// Clients build locks and elections from keys with a lease, and the store knows them only by their form:
//
//   NAME/LEASE    LEASE is the key's own lease in hex or decimal: etcd's recipes and its Lock service
//   /locks/NAME   the only key of its lock: Python's etcd3 and etcd3gw
//
// A range over NAME/ would find the same keys, but each use of a lock leaves a tombstone there until the next
// compaction. This index is derived from the keys, and no replicated rule reads it. Pure; KeyIndex owns it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>

namespace rallypoint::mvcc {

class LockQueues {
 public:
  /// Create revisions with their keys. It is never empty.
  using Queue = std::set<std::pair<int64_t, std::string_view>>;
  /// By "NAME/", or by the whole key if that is a lock by itself.
  using Queues = std::map<std::string, Queue, std::less<>>;

  /// Both ignore a key of another form. `key` must stay valid until it is removed.
  void add(std::string_view key, int64_t lease, int64_t create_revision);
  void remove(std::string_view key, int64_t lease, int64_t create_revision);
  [[nodiscard]] const Queues& queues() const { return queues_; }

 private:
  Queues queues_;
};

}  // namespace rallypoint::mvcc
