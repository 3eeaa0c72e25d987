// Waits for a state of the cluster that no held call announces, by asking again and again.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

enum class Polled : uint8_t { kDone, kTimedOut, kInterrupted };

/// Calls `look` until it returns an empty text. Any other text says what is awaited, and is shown as
/// progress. A `limit` of 0 means none. An error of `look` is returned, but an outage only when it has lasted
/// a minute. Signals end the wait if the session catches them.
Result<Polled> poll_cluster(Context& c, Duration limit, const std::function<Result<std::string>()>& look);

}  // namespace rallypoint::client::cli
