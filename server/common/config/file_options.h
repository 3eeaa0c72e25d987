// Applies --config-file. Flags and variables add to the file, and a setting that would not be obeyed stops
// the start: an unknown key, or two values for one option.
//
// etcd ignores all flags and variables beside a file, so deployments have stale ones. Those of the rows with
// kNotBesideFile would move a member, open it or delete its history, so they must agree with the file.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/near_misses.h"
#include "server/common/config/option_values.h"
#include "server/common/config/variables.h"

namespace rallypoint::server {

/// Adds the settings of the file to `values`. An error means that the file is unusable.
Status apply_config_file(const std::string& path, const OptionVariables& variables, OptionValues& values,
                         OptionFindings& findings);

bool has_member_data(const std::string& directory);

}  // namespace rallypoint::server
