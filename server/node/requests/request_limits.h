// RequestLimits: the options that concern the calls of clients in the node loop. They never change while it
// runs.
#pragma once

#include <cstdint>

#include "raft/base/compat.h"
#include "raft/base/option_defaults.h"
#include "server/node/requests/v3_requests.h"

namespace rallypoint::server {

struct RequestLimits {
  Duration request_timeout = Duration::seconds(25);  ///< of v2 requests
  Duration retry_after = Duration::millis(1000);     ///< a proposal or read index counts as lost after this
  V3Requests::Settings v3;
  /// The quota of the v2 tree, and of the service.
  int64_t memory_quota_bytes = option_defaults::kQuotaBackendBytes;
  uint64_t session = 0;           ///< random per process
  bool keeps_store_keys = false;  ///< --keep-store-keys
  Compat compat = Compat::kNone;  ///< --compat
};

}  // namespace rallypoint::server
