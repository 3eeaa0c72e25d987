// Imports etcd's users, roles, password hashes and auth revision, for `snapshot restore`.
#pragma once

#include "raft/base/status.h"
#include "storage/engine/engine.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::server {

/// Adds the rows to `batch` and returns whether authentication is enabled. DataLoss if a record is malformed.
Result<bool> import_etcd_auth(const storage::EtcdDatabase& database, storage::WriteBatch& batch);

}  // namespace rallypoint::server
