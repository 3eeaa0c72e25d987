// Which founders have damaged data of etcd. etcd's database has no checksums, so only a comparison or etcd's
// own alarm shows that. These functions are pure.
//
// Two founders are compared at the lower of their revisions, with the history that both have. A founder is
// damaged if a majority agrees against it, or if the alarm CORRUPT names it. etcd blames the member that
// differs from its leader, so an alarm does not count if another founder confirms all of that member's data.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "server/lifecycle/founding/etcd_choice.h"

namespace rallypoint::server {

/// Returns the names of the damaged founders, each with its evidence.
/// Unavailable: a founder has not sent all hashes yet. FailedPrecondition: the other founders differ too.
Result<std::map<std::string, std::string>> find_damaged_etcd_data(const std::vector<OfferedEtcdData>& offers);

}  // namespace rallypoint::server
