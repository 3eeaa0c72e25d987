#include "server/common/obs/logging.h"

#include <fcntl.h>
#include <spdlog/async.h>
#include <spdlog/async_logger.h>
#include <unistd.h>

#include <atomic>
#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <deque>
#include <exception>
#include <memory>
#include <mutex>

#include "raft/base/json_string.h"
#include "raft/base/known_texts.h"
#include "raft/base/visible_text.h"
#include "server/common/obs/log_sink.h"

namespace rallypoint::server {
namespace {

constexpr size_t kQueueLines = 8192;
constexpr int kShutdownMs = 50;
constexpr int kLastWordsMs = 1000;  ///< if the last line is an error: it says why the process ends
/// Older lines and the ends of longer ones are missing from recent_log_lines().
constexpr size_t kRecentLinesMax = 500;
constexpr size_t kRecentLineBytesMax = 1000;
/// These fields describe members, files and errors of the system. They never have keys, values or secrets.
constexpr std::string_view kShareableFields[] = {"address", "cluster", "data_dir", "error",  "file",   "for",  "from", "leader", "loops",   "member",
                                                 "path",    "peer",    "peer_urls", "reason", "result", "role", "type", "url",    "urls", "version",
                                                 "code",    "took",    "expected-duration", "request", "response type", "time spent"};

struct RecentLine {
  std::string text;
  bool is_about_slowness = false;
};

// What logs. Never destroyed: spdlog's thread would be joined then, and it may sit in a write. So each one keeps hold
// of the one before it (there are several only in tests).
struct Logging {
  Logging* before = nullptr;
  std::shared_ptr<spdlog::details::thread_pool> pool;
  std::shared_ptr<spdlog::async_logger> logger;
  std::vector<std::shared_ptr<DescriptorSink>> sinks;
  std::string node;
  std::mutex recent_mutex;
  std::deque<RecentLine> recent_lines;
  size_t lines_about_slowness = 0;  ///< among `recent_lines`
};

std::atomic<Logging*> g_logging{nullptr};
Logging* g_last_logging = nullptr;  // by init_logging() alone
std::atomic<LogLevel> g_level{LogLevel::kInfo};
std::atomic<uint64_t> g_term{0};
std::atomic<bool> g_ends_with_error{false};
std::atomic<bool> g_is_json{false};

const char* level_name(LogLevel level) {
  switch (level) {
    case LogLevel::kDebug: return "debug";
    case LogLevel::kInfo: return "info ";
    case LogLevel::kWarning: return "warning";
    case LogLevel::kError: return "error";
  }
  return "?";
}

bool parse_level(std::string_view text, LogLevel& level) {
  if (text == "debug") return level = LogLevel::kDebug, true;
  if (text == "info") return level = LogLevel::kInfo, true;
  if (text == "warn" || text == "warning") return level = LogLevel::kWarning, true;
  if (text == "error" || text == "panic" || text == "fatal" || text == "dpanic")
    return level = LogLevel::kError, true;
  return false;
}

// Control characters and direction marks are escaped: a line stays a line.
void append_quoted(std::string& out, std::string_view value) {
  std::string text;
  for (const char c : value) {
    if (c == '"' || c == '\\') text += '\\';
    text += c;
  }
  out.append("\"").append(visible(text)).append("\"");
}

// Plain words stay bare; everything else is quoted.
void append_value(std::string& out, std::string_view value) {
  const bool plain = !value.empty() && std::string_view::npos == value.find_first_of(" \"=\\") && visible(value) == value;
  if (plain) {
    out += value;
    return;
  }
  append_quoted(out, value);
}

/// The present time by RFC 3339, as a C string.
std::array<char, 48> log_time(bool has_microseconds) {
  timespec now{};
  clock_gettime(CLOCK_REALTIME, &now);
  std::tm parts{};
  gmtime_r(&now.tv_sec, &parts);
  std::array<char, 48> text{};
  const size_t size = std::strftime(text.data(), text.size(), "%Y-%m-%dT%H:%M:%S", &parts);
  std::snprintf(text.data() + size, text.size() - size, has_microseconds ? ".%06ldZ" : ".%03ldZ", now.tv_nsec / (has_microseconds ? 1000 : 1'000'000));
  return text;
}

/// The file with its folder, as etcd names a caller.
const char* short_file_name(LogPlace place) {
  const std::string_view path = place.file_name();
  return path.data() + (path.substr(0, path.rfind('/')).rfind('/') + 1);
}

std::string shareable_value(const LogField& field) {
  if (!field.is_text) return field.value;
  if (std::ranges::count(kShareableFields, field.key) == 0) return "(hidden)";
  // An error quotes the input that it is about.
  const size_t quote = field.value.find('"');
  return quote == std::string::npos ? field.value : field.value.substr(0, quote) + "(hidden)";
}

void keep_recent_line(Logging& logging, std::string_view fact, std::string line) {
  line.resize(std::min(line.size() - 1, kRecentLineBytesMax));
  const bool is_about_slowness = known_texts::is_about_slowness(fact);
  const std::lock_guard lock(logging.recent_mutex);
  std::deque<RecentLine>& lines = logging.recent_lines;
  if (lines.size() == kRecentLinesMax && logging.lines_about_slowness == 0) {
    lines.pop_front();
  } else if (lines.size() == kRecentLinesMax) {
    // An overloaded member logs slow requests all the time. They must not push out the lines that explain the overload.
    lines.erase(std::ranges::find_if(lines, &RecentLine::is_about_slowness));
    --logging.lines_about_slowness;
  }
  lines.push_back({std::move(line), is_about_slowness});
  logging.lines_about_slowness += is_about_slowness ? 1 : 0;
}

std::string format_text_line(const Logging* logging, LogLevel level, std::string_view fact, std::initializer_list<LogField> fields, bool is_shared = false) {
  std::string line;
  line.reserve(200);
  line += log_time(false).data();
  line += ' ';
  line += level_name(level);
  line += ' ';
  append_quoted(line, fact);
  if (logging != nullptr) {
    line += " node=";
    append_value(line, logging->node);
  }
  if (const uint64_t term = g_term.load(std::memory_order_relaxed); term != 0) {
    line += " term=";
    line += std::to_string(term);
  }
  for (const LogField& field : fields) {
    line += ' ';
    for (const char c : field.key) line += c == ' ' ? '_' : c;
    line += '=';
    if (!field.is_text) line += field.value;
    else append_value(line, is_shared ? shareable_value(field) : field.value);
  }
  line += '\n';
  return line;
}

std::string format_json_line(const Logging* logging, LogLevel level, std::string_view fact, std::initializer_list<LogField> fields, LogPlace place) {
  constexpr const char* kEtcdLevels[] = {"debug", "info", "warn", "error"};
  std::string line;
  std::vector<std::string> keys;
  const auto add = [&](const LogField& field) {
    std::string key(field.key);
    while (std::ranges::count(keys, key) != 0) key += '_';  // Collectors refuse a key that comes twice, or lose one value.
    line += keys.empty() ? '{' : ',';
    append_json_string(line, keys.emplace_back(std::move(key)));
    line += ':';
    const bool is_not_finite = field.value.ends_with("nan") || field.value.ends_with("inf");
    // JSON alone would lose bytes that are no UTF-8, and let direction marks reach a terminal.
    if (field.is_text || is_not_finite) return append_json_string(line, visible(field.value));
    line += field.value;
  };
  add({"level", kEtcdLevels[static_cast<size_t>(level)]});
  add({"ts", log_time(true).data()});
  add({"caller", short_file_name(place) + (":" + std::to_string(place.line()))});
  add({"msg", fact});
  if (logging != nullptr) add({"node", logging->node});
  if (const uint64_t term = g_term.load(std::memory_order_relaxed); term != 0) add({"term", term});
  for (const LogField& field : fields) add(field);
  return line + "}\n";
}

std::string format_log_line(const Logging* logging, LogLevel level, std::string_view fact, std::initializer_list<LogField> fields, LogPlace place) {
  return g_is_json ? format_json_line(logging, level, fact, fields, place) : format_text_line(logging, level, fact, fields);
}

/// The standard library would print lines of its own.
[[noreturn]] void log_uncaught_exception() {
  std::string what = "unknown";
  try {
    if (const std::exception_ptr exception = std::current_exception()) std::rethrow_exception(exception);
  } catch (const std::exception& error) {
    what = error.what();
  } catch (...) {
    what = "an exception of an unknown type";
  }
  log_error("this member stops because of an internal error; report this line", {{"error", what}});
  shutdown_logging();
  std::abort();
}

}  // namespace

void use_json_log(bool is_json) {
  static const std::terminate_handler standard_handler = std::get_terminate();
  g_is_json = is_json;
  std::set_terminate(is_json ? log_uncaught_exception : standard_handler);
}

bool is_log_json() { return g_is_json; }

bool is_standard_log_output(std::string_view output) {
  return output == "stderr" || output == "stdout" || output == "default" || output == "systemd/journal";
}

Status init_logging(std::string_view level, const std::vector<std::string>& outputs, std::string_view node) {
  LogLevel wanted{};
  if (!parse_level(level, wanted))
    return Status::invalid_argument("--log-level: \"" + std::string(level) + "\" is not one of debug, info, warn, error");
  auto logging = std::make_unique<Logging>();
  const auto drop_note = [owner = logging.get()](uint64_t count) {
    return format_log_line(owner, LogLevel::kWarning, "log lines were dropped: nobody reads them", {{"count", count}}, LogPlace::current());
  };
  for (const std::string& output : outputs) {
    if (is_standard_log_output(output)) {
      logging->sinks.push_back(std::make_shared<DescriptorSink>(output == "stdout" ? STDOUT_FILENO : STDERR_FILENO, false, drop_note));
    } else {
      const int file = ::open(output.c_str(), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0644);
      if (file < 0)
        return Status::invalid_argument("--log-outputs: can't open " + output + ": " + std::strerror(errno) +
                                        "; give stderr, stdout or a file that can be written");
      logging->sinks.push_back(std::make_shared<DescriptorSink>(file, true, drop_note));
      logging->sinks.back()->follow(output);
    }
  }
  logging->node = node;
  logging->pool = std::make_shared<spdlog::details::thread_pool>(kQueueLines, 1);
  logging->logger = std::make_shared<spdlog::async_logger>("rallypoint", logging->sinks.begin(), logging->sinks.end(),
                                                           logging->pool, spdlog::async_overflow_policy::overrun_oldest);
  logging->logger->set_level(spdlog::level::trace);
  g_level = wanted;
  logging->before = g_last_logging;
  g_last_logging = logging.release();
  g_logging = g_last_logging;
  return Status::ok();
}

void set_log_term(uint64_t term) { g_term = term; }

void shutdown_logging() {
  Logging* logging = g_logging.exchange(nullptr);
  if (logging == nullptr) return;
  for (auto& sink : logging->sinks) sink->hurry();
  logging->logger->flush();
  for (auto& sink : logging->sinks) sink->wait_for_flush(1, g_ends_with_error ? kLastWordsMs : kShutdownMs);
}

uint64_t dropped_log_lines() {
  const Logging* logging = g_logging.load();
  if (logging == nullptr) return 0;
  uint64_t dropped = logging->pool->overrun_counter();
  for (const auto& sink : logging->sinks) dropped += sink->dropped_total();
  return dropped;
}

std::vector<std::string> recent_log_lines() {
  Logging* logging = g_logging.load();
  if (logging == nullptr) return {};
  const std::lock_guard lock(logging->recent_mutex);
  std::vector<std::string> texts;
  for (const RecentLine& line : logging->recent_lines) texts.push_back(line.text);
  return texts;
}

bool log_enabled(LogLevel level) { return level >= g_level.load(std::memory_order_relaxed); }

void log_without_memory(const char* fact, LogPlace place) {
  char line[512];
  const int size = g_is_json ? std::snprintf(line, sizeof line, "{\"level\":\"error\",\"ts\":\"%s\",\"caller\":\"%s:%u\",\"msg\":\"%.300s\"}\n",
                                             log_time(true).data(), short_file_name(place), static_cast<unsigned>(place.line()), fact)
                             : std::snprintf(line, sizeof line, "rallypoint: %.300s\n", fact);
  (void)!::write(STDERR_FILENO, line, std::min(static_cast<size_t>(size), sizeof line - 1));
}

void log(LogLevel level, std::string_view fact, std::initializer_list<LogField> fields, LogPlace place) {
  if (!log_enabled(level)) return;
  g_ends_with_error.store(level == LogLevel::kError, std::memory_order_relaxed);
  Logging* logging = g_logging.load();
  const std::string line = format_log_line(logging, level, fact, fields, place);
  if (logging == nullptr) {
    DescriptorSink sink(STDERR_FILENO, false);
    sink.hurry();
    sink.log(spdlog::details::log_msg("", spdlog::level::info, spdlog::string_view_t(line.data(), line.size())));
    return;
  }
  if (level != LogLevel::kDebug) keep_recent_line(*logging, fact, format_text_line(logging, level, fact, fields, true));
  logging->logger->log(spdlog::source_loc{}, spdlog::level::info, spdlog::string_view_t(line.data(), line.size()));
}

}  // namespace rallypoint::server
