#include "server/common/threads/log_files.h"

#include <pthread.h>

#include <algorithm>
#include <chrono>

#include "server/common/obs/logging.h"

namespace rallypoint::server {
namespace {

/// The pause after a piece of zeros is so many times as long as the piece took, within the bounds below. So
/// the zeros take at most a fifth of the time, and far less of a slow disk, whose bytes the writes need.
constexpr int kZerosPauseFactor = 4, kSlowZerosPauseFactor = 32;
constexpr std::chrono::nanoseconds kZerosPauseMin = std::chrono::milliseconds(5);
constexpr std::chrono::nanoseconds kZerosPauseMax = std::chrono::seconds(5);
constexpr std::chrono::nanoseconds kFullDiskPause = std::chrono::seconds(1);
constexpr std::chrono::nanoseconds kSlowZerosPiece = std::chrono::milliseconds(20);

}  // namespace

void LogFiles::start() {
  thread_ = std::thread([this] {
    ::pthread_setname_np(::pthread_self(), "log-files");
    if (const Status status = run(); !status.is_ok()) fatal_(status);
  });
}

void LogFiles::stop() {
  if (!is_running()) return;
  signals_.post(Signal::kStop);
  thread_.join();
}

void LogFiles::wake() {
  if (is_running()) signals_.post(Signal::kWork);
}

Status LogFiles::run() {
  const auto now = std::chrono::steady_clock::now;
  auto piece_due = now() + kZerosPauseMin;
  for (bool must_prepare = true, must_remove = false;;) {
    const std::vector<Signal> signals = must_remove    ? signals_.try_take()
                                        : must_prepare ? signals_.take_until(piece_due)
                                                       : signals_.take();
    if (std::ranges::count(signals, Signal::kStop) != 0) return wal_.kept().remove_retired();
    const Result<bool> has_more_files = wal_.kept().remove_next();
    RALLY_RETURN_IF_ERROR(has_more_files.status());
    must_remove = *has_more_files;
    must_prepare |= !signals.empty();

    const auto began = now();
    if (!must_prepare || began < piece_due) continue;
    const Result<bool> has_more_pieces = prepare();
    RALLY_RETURN_IF_ERROR(has_more_pieces.status());
    must_prepare = *has_more_pieces || is_disk_full_;
    const auto took = now() - began;
    const bool is_slow = *has_more_pieces && took >= kSlowZerosPiece;
    if (must_prepare) wal_.set_next_is_late(is_slow);
    const auto pause =
        is_disk_full_ ? kFullDiskPause : (is_slow ? kSlowZerosPauseFactor : kZerosPauseFactor) * took;
    piece_due = now() + std::clamp(pause, kZerosPauseMin, kZerosPauseMax);
  }
}

Result<bool> LogFiles::step() {
  const Result<bool> has_more_files = wal_.kept().remove_next();
  RALLY_RETURN_IF_ERROR(has_more_files.status());
  const Result<bool> has_more_pieces = prepare();
  RALLY_RETURN_IF_ERROR(has_more_pieces.status());
  return *has_more_files || *has_more_pieces;
}

Result<bool> LogFiles::prepare() {
  const Result<bool> more = wal_.prepare_next();
  const bool is_full = !more.is_ok() && wal_.can_prepare();
  if (is_full && !is_disk_full_)
    log_warning(
        "no room for the next log segment: this member must wait when the present one is full; free disk "
        "space",
        {{"error", more.status()}});
  is_disk_full_ = is_full;
  return is_full ? Result<bool>(false) : more;
}

}  // namespace rallypoint::server
