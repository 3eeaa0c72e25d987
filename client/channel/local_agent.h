// On a node of an embedded job, the job's own user needs no token: the agent hands the job's key over.
//
// The agent listens on an abstract Unix socket for each name of its members
// (client/python/rallypoint/_agent/embedded/local_users.py). So the key never goes to another endpoint.
#pragma once

#include <string>

namespace rallypoint::client {

/// Returns an empty text unless an agent of this user uses a member there. It blocks for a second at most.
std::string ask_local_agent(const std::string& host, const std::string& port);

}  // namespace rallypoint::client
