// The part of --check-config that reads what a start would read: the member's data, that of etcd, or a
// backup. It changes nothing and contacts no member. It blocks for about as long as that start.
#pragma once

#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

struct ConfigFindings {
  /// Does nothing if the status is OK.
  void add(const Status& status) {
    if (!status.is_ok()) errors.push_back(status.message());
  }

  std::vector<std::string> errors, warnings, notes;
};

void check_data_of_start(const Options& options, ConfigFindings& findings);

}  // namespace rallypoint::server
