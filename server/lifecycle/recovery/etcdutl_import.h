// Starts a member from the folder member/ that either `etcdutl snapshot restore` has made, so that the
// restore scripts of etcd keep working. The result is that of `rallypoint snapshot restore` with the members
// that etcdutl was given.
//
// In an empty directory, a backup of Rallypoint needs no option. A folder that etcd has saved or run on needs
// one, and server/lifecycle/migration/etcd_folder.h has the rules and the record that both ways share.
//
// If the folder has replaced the marker (server/lifecycle/migration/etcd_marker.h), the operator has asked
// for a restore. The member then sets its data aside, unless its cluster still has a quorum. All functions
// block.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "server/common/config/options.h"
#include "server/common/tls/member_tls.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

/// Whether etcd's folder `member` is one that an empty directory imports without an option.
bool is_fresh_from_etcdutl(storage::FileSystem& fs, const std::string& member, const std::string& log_path);

enum class EtcdutlImport : uint8_t { kNone, kIntoEmptyDirectory, kInPlaceOfData };

/// What the next start does. FailedPrecondition: it would ignore a restore. It writes nothing.
Result<EtcdutlImport> plan_etcdutl_import(const Options& options, storage::FileSystem& fs);
/// Call it once at the start, with the directory's lock. It fails like plan_etcdutl_import() or a restore.
Status import_from_etcdutl(const Options& options, storage::FileSystem& fs, const MemberTls& tls);

}  // namespace rallypoint::server
