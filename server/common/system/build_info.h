// What this binary was built from, for `rallypoint version`.
//
// The binary is static, so only it can tell which versions of the libraries it contains. build_info.cmake
// writes the definitions into a source file of their own, which is all that a new commit recompiles. Only the
// program links them.
#pragma once

namespace rallypoint::server {

/// The abbreviated commit, with "-dirty" if a tracked file differed from it. It is "unknown" for a tree
/// without git.
const char* build_commit();
const char* linked_openssl_version();
const char* linked_rocksdb_version();

}  // namespace rallypoint::server
