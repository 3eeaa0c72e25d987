#include "server/clients/api/audit_log.h"

#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <system_error>

#include "raft/base/json_string.h"
#include "raft/base/visible_text.h"
#include "server/clients/api/text.h"
#include "server/common/obs/logging.h"
#include "server/common/protocol/v2_json.h"

namespace rallypoint::server {
namespace {

/// A longer text of a client is cut, and ends with three dots.
constexpr size_t kAuditTextBytesMax = 1024;
constexpr std::chrono::milliseconds kAuditBatchInterval{20};

int open_audit_file(const std::string& path) {
  return ::open(path.c_str(), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NONBLOCK, 0600);
}

void append_audit_field(std::string& line, std::string_view name, std::string_view text) {
  line.append("\"").append(name).append("\":");
  if (text.size() <= kAuditTextBytesMax) return append_json_string(line, text);
  append_json_string(line, std::string(text.substr(0, kAuditTextBytesMax)) + "...");
}

std::string begin_audit_line() {
  return R"({"time":")" + to_rfc3339(wall_time_unix_ns()) + '"';
}

}  // namespace

void AuditRecord::add_object(std::string_view field, std::string_view value) {
  objects += objects.empty() ? "{" : ",{";
  append_audit_field(objects, field, value);
  objects += '}';
}

Result<std::shared_ptr<AuditLog>> AuditLog::open(const std::string& path) {
  const int file = open_audit_file(path);
  if (file < 0)
    return Status::invalid_argument("--audit-log: cannot write " + path + ": " +
                                    std::generic_category().message(errno));
  ::close(file);
  return std::make_shared<AuditLog>(path);
}

AuditLog::AuditLog(std::string path) : path_(std::move(path)), thread_([this] { run(); }) {}

void AuditLog::add(const AuditRecord& record) {
  std::string line = begin_audit_line();
  const std::pair<std::string_view, std::string_view> fields[] = {
      {"address", record.address},     {"user", record.user},     {"claimed", record.claimed},
      {"run_token", record.run_token}, {"action", record.action}, {"result", record.result}};
  for (const auto& [name, text] : fields)
    if (!text.empty()) append_audit_field(line += ',', name, text);
  if (!record.objects.empty()) line += R"(,"objects":[)" + record.objects + ']';
  line = visible_lines(line) + "}\n";  // People read the file on a terminal.

  const std::lock_guard lock(mutex_);
  if (waiting_.size() >= kWaitingBytesMax) {
    ++dropped_;
    return;
  }
  if (waiting_.empty()) changed_.notify_one();
  waiting_ += line;
}

void AuditLog::close() {
  if (before_close_) std::exchange(before_close_, nullptr)();
  {
    const std::lock_guard lock(mutex_);
    closed_ = true;
  }
  changed_.notify_one();
  if (thread_.joinable()) thread_.join();
}

size_t AuditLog::append_to_file(std::string_view text) {
  const int file = open_audit_file(path_);
  if (file < 0) return 0;
  const ssize_t written = ::write(file, text.data(), text.size());
  ::close(file);
  return static_cast<size_t>(std::max<ssize_t>(written, 0));
}

void AuditLog::run() {
  pthread_setname_np(pthread_self(), "audit");
  LogInterval warnings;
  uint64_t lost = 0;
  for (bool is_last = false; !is_last;) {
    std::unique_lock lock(mutex_);
    changed_.wait(lock, [this] { return closed_ || !waiting_.empty(); });
    is_last = changed_.wait_for(lock, kAuditBatchInterval, [this] { return closed_; });
    const std::string batch = std::exchange(waiting_, {});
    lost += std::exchange(dropped_, 0);
    lock.unlock();

    const bool had_lost = lost != 0;
    if (had_lost) {
      // The first line break ends a line that was written in part.
      const std::string note = "\n" + begin_audit_line() + R"(,"lost":)" + std::to_string(lost) + "}\n";
      if (append_to_file(note) == note.size()) lost = 0;
    }
    lost += std::ranges::count(std::string_view(batch).substr(append_to_file(batch)), '\n');
    if ((had_lost || lost != 0) && warnings.count_one() != 0)
      log_warning("the audit log has lost lines; its disk is full, slow or not writable", {{"path", path_}});
  }
}

}  // namespace rallypoint::server
