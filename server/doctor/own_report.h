// Measures what this member reports to the doctor: its view of the cluster, its machine, and its ports.
//
// It reads /proc, the data directory's file system and the TLS files, so no event loop may call it.
#pragma once

#include "rendezvous/doctor.pb.h"
#include "server/doctor/doctor.h"

namespace rallypoint::server {

/// Leaves out the peers and the lag. The syncs that `old_syncs` has counted are not reported.
v1::MemberReport own_report(const ReportSources& sources, const ClusterView& view,
                            const Histogram::Picture& old_syncs, bool bundle);

/// It may block, and it reloads the TLS files that have changed.
FilesView look_at_files(const ReportSources& sources);

}  // namespace rallypoint::server
