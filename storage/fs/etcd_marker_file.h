// Recognizes the marker that a member puts in the place of etcd's database, member/snap/db. Backup jobs for
// etcd copy that file, so everything that reads a backup must know it.
// server/lifecycle/migration/etcd_marker.h writes it. The functions block.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::storage {

inline constexpr std::string_view kMarkerText =
    "This file is not a backup. It is the marker of Rallypoint, and holds no keys.\n"
    "\n"
    "Rallypoint has replaced etcd here. The marker is in the place of etcd's database, so that etcd stops\n"
    "instead of serving old data. A copy of this file, or of the folder member/, cannot be restored.\n"
    "\n"
    "To save a backup, run 'etcdctl snapshot save FILE' or 'rallypoint snapshot save FILE'.\n"
    "To go back to etcd, restore that backup with etcd's etcdutl.\n";
/// It identifies the file, so it never changes.
inline constexpr std::string_view kMarkerFirstLine = kMarkerText.substr(0, kMarkerText.find('\n'));
/// Linux shows this as a regular file of 4096 bytes, but nobody can read or write it, because the loopback
/// device has no speed. Root can read each file of an ordinary file system, whatever its mode is.
inline constexpr const char* kMarkerLinkTarget = "/sys/class/net/lo/speed";

/// True if this machine has that file, and it behaves so. A sandbox may lack it.
bool has_marker_link_target(FileSystem& fs);
/// True if `path` is a symbolic link to that file, which is the form of cluster version 9.
bool is_marker_link(const std::string& path);
/// True if snap/db in the folder is a directory, which is the form of cluster version 7.
bool is_marker_directory(FileSystem& fs, const std::string& member);
/// True if snap/db in the folder is a marker of any form.
bool is_etcd_marker(FileSystem& fs, const std::string& member);
/// The same on the real file system.
bool is_etcd_marker(const std::string& member);

/// FailedPrecondition: the file is the marker, or a copy of it.
Status check_is_no_marker_file(FileSystem& fs, const std::string& path);
/// The error for a marker that was given in place of a backup.
Status refuse_marker(const std::string& path);

}  // namespace rallypoint::storage
