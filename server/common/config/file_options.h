// Applies --config-file. As in etcd, the file replaces all flags and variables, and unknown keys are ignored.
// Security options are the exception to both rules: one that would be lost stops the start.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/near_misses.h"
#include "server/common/config/option_values.h"
#include "server/common/config/variables.h"

namespace rallypoint::server {

/// Replaces `values` with the settings of the file. An error means that the file is unusable.
Status apply_config_file(const std::string& path, const OptionVariables& variables, OptionValues& values,
                         OptionFindings& findings);

/// Returns "; did you mean --data-dir?" or an empty text.
std::string suggest_options(std::string_view unknown);

bool has_member_data(const std::string& directory);

}  // namespace rallypoint::server
