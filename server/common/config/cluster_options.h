// The options by which members join a cluster and follow a wanted size, and the files that they name.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/option_values.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

/// Requires the advertised peer URLs. It does not read the files.
void take_join_options(const OptionReading& reading);

/// False if the member is sure to found a new cluster, which it is only when it is alone. Otherwise its
/// cluster may use a secret as an earlier release has read it, and a stricter reading would lock the member
/// out.
bool may_have_cluster(const Options& options);

/// These return 0 and an empty text if their option is not set. An error names the option and the file.
Result<unsigned> read_wanted_size(const Options& options);
Result<std::string> read_join_secret(const Options& options, std::vector<std::string>& warnings);

/// True for 0.0.0.0 and ::, on which one can listen, but which name no machine.
bool is_wildcard(const Url& url);
/// True if the URLs are equal but for their spelling, or but for hosts that have an address in common. It may
/// block for a name lookup.
bool leads_to_same_port(const std::string& url, const std::string& other);

}  // namespace rallypoint::server
