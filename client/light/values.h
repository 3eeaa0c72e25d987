// The options and results of the light API (client/light/client.h). Keys and values may hold any bytes.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "client/options.h"
#include "raft/base/reason.h"
#include "raft/base/status.h"

namespace rallypoint::light {

using client::ConnectionEvent;
using client::ConnectionState;
using client::Credentials;
using client::Hooks;
using client::LogLevel;
using client::TlsOptions;
using rallypoint::Code;
using rallypoint::Reason;
using rallypoint::reason_name;
using rallypoint::Result;
using rallypoint::Status;

/// Every std::chrono duration converts to this.
using Seconds = std::chrono::duration<double>;
/// As a timeout, this means none. A timeout of zero never means that.
inline constexpr Seconds kForever = Seconds::max();

struct Options {
  /// host:port, http://host:port, https://host:port or unix://path. List all members.
  std::vector<std::string> endpoints = {"127.0.0.1:2379"};
  /// For each call, including its retries.
  Seconds timeout = Seconds(10);
  TlsOptions tls = {};
  Credentials credentials = {};
  Hooks hooks = {};
};

struct KeyValue {
  std::string key;
  std::string value;
  int64_t create_revision = 0;
  int64_t mod_revision = 0;
  int64_t version = 0;  ///< The number of puts since the key was created.
  int64_t lease = 0;    ///< 0 means none.
};

/// The result of a range, put or delete.
struct Response {
  int64_t revision = 0;         ///< The store's revision after the call.
  std::vector<KeyValue> pairs;  ///< What a range found, or what a write with `prev_kv` replaced.
  int64_t count = 0;            ///< The keys in the range regardless of the limit, or the deleted keys.
  bool more = false;            ///< The limit has cut the range short.
};

enum class SortBy { kKey, kVersion, kCreateRevision, kModRevision, kValue };

struct GetOptions {
  bool prefix = false;         ///< Selects all keys that start with the key.
  std::string range_end = {};  ///< Selects [key, range_end), unless `prefix` is set.
  int64_t revision = 0;        ///< 0 means the latest. A compacted or future one is OutOfRange.
  int64_t limit = 0;           ///< 0 means none.
  bool serializable = false;   ///< Reads the member's own state, which may be old. It needs no quorum.
  bool keys_only = false;
  bool count_only = false;
  SortBy sort_by = SortBy::kKey;
  bool descending = false;
};

struct PutOptions {
  int64_t lease = 0;  ///< The key is deleted when this lease ends.
  bool prev_kv = false;
  bool keep_value = false;  ///< Changes only the lease of an existing key.
  bool keep_lease = false;  ///< Changes only the value of an existing key.
};

struct DeleteOptions {
  bool prefix = false;
  std::string range_end = {};
  bool prev_kv = false;
};

struct WatchOptions {
  bool prefix = false;
  std::string range_end = {};
  int64_t start_revision = 0;  ///< 0 means the next change.
  bool prev_kv = false;        ///< Fills Event::previous.
  bool puts = true;
  bool deletes = true;
};

struct Event {
  bool is_delete = false;
  KeyValue pair;  ///< A delete has only the key and mod_revision.
  std::optional<KeyValue> previous;
};
using Events = std::vector<Event>;

struct LockOptions {
  /// The lock of a process that has died is free after this time. It is rounded up to whole seconds.
  Seconds ttl = Seconds(10);
  /// The longest wait for the lock. At least 100 ms are used, so that zero takes a lock that is free.
  Seconds timeout = kForever;
};

}  // namespace rallypoint::light
