// Takes the rights of the group and of others from a directory of data or backups. These hold password hashes
// and the keys that sign tokens. Earlier releases let the group read them, and Kubernetes does so again when
// it mounts a volume with fsGroup.
#pragma once

#include <functional>
#include <string>
#include <string_view>

namespace rallypoint::server {

/// For --group-access: from now on the group may read the files that this process creates or passes to
/// make_private(). Call it before any thread creates files.
void grant_group_access();

/// Logs if the group loses its access. Changes the entries whose names pass `is_ours`, with everything below
/// them. It changes the directory itself only if it has no other entries, because it may be a home directory
/// or be shared with other programs.
///
/// What belongs to another user stays as it is, such as the top of a Kubernetes volume. So does a file system
/// without modes.
void make_private(const std::string& directory, const std::function<bool(std::string_view)>& is_ours);

}  // namespace rallypoint::server
