// RootPasswordReset is the way back for an operator who has lost the root password. If the data directory
// contains the file `new-root-password` at a start, the member deletes it and sets that password for the
// whole cluster. Authentication stays on. This grants nothing new: the data directory already holds all data
// and the keys that sign tokens.
//
// Owned by main(); it must live until the node has stopped.
#pragma once

#include <vector>

#include "server/clients/api/audit_log.h"
#include "server/common/config/options.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

class RootPasswordReset final : private ReplySink {
 public:
  /// Does nothing if there is no such file. Otherwise it blocks for one password hash, and the outcome is
  /// logged later. Fails if the file cannot be read or deleted, or holds no valid password.
  Status submit_if_requested(const Options& options, Backend& backend, AuditLog* audit_log);

 private:
  void deliver(std::vector<Reply>&& replies) override;

  AuditLog* audit_log_ = nullptr;
};

}  // namespace rallypoint::server
