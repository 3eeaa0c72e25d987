#include "server/lifecycle/directory/directory_owner.h"

#include <fcntl.h>
#include <grp.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <dirent.h>
#include <array>
#include <cerrno>
#include <memory>
#include <optional>
#include <string_view>
#include <system_error>

#include "raft/base/shell_word.h"
#include "server/lifecycle/directory/identity.h"
#include "storage/fs/etcd_marker_file.h"

namespace rallypoint::server {
namespace {

/// A member makes no deeper tree, so only links in a circle lead further. That is refused.
constexpr int kOwnedDepthMax = 16;

/// The arguments of capget(2). musl has no header for them.
struct Capabilities {
  static constexpr uint32_t kChangeOwner = 1U << 0, kOverrideModes = 1U << 1, kReadAll = 1U << 2,
                            kSetGroup = 1U << 6, kSetUser = 1U << 7;
  struct Header {
    uint32_t version = 0x20080522;
    int thread = 0;
  };
  struct Sets {
    uint32_t effective = 0, permitted = 0, inheritable = 0;
  };

  bool read() { return ::syscall(SYS_capget, &header, sets.data()) == 0; }
  bool write() { return ::syscall(SYS_capset, &header, sets.data()) == 0; }

  Header header;
  std::array<Sets, 2> sets;
};

/// The directory may be shared with other programs, whose entries are none of our business.
bool is_touched_by_member(std::string_view name) {
  for (const std::string_view ending : {".part", ".new", ".rallypoint-draft"})
    if (name.ends_with(ending)) name.remove_suffix(ending.size());
  return is_members_file(name) || name == "member" || name == "backup" || name.starts_with("etcd-member") ||
         name.starts_with("etcd-wal");
}

/// The top of a volume often belongs to another user than the member, so the lock tells best who runs that.
/// But where the sticky bit is set, anybody may have made that file, and any command of root may have left
/// one.
std::optional<struct stat> find_owner(const std::vector<std::string>& directories) {
  const auto is_plain_file = [](const std::string& path, struct stat& found) {
    return ::lstat(path.c_str(), &found) == 0 && S_ISREG(found.st_mode);
  };
  for (const std::string& directory : directories) {
    struct stat top{}, lock{}, identity{};
    if (::stat(directory.c_str(), &top) != 0) continue;
    if ((top.st_mode & S_ISVTX) != 0 || !is_plain_file(directory + "/LOCK", lock)) return top;
    if (lock.st_uid != 0) return lock.st_nlink == 1 ? lock : top;
    return is_plain_file(directory + "/" + kIdentityFile, identity) && identity.st_uid == 0 ? lock : top;
  }
  return std::nullopt;
}

/// Walks through descriptors, so that the owner can't swap an entry between its check and its change.
class HandOver {
 public:
  HandOver(uid_t user, gid_t group) : user_(user), group_(group) {}

  /// Opens `name` in `parent`, and follows it if it is a link. Behind a link, no owner `may_change`.
  [[nodiscard]] Status visit_directory(int parent, const std::string& name, const std::string& path,
                                       int depth, bool may_change) const {
    if (depth > kOwnedDepthMax) return refuse_link(path);
    const int directory = ::openat(parent, name.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    // A network file system may keep root out. Then root has no more rights there than the owner.
    if (directory < 0) return errno == ENOENT || errno == EACCES ? Status::ok() : failure(path);
    const std::unique_ptr<DIR, int (*)(DIR*)> entries(::fdopendir(directory), ::closedir);
    if (entries == nullptr) return failure(path);
    while (const dirent* entry = ::readdir(entries.get())) {
      const std::string inner = entry->d_name;
      if (inner == "." || inner == ".." || (depth == 0 && !is_touched_by_member(inner))) continue;
      const int opened = ::openat(directory, inner.c_str(), O_PATH | O_NOFOLLOW | O_CLOEXEC);
      if (opened < 0) continue;  // A member that runs has removed it.
      const Status status =
          visit_entry(directory, opened, inner, (path + "/").append(inner), depth, may_change);
      ::close(opened);
      RALLY_RETURN_IF_ERROR(status);
    }
    return Status::ok();
  }

 private:
  [[nodiscard]] Status visit_entry(int directory, int entry, const std::string& name, const std::string& path,
                                   int depth, bool may_change) const {
    struct stat found{};
    if (::fstat(entry, &found) != 0) return failure(path);
    if (S_ISLNK(found.st_mode)) {
      if (storage::is_marker_link(path)) return Status::ok();
      // An operator may have put the log on another disk.
      if (::fstatat(directory, name.c_str(), &found, 0) != 0 || found.st_uid != user_)
        return refuse_link(path);
      return S_ISDIR(found.st_mode) ? visit_directory(directory, name, path, depth + 1, false) : Status::ok();
    }
    if (S_ISDIR(found.st_mode)) {
      RALLY_RETURN_IF_ERROR(visit_directory(entry, ".", path, depth + 1, may_change));
    } else if (found.st_nlink > 1 && found.st_uid != user_) {
      // A snapshot links the engine's files, which are never written again.
      return name.ends_with(".sst") || name.ends_with(".blob") || name.starts_with("OPTIONS-")
                 ? Status::ok()
                 : refuse_link(path);
    }
    if (!may_change || found.st_uid != 0) return Status::ok();
    return ::fchownat(entry, "", user_, group_, AT_EMPTY_PATH) == 0 ? Status::ok() : failure(path);
  }

  [[nodiscard]] Status refuse_link(const std::string& path) const {
    return Status::failed_precondition(
        path + " is a link in the directory of another user, and leads to nothing that this user " +
        std::to_string(user_) +
        " owns, so root does not follow it. Give its target to that user, or run as that user");
  }

  [[nodiscard]] Status failure(const std::string& path) const {
    const std::string error = std::generic_category().message(errno);
    return Status::failed_precondition("can't give " + path + " to the owner of the data directory (" +
                                       error + "); run `chown -R " + std::to_string(user_) + ":" +
                                       std::to_string(group_) + " " + shell_word(path) + "`");
  }

  const uid_t user_;
  const gid_t group_;
};

}  // namespace

Status act_as_owner_of(const std::vector<std::string>& directories, RootRights kept) {
  constexpr uint32_t kNeeded = Capabilities::kChangeOwner | Capabilities::kOverrideModes |
                               Capabilities::kSetGroup | Capabilities::kSetUser;
  Capabilities own;
  if (::geteuid() != 0 || !own.read() || (own.sets[0].effective & kNeeded) != kNeeded) return Status::ok();
  const std::optional<struct stat> owner = find_owner(directories);
  if (!owner || owner->st_uid == 0) return Status::ok();
  const bool keeps_all = kept == RootRights::kAll;
  // In a user namespace that lacks the owner, root has no special rights to that user's files.
  if (::setegid(owner->st_gid) != 0 || ::seteuid(owner->st_uid) != 0) {
    if (errno == EINVAL) return Status::ok();
  } else if (own.write()) {  // The kernel has cleared the effective capabilities.
    const HandOver hand_over(owner->st_uid, owner->st_gid);
    for (const std::string& directory : directories)
      RALLY_RETURN_IF_ERROR(hand_over.visit_directory(AT_FDCWD, directory, directory, 0, true));
    if (keeps_all) return Status::ok();
    // systemd hides the directory of a dynamic user below one that only root may pass.
    own.sets[0].effective &= Capabilities::kReadAll;
    own.sets[1].effective = 0;
    (void)::setgroups(0, nullptr);  // A user namespace may forbid that.
    if (own.write()) return Status::ok();
  }
  return Status::failed_precondition("root can't act as the user " + std::to_string(owner->st_uid) +
                                     ", who owns " + directories.front() + "; run as that user");
}

}  // namespace rallypoint::server
