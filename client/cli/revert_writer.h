// Applies the plan of `revert` with ordinary transactions.
//
// Each write is a nested transaction that compares the key's mod_revision with the one that the plan has
// seen. So a key that was changed meanwhile stays as it is, and the other writes of its batch are still done.
// The API does not tell the limits of a request, so batches shrink when a member refuses their size.
#pragma once

#include <cstddef>

#include "client/cli/progress_line.h"
#include "client/cli/revert_plan.h"
#include "client/cli/session.h"
#include "raft/base/status.h"

namespace rallypoint::client::cli {

struct RevertResult {
  size_t done = 0;  ///< These keys are now as the plan wants them.
  KeyTally changed_meanwhile, lease_ended, too_large;
  /// The error that stopped the writing. Cancelled after a signal. If it is a timeout or a lost connection,
  /// more keys than `done` may have been written.
  Status status;
};

/// SIGINT or SIGTERM ends it after the open transactions.
RevertResult apply_revert(Session& session, const RevertPlan& plan, ProgressLine& progress);

}  // namespace rallypoint::client::cli
