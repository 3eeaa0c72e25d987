// The operations STORE_CACHE and STORE_FETCH, by which agents cache values of a table.
// rendezvous/tcpstore/cache_rules.h explains why that is safe. StoreTable revokes patterns itself.
//
// Pure. The requests have been validated, and the cluster version is at least 3.
#pragma once

#include "rendezvous/part.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/store/store_table.h"

namespace rallypoint::rendezvous {

/// Answers STORE_CACHE, or says that it must go through the log.
Answer ask_cache(const StoreTable& table, const v1::StoreRequest& request);
/// Makes the pattern cacheable, if it can be.
Answer apply_cache(StoreTable& table, const v1::StoreRequest& request, Instant now,
                   storage::WriteBatch& rows);
/// Answers STORE_FETCH. It never waits.
Answer ask_fetch(const StoreTable& table, const v1::StoreRequest& request);

}  // namespace rallypoint::rendezvous
