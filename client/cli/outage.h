// Finds out why a command got no answer. A timeout looks the same whether the cluster is busy or has no
// quorum, and a refused handshake does not say whose certificate has expired. So after such a failure the
// command asks its endpoints for their status, which needs no quorum, and looks at its own certificate.
//
// Context::failed() does this for every command. It takes milliseconds if the endpoints answer or refuse.
#pragma once

#include <string>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

/// Returns the cause and what to do, in a few lines. It is empty if an endpoint has a leader, or if the cause
/// is neither a missing leader nor an expired certificate.
std::string explain_outage(const Context& c);

/// For a failure that has no single Status: puts the cause, if there is one, in the place of the hint.
Outcome with_outage(const Context& c, Outcome outcome);

}  // namespace rallypoint::client::cli
