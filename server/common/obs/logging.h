// Logging: one fact a line, `key=value`, from any thread, never blocking the caller.
//
//   2026-12-01T08:00:00.123Z info  "ready to serve client requests" node=default urls=http://127.0.0.1:2379
//
// With use_json_log(), a line is an object that begins with etcd's fields level, ts, caller and msg.
//
// Lines go to a bounded queue (spdlog); when it is full the oldest is dropped and counted. One thread writes them. It
// never waits long for a pipe that nobody reads, it drops instead, so a forgotten stderr=PIPE can't stall the node or
// its exit. Values and secrets of clients are not logged; per request nothing above debug, except
// in slow_log.h. The cores do not log; only the shells (server/) do.
#pragma once

#include <chrono>
#include <concepts>
#include <cstdint>
#include <initializer_list>
#include <source_location>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::server {

enum class LogLevel : uint8_t { kDebug, kInfo, kWarning, kError };

/// A key and its value, formatted. Some keys of etcd have spaces, which only JSON keeps.
struct LogField {
  std::string_view key;
  std::string value;
  bool is_text = true;
  LogField(std::string_view k, std::string_view v) : key(k), value(v) {}
  LogField(std::string_view k, const char* v) : key(k), value(v) {}
  LogField(std::string_view k, std::string v) : key(k), value(std::move(v)) {}
  LogField(std::string_view k, bool v) : key(k), value(v ? "true" : "false"), is_text(false) {}
  template <class Number>
    requires(std::integral<Number> || std::floating_point<Number>)
  LogField(std::string_view k, Number v) : key(k), value(std::to_string(v)), is_text(false) {}
  LogField(std::string_view k, const Status& v) : key(k), value(v.to_string()) {}
  /// A constant in JSON without spaces. It is written as it is, like a number.
  static LogField literal(std::string_view k, const char* json) {
    LogField field(k, json);
    field.is_text = false;
    return field;
  }
};

/// Before it is called, and after shutdown_logging(), lines are written to stderr as they come.
/// `outputs`: "stderr", "stdout" or paths of files, which are appended to. `node` stands in every line.
Status init_logging(std::string_view level, const std::vector<std::string>& outputs, std::string_view node);
/// Makes every later line JSON, also those before init_logging() and that about an uncaught exception.
void use_json_log(bool is_json = true);
[[nodiscard]] bool is_log_json();
/// False if this entry of `outputs` is the path of a file.
bool is_standard_log_output(std::string_view output);
/// The Raft term that every line states from now on; 0 = none known.
void set_log_term(uint64_t term);
/// Lets the queue run dry, for at most 50 ms; then the rest is lost. Call before main ends.
void shutdown_logging();
/// Returns how many lines were dropped since init_logging(), because an output was blocked or the queue was full.
uint64_t dropped_log_lines();
/// Returns the last lines for a bug report, oldest first and without their newlines. Of the fields with free text, only
/// those listed in logging.cc keep their values, so that a new field can't leak what a client has sent.
std::vector<std::string> recent_log_lines();

[[nodiscard]] bool log_enabled(LogLevel level);
using LogPlace = std::source_location;
void log(LogLevel level, std::string_view fact, std::initializer_list<LogField> fields = {}, LogPlace place = LogPlace::current());
/// Writes one error line to stderr at once, and allocates nothing. `fact` must need no escapes.
void log_without_memory(const char* fact, LogPlace place = LogPlace::current());

inline void log_debug(std::string_view fact, std::initializer_list<LogField> fields = {}, LogPlace place = LogPlace::current()) {
  if (log_enabled(LogLevel::kDebug)) log(LogLevel::kDebug, fact, fields, place);
}
inline void log_info(std::string_view fact, std::initializer_list<LogField> fields = {}, LogPlace place = LogPlace::current()) {
  log(LogLevel::kInfo, fact, fields, place);
}
inline void log_warning(std::string_view fact, std::initializer_list<LogField> fields = {}, LogPlace place = LogPlace::current()) {
  log(LogLevel::kWarning, fact, fields, place);
}
/// An error line says what the operator can do.
inline void log_error(std::string_view fact, std::initializer_list<LogField> fields = {}, LogPlace place = LogPlace::current()) {
  log(LogLevel::kError, fact, fields, place);
}

/// For a fact that may repeat many times a second: one line a minute, which says how often it was. For one thread.
class LogInterval {
 public:
  /// Once each time: how often that was since the last line, if a line is due now; else 0.
  uint64_t count_one() {
    ++count_;
    const auto now = std::chrono::steady_clock::now();
    if (now < next_) return 0;
    next_ = now + std::chrono::minutes(1);
    return std::exchange(count_, 0);
  }

 private:
  std::chrono::steady_clock::time_point next_;
  uint64_t count_ = 0;
};

}  // namespace rallypoint::server
