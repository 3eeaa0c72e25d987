// AuditLog: the file of the option audit-log, with one JSON object per line.
//
// Any thread may add lines and never waits for the disk. A thread of the log writes them in batches. It opens
// the file for each batch, so the file can be rotated by renaming it. Lost lines are counted in a later line.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <functional>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "raft/base/status.h"

namespace rallypoint::server {

struct AuditRecord {
  std::string address;
  std::string user;       ///< Empty unless the client has proved to be this user.
  std::string claimed;    ///< The name of a password or a certificate that was not accepted.
  std::string run_token;  ///< The run whose token was used.
  std::string action;     ///< The RPC, or the method and the path.
  std::string objects;    ///< What add_object() has written.
  std::string result;

  /// Adds a key or a name that the request concerns.
  void add_object(std::string_view field, std::string_view value);
};

class AuditLog {
 public:
  static Result<std::shared_ptr<AuditLog>> open(const std::string& path);
  explicit AuditLog(std::string path);
  ~AuditLog() { close(); }

  void add(const AuditRecord& record);
  /// `hook` may add the last lines.
  void before_close(std::function<void()> hook) { before_close_ = std::move(hook); }
  /// Writes what waits. Later lines are dropped.
  void close();

 private:
  /// While this much waits for the disk, new lines are dropped.
  static constexpr size_t kWaitingBytesMax = 16 << 20;

  void run();
  /// Returns the number of bytes written.
  size_t append_to_file(std::string_view text);

  const std::string path_;
  std::function<void()> before_close_;
  std::mutex mutex_;
  std::condition_variable changed_;
  std::string waiting_;
  uint64_t dropped_ = 0;
  bool closed_ = false;
  std::thread thread_;
};

}  // namespace rallypoint::server
