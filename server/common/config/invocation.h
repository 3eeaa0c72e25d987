// Decides which program this binary is: itself, or etcd, etcdctl or etcdutl. In the image it also stands in
// for Bitnami's scripts, and for `sh -c` with one command (shell_line.h).
//
// The name is that of the link through which it was started. It may also be the first argument, because a
// container's command follows the image's entrypoint.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::server {

struct Invocation {
  std::string program = "rallypoint";  ///< or etcdctl or etcdutl, which never start a server
  std::vector<std::string> arguments;
  std::vector<std::string> variables;  ///< Entries NAME=value that the caller adds to the environment.
};

/// `words` is argv. InvalidArgument: it asks for a shell or a script that the image does not have.
Result<Invocation> resolve_invocation(std::vector<std::string> words, std::vector<std::string> environment);

}  // namespace rallypoint::server
