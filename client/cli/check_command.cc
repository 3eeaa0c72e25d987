// The command `check perf`. Its loads, limits and output are etcdctl's, except for the load `max`.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include <algorithm>
#include <array>
#include <cmath>
#include <map>
#include <random>

#include "client/cli/command.h"
#include "client/cli/go_json.h"
#include "client/cli/options.h"
#include "client/kv.h"
#include "raft/base/json_string.h"

namespace rallypoint::client::cli {
namespace {

struct PerfLoad {
  std::string_view name, long_name;
  int64_t writes_per_second;  ///< 0 means no limit.
  int64_t in_flight_max;
};
constexpr std::array<PerfLoad, 5> kPerfLoads = {{{"s", "small", 150, 50},
                                                 {"m", "medium", 1000, 200},
                                                 {"l", "large", 8000, 500},
                                                 {"xl", "xLarge", 15000, 1000},
                                                 {"max", "unlimited", 0, 500}}};
constexpr size_t kPerfKeyBytes = 256;
constexpr size_t kPerfValueBytes = 1024;
/// A load without a rate limit would fill the quota in seconds. It ends after this many writes, or when it
/// has used a quarter of the free quota.
constexpr int64_t kUnlimitedWritesMax = 250'000;
constexpr double kThroughputShareMin = 0.9;
constexpr double kSlowestSecondsMax = 0.5;
constexpr double kStddevSecondsMax = 0.1;
constexpr Duration kPerfCleanupTimeout = Duration::seconds(60);

struct PerfOptions {
  std::string load = "s";
  std::string prefix = "/etcdctl-check-perf/";
  Duration duration = Duration::seconds(60);
  bool compact = false;
  bool defragment = false;
};

double in_seconds(Duration time) {
  return static_cast<double>(time.us) / 1e6;
}

/// All times are in seconds.
struct PerfResult {
  void add(double latency) {
    ++writes;
    sum += latency;
    sum_of_squares += latency * latency;
    slowest = std::max(slowest, latency);
  }
  [[nodiscard]] double stddev() const {
    return writes == 0 ? 0 : std::sqrt(std::max(0.0, sum_of_squares / writes - std::pow(sum / writes, 2)));
  }

  double writes = 0, sum = 0, sum_of_squares = 0, slowest = 0, elapsed = 0;
  std::map<std::string, int64_t> errors;
  bool was_interrupted = false;
};

/// Leaves a part of the free quota, because a full one would stop the puts of all clients.
int64_t perf_writes_max(const pb::StatusResponse& status, const PerfLoad& load, const PerfOptions& options) {
  constexpr int64_t kDefaultQuotaBytes = int64_t{2} << 30;  // Older servers do not report their quota.
  const int64_t quota = status.dbsizequota() > 0 ? status.dbsizequota() : kDefaultQuotaBytes;
  // The deletion stores each key a second time.
  const auto write_bytes =
      static_cast<int64_t>(2 * (options.prefix.size() + kPerfKeyBytes) + kPerfValueBytes);
  if (load.writes_per_second > 0) {
    if (status.dbsizequota() <= 0) return INT64_MAX;
    return (quota - std::clamp<int64_t>(status.dbsizeinuse(), 0, quota)) / 4 * 3 / write_bytes;
  }
  const int64_t used = std::max({int64_t{0}, status.dbsize(), status.dbsizeinuse()});
  return std::clamp<int64_t>((quota - used) / 4 / write_bytes, 0, kUnlimitedWritesMax);
}

/// Writes at the load's rate until the time is over, `writes_max` is reached or a signal arrives. Then it
/// waits for all responses.
PerfResult write_load(Session& session, const PerfLoad& load, const PerfOptions& options,
                      int64_t writes_max) {
  Channel& channel = session.channel();
  PerfResult result;
  std::mt19937_64 random(std::random_device{}());
  pb::PutRequest request;
  request.mutable_value()->resize(kPerfValueBytes);
  int64_t sent = 0, in_flight = 0;
  session.catch_signals();
  const Instant start = channel.now();
  while (channel.now() - start < options.duration && sent < writes_max && !session.interrupted()) {
    const int64_t due = load.writes_per_second == 0
                            ? writes_max - 1
                            : (channel.now() - start).us * load.writes_per_second / 1'000'000;
    for (; sent <= due && sent < writes_max && in_flight < load.in_flight_max; ++sent, ++in_flight) {
      request.set_key(fmt::format("{}{:_<{}x}", options.prefix, random(), kPerfKeyBytes));
      client::call(channel, kPut, request, {},
                   [&, sent_at = channel.now()](const Result<pb::PutResponse>& response) {
                     --in_flight;
                     if (response.is_ok())
                       result.add(in_seconds(channel.now() - sent_at));
                     else
                       ++result.errors[response.status().message()];
                   });
    }
    if (load.writes_per_second == 0)
      session.run_until([&] { return in_flight < load.in_flight_max; });
    else
      session.pause(Duration::millis(1));
  }
  result.was_interrupted = session.interrupted();
  session.forget_signal();
  // The handlers refer to local variables, so no signal may cut this wait short.
  while (!session.run_until([&] { return in_flight == 0; })) session.forget_signal();
  result.elapsed = in_seconds(channel.now() - start);
  return result;
}

/// Returns true if the check has passed.
bool print_perf_result(Context& c, const PerfLoad& load, const PerfResult& result) {
  const double rate = result.writes / result.elapsed;
  const bool is_fast = rate > kThroughputShareMin * static_cast<double>(load.writes_per_second);
  const bool is_prompt = result.slowest <= kSlowestSecondsMax;
  const bool is_steady = result.stddev() <= kStddevSecondsMax;
  const bool passed = is_fast && is_prompt && is_steady && result.errors.empty();
  if (c.printer.is_json()) {
    std::string errors;
    for (const auto& [message, count] : result.errors) {
      if (!errors.empty()) errors += ',';
      append_json_string(errors, message);
      errors += fmt::format(":{}", count);
    }
    c.out << fmt::format(R"({{"passed":{},"writes":{:.0f},"writes_per_second":{:.0f},)"
                         R"("slowest_seconds":{:f},"stddev_seconds":{:f},"errors":{{{}}}}})",
                         passed, result.writes, rate, result.slowest, result.stddev(), errors)
          << '\n';
    return passed;
  }
  if (!result.errors.empty()) c.out << "FAIL: too many errors\n";
  for (const auto& [message, count] : result.errors)
    fmt::print(c.out, "FAIL: ERROR({}) -> {}\n", message, count);
  fmt::print(c.out, "{} {:.0f} writes/s\n",
             is_fast ? "PASS: Throughput is" : "FAIL: Throughput too low:", rate);
  fmt::print(c.out, "{} {:f}s\n",
             is_prompt ? "PASS: Slowest request took" : "Slowest request took too long:", result.slowest);
  fmt::print(c.out, "{} {:f}s\n", is_steady ? "PASS: Stddev is" : "Stddev too high:", result.stddev());
  c.out << (passed ? "PASS\n" : "FAIL\n");
  return passed;
}

Outcome remove_perf_keys(Context& c, const PerfOptions& options) {
  CallOptions slow;
  slow.timeout = std::max(kPerfCleanupTimeout, c.global.command_timeout);
  pb::DeleteRangeRequest request;
  request.set_key(options.prefix);
  request.set_range_end(prefix_end(options.prefix));
  const auto deleted = c.session().call(kDeleteRange, request, slow);
  if (!deleted.is_ok())
    return c.failed(deleted.status(), "failed to delete the keys under " + options.prefix);
  if (options.compact) {
    pb::CompactionRequest compaction;
    compaction.set_revision(deleted->header().revision());
    compaction.set_physical(true);
    if (const auto done = c.session().call(kCompact, compaction, slow); !done.is_ok())
      return c.failed(done.status(), "failed to compact");
  }
  return options.defragment ? defragment(c, c.global.endpoints) : Outcome{};
}

Outcome check_perf(Context& c, PerfOptions options) {
  const auto* load = std::find_if(kPerfLoads.begin(), kPerfLoads.end(), [&](const PerfLoad& one) {
    return one.name == options.load || one.long_name == options.load;
  });
  if (load == kPerfLoads.end())
    return {kExitBadFeature, "unknown load option " + options.load, "Use s, m, l, xl or max."};
  if (!c.arguments.empty()) return Outcome::bad_arguments("check perf takes no arguments");
  if (options.prefix.empty())
    return Outcome::bad_arguments("--prefix must not be empty, because all keys under it are deleted");
  if (options.duration.us == 0) return Outcome::bad_arguments("--duration must be longer than 0s");
  pb::RangeRequest request;
  request.set_key(options.prefix);
  request.set_range_end(prefix_end(options.prefix));
  request.set_count_only(true);
  const auto existing = c.session().call(kRange, request);
  if (!existing.is_ok()) return c.failed(existing.status());
  if (existing->count() > 0)
    return {kExitInvalidInput, "prefix " + go_quoted(options.prefix) + " has keys",
            "The check would delete them. Choose another --prefix, or delete them first."};
  // The cleanup must not delete what other clients write under the prefix meanwhile.
  options.prefix += fmt::format("{:08x}/", std::random_device{}());

  // As in etcdctl, a fixed load needs no right to read the status.
  const auto status = c.session().call(kStatus, pb::StatusRequest());
  if (!status.is_ok() && load->writes_per_second == 0) return c.failed(status.status());
  const int64_t writes_max = status.is_ok() ? perf_writes_max(status.value(), *load, options) : INT64_MAX;
  if (writes_max == 0)
    return {kExitError, "the storage quota has no room for the check", "Compact and defragment first."};
  if (load->writes_per_second == 0) {
    fmt::print(c.err, "Writing {} keys without a rate limit, for at most {}.\n", writes_max,
               rough_time(options.duration.us));
  } else {
    fmt::print(c.err, "Writing {} keys per second for {}.\n", load->writes_per_second,
               rough_time(options.duration.us));
  }
  const PerfResult result = write_load(c.session(), *load, options, writes_max);
  if (load->writes_per_second > 0 && result.writes >= static_cast<double>(writes_max))
    fmt::print(c.err, "The check ends early, because more writes could fill the storage quota.\n");
  Outcome cleanup = remove_perf_keys(c, options);
  const bool passed = !result.was_interrupted && print_perf_result(c, *load, result);
  if (cleanup.code != kExitOk) return cleanup;
  if (result.was_interrupted) return {kExitInterrupted, "interrupted; the written keys were deleted", {}};
  return {passed ? kExitOk : kExitError, {}, {}};
}

Run declare_check_perf(CLI::App& app) {
  const auto options = std::make_shared<PerfOptions>();
  add_text(app, "--load", options->load, "150, 1000, 8000 or 15000 writes per second, or no limit. [s]",
           "s|m|l|xl|max");
  add_text(app, "--prefix", options->prefix, "The prefix of the keys. [/etcdctl-check-perf/]");
  add_duration(app, "--duration", options->duration, "How long to write. [60s]");
  app.add_flag("--auto-compact", options->compact, "Compact the history of all keys afterwards.");
  app.add_flag("--auto-defrag", options->defragment, "Defragment the endpoints afterwards.");
  return [options](Context& c) { return check_perf(c, *options); };
}

}  // namespace

std::vector<Command> check_commands() {
  return {{"check perf", "", "Checks that the cluster sustains a write load.",
           "Writes values of 1,024 bytes and deletes them afterwards. The check passes if no write fails, "
           "the rate "
           "is above 90 % of the load, no write takes more than 0.5 s and the standard deviation is at most "
           "0.1 s. Otherwise the exit code is 1. The load max measures the highest rate with 500 writes in "
           "flight, which slows other clients. It ends early after 250000 writes or a quarter of the free "
           "storage quota. Deleted keys use the quota until the next compaction.",
           "rallypoint check perf\nrallypoint check perf --load=l --duration=10s\nrallypoint check perf "
           "--load=max",
           declare_check_perf, "Cluster"}};
}

}  // namespace rallypoint::client::cli
