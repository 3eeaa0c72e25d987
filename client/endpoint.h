// Where a member listens, as people write it: host:port, http://host:port or https://host:port, an IPv6 address in
// brackets, or unix://PATH or unixs://PATH.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::client {

struct Endpoint {
  std::string host;  ///< name or address, without brackets
  std::string port;
  std::string text;  ///< as it was given
  std::string unix_path;  ///< If it is not empty, the client connects there, and `host` and `port` only fill the header.
  std::optional<bool> uses_tls = {};  ///< Not set if the text has no scheme.

  /// "host:port" for the :authority header.
  [[nodiscard]] std::string authority() const;
};

/// InvalidArgument says what is wrong and what is allowed. Without a port it is 2379.
Result<Endpoint> parse_endpoint(std::string_view text);

}  // namespace rallypoint::client
