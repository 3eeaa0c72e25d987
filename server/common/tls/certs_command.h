// `rallypoint certs` creates, renews and revokes the certificates of a cluster. It needs no running member.
#pragma once

#include <optional>
#include <string>
#include <vector>

namespace rallypoint::server {

/// Returns the exit code, or nothing if the arguments are another command.
std::optional<int> run_certs_command(const std::vector<std::string>& arguments);

}  // namespace rallypoint::server
