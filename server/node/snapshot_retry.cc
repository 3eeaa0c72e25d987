#include "server/node/snapshot_retry.h"

#include <algorithm>

#include "raft/base/server_bug.h"

namespace rallypoint::server {
namespace {
constexpr Duration kLongAttemptPauseMax = Duration::seconds(3);
}  // namespace

void SnapshotRetry::failed(const Status& why, Instant now, Duration pause) {
  if (RALLY_SERVER_BUG(kSnapshotRetriedLate)) pause = Duration::seconds(5);
  if (why.code() == Code::kResourceExhausted)
    pause = std::max(pause, std::min(now - began_, kLongAttemptPauseMax));
  due_ = now + pause;
}

void SnapshotRetry::postponed(Instant now) {
  due_ = RALLY_SERVER_BUG(kSnapshotRetriedLate) ? now + Duration::seconds(5) : now;
}

bool SnapshotRetry::take_due(Instant now) {
  if (!due_ || now < *due_) return false;
  due_.reset();
  return true;
}

}  // namespace rallypoint::server
