// Finds the volume of a container whose file was written for our image, etcd's or Bitnami's, and checks that
// the member can use it. Call these functions only in the image. They block, and write nothing.
//
// Without --data-dir, etcd's image writes to NAME.etcd in /var/lib/etcd, or in / with older tags, and
// Bitnami's to /bitnami/etcd/data. Many files mount /etcd-data or /var/etcd. Of these places and our own, a
// member takes the first that has
//
//   1. data of ours,
//   2. data of etcd, or content that this user can't read,
//   3. a volume. Our own place comes last, because Docker always gives it an anonymous volume.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/options.h"

namespace rallypoint::server {

/// Returns the data directory, or nothing if `given` stays. `given` is empty for the default.
/// `is_from_variable` means ETCD_DATA_DIR, which Bitnami's image replaces with its own directory.
std::optional<std::string> choose_data_dir_in_image(const std::string& given, const std::string& name,
                                                    bool is_from_variable);

/// FailedPrecondition, with the remedy: this user can't use the data directory, or the member would begin
/// empty while another directory has etcd's data. The start itself looks at the data directory's content.
Status check_volumes(const Options& options, std::vector<std::string>& warnings);

/// Adds the remedy if `error` names a file of the options that this user may not read.
Status with_remedy_for_files(const Options& options, const Status& error);

/// Returns a data directory of ours in /var/lib/rallypoint, whatever its name.
std::optional<std::string> find_data_in_own_volume();

}  // namespace rallypoint::server
