// DirectoryOwner lets root fill the data directory of another user, such as that of a service, so that this
// user can open the files. systemd changes the owners below a StateDirectory only if the top has a wrong one.
//
// That user can change the directory at any time. So hand_over() follows no symbolic link, and changes no
// file that has a second name. One thread owns it.
#pragma once

#include <sys/types.h>

#include <set>
#include <string>

#include "raft/base/status.h"

namespace rallypoint::server {

class DirectoryOwner {
 public:
  /// Notes the owner and the entries of `path`, which may be missing.
  explicit DirectoryOwner(std::string path);

  /// Call it before writing. FailedPrecondition: a link of the owner would lead the writes elsewhere.
  [[nodiscard]] Status check_links() const;
  /// Gives the owner what this process has created, also after a failure, and what an earlier attempt has
  /// left. It does nothing if the directory is this user's or root's. The error names a command that helps.
  [[nodiscard]] Status hand_over() const;

 private:
  [[nodiscard]] bool is_another_users() const;
  /// Returns 0 or an errno.
  [[nodiscard]] int hand_over_entries(int directory, int depth) const;
  [[nodiscard]] int hand_over_entry(int directory, const std::string& name, int depth) const;

  const std::string path_;
  uid_t user_ = 0;
  gid_t group_ = 0;
  std::set<std::string> others_;  ///< entries that were there before, and that a restore does not write
};

}  // namespace rallypoint::server
