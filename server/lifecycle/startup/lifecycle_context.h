// What the states of a Lifecycle share: the process, its tools, and what it tells its owner and the operator.
// The Lifecycle owns the context, which outlives each state. One thread uses it.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/founding/survey.h"
#include "server/lifecycle/migration/etcd_marker.h"

namespace rallypoint::server {

/// Further callers and guests are asked when they call again.
inline constexpr size_t kCallerUrlsMax = 16;

/// What a running node has noticed since it was last asked.
struct NodeNews {
  /// Notes the guest of a query. Returns true if that also asks the leader of `own` to add it.
  bool take_query(const pb::JoinRequest& query, const pb::ClusterAnswer& own);
  [[nodiscard]] bool ends_member() const { return removal || is_rolled_back || is_contradicted; }

  std::vector<std::string> callers;  ///< the URLs of members of other clusters that have dialled this process
  std::vector<std::string> guests;   ///< the URLs of processes that want to be asked; they wake nobody
  bool was_refused = false;
  bool is_rolled_back = false;
  bool is_contradicted = false;
  std::optional<std::string> removal;  ///< who said so
};

struct LifecycleTools {
  Storage storage;
  std::function<uint64_t()> random;                                       ///< never 0
  std::function<bool(const std::string&, const std::string&)> same_port;  ///< see Enrollment::Inputs
  /// Leaves out the steps that an operator has named, while `recover` applies the log. It may be null.
  std::function<Result<std::unique_ptr<ApplyGuard>>()> open_guard = nullptr;
  std::string join_secret = {};
  std::function<int64_t()> unix_time =
      nullptr;  ///< in seconds; if it is null, a request to recover never ends
  /// These two serve --restore-from (server/lifecycle/recovery/backup_finder.h,
  /// server/lifecycle/recovery/restore.h).
  std::function<std::vector<pb::BackupOffer>()> find_backups = nullptr;
  std::function<Status(const std::string& file)> restore = nullptr;
  /// The wall clock by which the revision jumps. If it is null, it always shows 0.
  std::function<int64_t()> unix_us = nullptr;
};

struct LifecycleVerdict {
  enum class Kind : uint8_t {
    kGoOn,  ///< Give the node description(), advice() and cluster_id(), which may have changed.
    kRestart,
    kLeave,  ///< The process ends with success.
    kFail,
  };
  static LifecycleVerdict failure(Status error) { return {Kind::kFail, std::move(error)}; }

  Kind kind = Kind::kGoOn;
  Status error = {};
};

struct LifecycleContext {
  /// `next` runs in Lifecycle::finish(), while the present state still exists. It may be null.
  LifecycleVerdict restart_after(std::function<Status()> next);
  /// Logs `line` unless it was the last one.
  void log_advice(const std::string& line, bool is_normal = false);
  [[nodiscard]] int64_t unix_time() const { return tools.unix_time ? tools.unix_time() : 0; }
  [[nodiscard]] int64_t unix_us() const { return tools.unix_us ? tools.unix_us() : 0; }
  [[nodiscard]] EtcdMarker marker() const { return {options, fs}; }
  /// True if an operator's request waits in the directory.
  [[nodiscard]] bool has_request() const;

  const Options& options;
  const std::string& dir;
  storage::FileSystem& fs;
  const LifecycleTools tools;
  const uint64_t process = tools.random();
  unsigned wanted_size = 0;
  bool is_running = false;  ///< The owner has taken the node.
  std::function<Status()> change = nullptr;
  Advice advice = {};
  std::string logged_advice = {};
};

}  // namespace rallypoint::server
