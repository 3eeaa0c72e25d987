// Refuses the calls of clients for which the disks have no room, with the errors that each API expects. A
// write is refused before it is proposed, because an entry that is refused in the log has already taken
// space.
#pragma once

#include "server/node/replica.h"
#include "server/node/write_admission.h"

namespace rallypoint::server {

/// Returns true if it has failed the request. With `stops_growth`, all writes that add data fail.
bool refuse_without_room(const Request& request, bool stops_growth, const WriteAdmission& admission,
                         const Replica& replica, Requests& requests);

}  // namespace rallypoint::server
