#include "client/cli/polling.h"

#include <algorithm>
#include <chrono>

#include "client/cli/progress_line.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

/// The pause doubles, because each call is a line of the audit log.
constexpr Duration kPollPauseMin = Duration::millis(20);
constexpr Duration kPollPauseMax = Duration::seconds(1);
/// Longer than an election or the restart of a member takes.
constexpr Duration kPollOutageMax = Duration::seconds(60);

}  // namespace

Result<Polled> poll_cluster(Context& c, Duration limit, const std::function<Result<std::string>()>& look) {
  const auto elapsed_us = [began = std::chrono::steady_clock::now()] {
    return std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::steady_clock::now() - began)
        .count();
  };
  ProgressLine progress(c.err);
  int64_t answered_us = 0;
  for (int64_t pause_us = kPollPauseMin.us;; pause_us = std::min(2 * pause_us, kPollPauseMax.us)) {
    if (c.session().interrupted()) return Polled::kInterrupted;
    const Result<std::string> awaited = look();
    if (awaited.is_ok() && awaited->empty()) return Polled::kDone;
    if (c.session().interrupted()) return Polled::kInterrupted;
    const int64_t now_us = elapsed_us();
    const bool is_late = limit.us != 0 && now_us >= limit.us;
    if (awaited.is_ok()) {
      answered_us = now_us;
    } else {
      const Code code = awaited.status().code();
      const bool is_outage = code == Code::kUnavailable || code == Code::kDeadlineExceeded;
      if (!is_outage || is_late || now_us - answered_us > kPollOutageMax.us) return awaited.status();
    }
    if (is_late) return Polled::kTimedOut;
    progress.show("Waiting for " + (awaited.is_ok() ? visible(*awaited) : "the cluster to answer"));
    c.session().pause(Duration::micros(limit.us == 0 ? pause_us : std::min(pause_us, limit.us - now_us)));
  }
}

}  // namespace rallypoint::client::cli
