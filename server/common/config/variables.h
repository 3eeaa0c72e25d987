// Reads options from environment variables: RALLYPOINT_DATA_DIR or ETCD_DATA_DIR for --data-dir.
//
// The command line wins over RALLYPOINT_*, which wins over ETCD_*. Each variable that is not used exactly as
// it is written causes a warning. The exceptions are those that Kubernetes defines for services.
//
// Programs that read env files keep carriage returns, spaces and quotes that a shell would remove, so these
// are removed here. They stay where a member may already depend on them.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "server/common/config/near_misses.h"
#include "server/common/config/option_values.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

/// Maps the name of an option to the variable that has set it.
using OptionVariables = std::map<std::string, std::string>;

/// Adds to `values`, which has the options of the command line. `environment` has entries "NAME=value".
OptionVariables read_variables(const std::vector<std::string>& environment, OptionValues& values,
                               OptionFindings& findings);

/// Reads RALLYPOINT_ROOT_PASSWORD or ETCD_ROOT_PASSWORD. They have no flag, which the process list would
/// show. Requires `options.root_password_file`, which wins.
void read_root_password(const std::vector<std::string>& environment, Options& options,
                        OptionFindings& findings);

/// Reads RALLYPOINT_EXIT_WITH_PARENT, which has no flag.
bool read_exit_with_parent(const std::vector<std::string>& environment, std::vector<std::string>& warnings);

/// Returns " (ETCD_X sets --x)" for each option from a variable that `error` names.
std::string name_variables_in(const std::string& error, const OptionVariables& variables);

}  // namespace rallypoint::server
