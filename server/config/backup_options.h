// The options for scheduled backups and for the restore at a start.
#pragma once

#include <string>
#include <vector>

#include "server/config/option_values.h"
#include "server/config/options.h"

namespace rallypoint::server {

/// It looks at no file, because neither a backup directory nor a backup is needed to start a member.
void take_backup_options(const OptionValues& values, Options& options, OptionError& mistake,
                         std::vector<std::string>& warnings);

}  // namespace rallypoint::server
