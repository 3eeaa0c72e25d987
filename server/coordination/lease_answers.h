// The answers to clients' questions about leases, encoded.
#pragma once

#include "server/state/state_machine.h"

namespace rallypoint::server {

/// `ttl_s` 0 = there is no such lease.
Bytes keep_alive_answer(const StateMachine& machine, const mvcc::HeaderInfo& header, int64_t lease,
                        int64_t ttl_s);
/// `ttl_s` -1 = there is no such lease. What else is in the answer, its keys if they are wanted, is of this
/// member's state.
Bytes time_to_live_answer(const StateMachine& machine, const mvcc::HeaderInfo& header, int64_t lease,
                          int64_t ttl_s, bool with_keys);

}  // namespace rallypoint::server
