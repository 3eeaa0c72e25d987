// Checks that a scan of the state has found all of the keyspace. Each batch stores the keyspace's tally
// (storage/mvcc/row_tally.h) in the meta row, and whoever reads all rows compares them with it: the start, an
// install, a restore, each dump and the daily check.
//
// A stored tally is never stale. Releases that do not know it build the meta row anew with each batch, so
// their first write removes it. Such a state is protected by the engine's checksums alone. Pure.
#pragma once

#include <memory>

#include "server/state/command.pb.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/row_tally.h"

namespace rallypoint::server {

std::optional<mvcc::RowTally> stored_tally(const pb::StateMeta& meta);
/// DataLoss if `meta` has a tally that differs from `found`.
Status compare_tally(const pb::StateMeta& meta, const mvcc::RowTally& found);

/// Like Engine::snapshot(). A scan of everything that runs to its end fails with DataLoss if the rows differ
/// from the stored tally. It leaves out the summaries, so that whoever loads a dump reads all its rows.
std::unique_ptr<storage::EngineView> checked_view(const storage::Engine& engine);

}  // namespace rallypoint::server
