// What the commands `node ...` and `job save` share.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "client/cli/command.h"
#include "client/rally_methods.h"

namespace rallypoint::client::cli {

inline constexpr const char* kShowNodeNames = "`rallypoint node list` shows the nodes.";

using DrainsByNode = std::map<std::string, v1::Drain>;

/// Fails with Unimplemented at a member of an older release.
Result<DrainsByNode> list_drains(Session& session);

/// Checks that the arguments are names of nodes, and removes repeated ones.
Outcome take_node_names(Context& c, std::string_view command);

/// As Context::failed(), and explains that the member or the cluster is too old for the command.
Outcome failed_or_too_old(const Context& c, const Status& status, std::string_view command);

}  // namespace rallypoint::client::cli
