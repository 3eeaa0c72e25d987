// The accounts of numbered connections, for tests without net loops. They must outlive all requests and
// replies.
#pragma once

#include <map>

#include "server/common/protocol/memory_account.h"

namespace rallypoint::server {

struct TestAccounts {
  explicit TestAccounts(const MemoryPlan& plan = {}) : pools(std::make_shared<MemoryPools>(plan)) {}

  Account operator[](uint64_t connection) {
    if (!open.contains(connection)) open[connection] = pools->open_account();
    return *open[connection];
  }

  std::shared_ptr<MemoryPools> pools;
  std::map<uint64_t, std::shared_ptr<const Account>> open;
};

}  // namespace rallypoint::server
