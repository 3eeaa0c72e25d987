// Runs work on a private copy of doubtful data, such as the state in a backup. A failed RALLY_CHECK there is
// a fault of that data, and must not stop the process.
//
// It affects only the calling thread.
#pragma once

#include <functional>
#include <optional>
#include <string>

namespace rallypoint {

/// Returns the message of the failed check or the exception that has ended `work`, if any. Everything that
/// `work` has changed must then be thrown away.
std::optional<std::string> run_catching_checks(const std::function<void()>& work);

}  // namespace rallypoint
