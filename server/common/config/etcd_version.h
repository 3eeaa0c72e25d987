// The release of etcd that a member and the command line report. Clients decide from it what they may expect,
// and some refuse an old one. The functions are pure.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/compat.h"
#include "raft/base/status.h"

namespace rallypoint::server {

/// The release whose tests we pass (tests/conformance/go/etcd/go.mod).
inline constexpr const char* kEtcdVersion = "3.7.1";
/// The format of backups, which does not depend on the reported release.
inline constexpr const char* kEtcdStorageVersion = "3.5.0";

/// Reads --etcd-version. An empty text selects what the release `compat` has reported. InvalidArgument: it
/// does not consist of three numbers.
Result<std::string> parse_etcd_version(std::string_view text, Compat compat);
/// "3.7" for "3.7.1".
std::string minor_release_of(std::string_view version);

}  // namespace rallypoint::server
