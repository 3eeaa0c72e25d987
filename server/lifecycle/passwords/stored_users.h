// What a cluster's state says about authentication. A running member asks its node, and --check-config asks
// the data directory, so that both judge the passwords in the options alike.
#pragma once

#include <string>

#include "raft/base/status.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {

struct StoredUsers {
  auth::Policy policy;
  bool has_client_data = false;
};

/// Applies the whole log to a view of the directory in a temporary folder. The directory is not changed, and
/// its member may run. It fails without a temporary folder, or if that member replaces files meanwhile.
Result<StoredUsers> read_stored_users(const std::string& data_dir);

}  // namespace rallypoint::server
