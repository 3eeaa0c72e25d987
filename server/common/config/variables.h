// Reads options from environment variables: RALLYPOINT_DATA_DIR or ETCD_DATA_DIR for --data-dir.
//
// A variable that would not be obeyed stops the start: one that contradicts a flag or the variable with the
// other prefix, and one whose name only resembles an option. The variables of other programs pass.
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
/// A command runs in the environment of a member, so its flags replace variables, as those of a client do.
OptionVariables read_variables(const std::vector<std::string>& environment, OptionUse use,
                               OptionValues& values, OptionFindings& findings);

/// Refuses a variable that resembles an option, unless that option has its value. Scripts pass such variables
/// on, as in --data-dir=$ETCD_DATA_PATH. `values` must be complete.
void check_unknown_variables(const std::vector<std::string>& environment, const OptionValues& values,
                             OptionFindings& findings);

/// Refuses an empty variable for --data-dir, which a script's unset variable leaves, unless the member
/// already runs in the default directory, `chosen`.
void check_empty_data_dir(const std::vector<std::string>& environment, const OptionValues& values,
                          const std::string& chosen, OptionFindings& findings);

/// Reads RALLYPOINT_ROOT_PASSWORD or ETCD_ROOT_PASSWORD. They have no flag, which the process list would
/// show. Requires `options.root_password_file`.
void read_root_password(const std::vector<std::string>& environment, Options& options,
                        OptionFindings& findings);

/// Reads RALLYPOINT_EXIT_WITH_PARENT, which has no flag.
bool read_exit_with_parent(const std::vector<std::string>& environment, OptionFindings& findings);

/// Returns " (ETCD_X sets --x)" for each option from a variable that `error` names.
std::string name_variables_in(const std::string& error, const OptionVariables& variables);

}  // namespace rallypoint::server
