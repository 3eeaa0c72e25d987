// Ends the keys of a run without rounds when its last TCPStore client disconnects.
//
// Clients may use the ports of several members. A port is *attached* to the table of attempt 0 while it has
// clients: STORE_ATTACH before the first request, STORE_RENEW every kPortRenewal, STORE_DETACH after the last
// client. Each such period of a port has a higher number than the one before, so late requests do no harm.
//
// A member that dies does not detach. Its port stops counting after kPortTimeout, or when it attaches again.
// Time alone removes no keys, only a port that attaches or detaches does: an outage must not end a job.
// A table to which no client of a port has written belongs to callers of the Store service, and stays.
// Kept keys (rendezvous/store/store_table.h) stay in either case.
//
// Pure. The requests have been validated, and the cluster version is at least 3.
#pragma once

#include "rendezvous/part.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/store/store_table.h"

namespace rallypoint::rendezvous {

inline constexpr Duration kPortRenewal = Duration::seconds(5);
inline constexpr Duration kPortTimeout = Duration::seconds(30);

/// True if the port of the request is attached, in the period that the request names.
bool is_attached(const StoreTable& table, const v1::StoreRequest& request);
/// Notes that a client of a port has changed the table.
void mark_written_by_port(StoreTable& table, storage::WriteBatch& rows);
/// True if the keys of the table end with the last client of its ports.
bool is_written_by_port(const StoreTable& table);
/// Undoes mark_written_by_port().
void unmark_written_by_port(StoreTable& table, storage::WriteBatch& rows);
/// Detaches all ports if none of them counts any more. It removes no keys.
void detach_silent_ports(StoreTable& table, Instant now, storage::WriteBatch& rows);
/// Applies STORE_ATTACH, STORE_RENEW or STORE_DETACH. ResourceExhausted: too many ports are attached.
Status apply_port(StoreTable& table, const v1::StoreRequest& request, Instant now, storage::WriteBatch& rows);

}  // namespace rallypoint::rendezvous
