#include "server/lifecycle/directory/identity.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <random>

#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "raft/base/file_modes.h"
#include "server/common/system/checked_file.h"
#include "server/common/system/private_files.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "storage/fs/etcd_marker_file.h"

namespace rallypoint::server {
namespace {

constexpr uint32_t kMemberIdentityVersion = 1;
/// Older releases refuse it, because they would take the directory for a member's.
constexpr uint32_t kUnfinishedIdentityVersion = 2;

/// The file is overwritten in place, so the rest of a longer one may follow the message.
struct PeersFileHead {
  uint32_t crc = 0;
  uint32_t size = 0;
};
constexpr size_t kPeersFileBytesMax = 1 << 20;

}  // namespace

bool is_members_file(std::string_view name) {
  constexpr std::string_view kNames[] = {
      "wal",        "state",    "fixtures",          "waiting-member", "restore",       "way-back",
      "LOCK",       "DIVERGED", "new-root-password", kIdentityFile,    kFirstStartFile, kStoppedFile,
      kRecoverFile, kPeersFile, kLastCrashFile,      kLeftOutFile,     kRefusalFile,    kReplacementFolder};
  if (name.ends_with(".part") || name.ends_with(".new")) name = name.substr(0, name.rfind('.'));
  return name.starts_with("diverged-") || name.starts_with("retired-") || name == kEtcdImportFile ||
         name == kEtcdMarkerFile || name == kMarkerFormFile || name == kLastRestoreFile ||
         std::ranges::count(kNames, name) != 0;
}

Identity identity_of(const pb::Identity& file) {
  return {file.cluster_id(), NodeId(file.member_id()), DirectoryId(file.directory_id()), file.name()};
}

bool is_members(const pb::Identity& file) {
  return file.cluster_id() != 0 && !file.has_restored() && !file.is_recovering();
}

Result<std::optional<pb::Identity>> read_identity(storage::FileSystem& fs, const std::string& data_dir) {
  const std::string path = data_dir + "/" + kIdentityFile;
  const Result<bool> exists = fs.exists(path);
  if (!exists.is_ok()) return exists.status();
  if (!*exists) return std::optional<pb::Identity>();
  const Result<std::string> body = read_checked_file(fs, data_dir, kIdentityFile);
  if (!body.is_ok() && body.status().code() != Code::kDataLoss) return body.status();
  pb::Identity file;
  if (!body.is_ok() || !file.ParseFromString(*body))
    return Status::data_loss(path + " is damaged; " + kDamagedDataAdvice);
  if (file.version() != kMemberIdentityVersion && file.version() != kUnfinishedIdentityVersion)
    return Status::failed_precondition(path + " has format " + std::to_string(file.version()) +
                                       "; this build knows 1 and 2");
  return std::optional(std::move(file));
}

pb::Identity read_identity_or_empty(storage::FileSystem& fs, const std::string& data_dir) {
  const auto stored = read_identity(fs, data_dir);
  return stored.is_ok() ? stored->value_or(pb::Identity()) : pb::Identity();
}

Status write_identity(storage::FileSystem& fs, const std::string& data_dir, pb::Identity file) {
  file.set_version(is_members(file) ? kMemberIdentityVersion : kUnfinishedIdentityVersion);
  return write_checked_file(fs, data_dir, kIdentityFile, file.SerializeAsString());
}

void write_peers_file(storage::FileSystem& fs, const std::string& data_dir, const pb::ClusterAnswer& own) {
  const std::string body = own.SerializeAsString();
  const PeersFileHead head{crc32c(0, body), static_cast<uint32_t>(body.size())};
  const auto file = fs.open(data_dir + "/" + kPeersFile, storage::FileSystem::Mode::kCreateOrOpen);
  if (file.is_ok())
    (void)(*file)->write_at(0, std::string(reinterpret_cast<const char*>(&head), sizeof head) + body);
}

std::optional<pb::ClusterAnswer> read_peers_file(storage::FileSystem& fs, const std::string& data_dir) {
  const auto file = fs.open(data_dir + "/" + kPeersFile, storage::FileSystem::Mode::kRead);
  const Result<uint64_t> size = file.is_ok() ? (*file)->size() : file.status();
  if (!size.is_ok() || *size > kPeersFileBytesMax) return std::nullopt;
  const Result<std::string> bytes = (*file)->read_at(0, *size);
  PeersFileHead head;
  if (!bytes.is_ok() || bytes->size() < sizeof head) return std::nullopt;
  std::memcpy(&head, bytes->data(), sizeof head);
  const std::string body = bytes->substr(sizeof head, head.size);
  pb::ClusterAnswer own;
  if (crc32c(0, body) != head.crc || !own.ParseFromString(body)) return std::nullopt;
  return own;
}

Result<std::unique_ptr<DirectoryLock>> DirectoryLock::acquire(const std::string& directory,
                                                              const std::string& advice) {
  const std::string path = directory + "/LOCK";
  const int fd = ::open(path.c_str(), O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, file_modes::for_file());
  if (fd < 0)
    return Status::failed_precondition("can't open " + path + ": " + std::strerror(errno) +
                                       "; check the rights of --data-dir, and the owner of that file");
  if (::flock(fd, LOCK_EX | LOCK_NB) == 0) return std::unique_ptr<DirectoryLock>(new DirectoryLock(fd));
  const int error = errno;
  ::close(fd);
  if (error != EWOULDBLOCK)
    return Status::failed_precondition(
        "can't lock " + path + ": " + std::strerror(error) +
        "; put --data-dir on a file system that supports flock, such as a local disk");
  return Status::failed_precondition("data directory " + directory + " is in use by another process; " +
                                     advice);
}

Result<std::unique_ptr<DirectoryLock>> DirectoryLock::create(storage::FileSystem& fs,
                                                             const std::string& directory) {
  if (const Status made = fs.create_directories(directory); !made.is_ok())
    return Status::failed_precondition("can't make data directory " + directory + ": " + made.message());
  auto lock = acquire(directory);
  const bool has_marker = storage::is_etcd_marker(fs, directory + "/member");
  if (lock.is_ok())
    make_private(directory, [&](std::string_view name) {
      return name == "member" ? has_marker : is_members_file(name);
    });
  return lock;
}

bool DirectoryLock::is_held(const std::string& directory) {
  const int fd = ::open((directory + "/LOCK").c_str(), O_RDONLY | O_CLOEXEC);
  if (fd < 0) return false;
  const DirectoryLock closer(fd);
  return ::flock(fd, LOCK_SH | LOCK_NB) != 0;
}

DirectoryLock::~DirectoryLock() {
  ::close(fd_);
}

Result<Identity> read_member_identity(storage::FileSystem& fs, const std::string& data_dir) {
  const auto file = read_identity(fs, data_dir);
  if (!file.is_ok()) return file.status();
  const std::string prefix = data_dir + " is not the data directory of a member: ";
  if (const Result<bool> waits = fs.exists(data_dir + "/" + kFirstStartFile);
      !*file && waits.is_ok() && *waits)
    return Status::failed_precondition(prefix + "its process had not received the cluster's data");
  if (!*file) return Status::failed_precondition(prefix + "it has no file '" + kIdentityFile + "'");
  if (!is_members(**file))
    return Status::failed_precondition(prefix +
                                       "it was restored or recovered, and its cluster has not started yet");
  return identity_of(**file);
}

Result<StoppedMember> open_stopped_member(storage::FileSystem& fs, const std::string& data_dir) {
  Result<Identity> identity = read_member_identity(fs, data_dir);
  if (!identity.is_ok()) return identity.status();
  auto lock = DirectoryLock::acquire(data_dir, "stop that member first");
  if (!lock.is_ok()) return lock.status();
  return StoppedMember{std::move(*lock), std::move(*identity)};
}

uint64_t random_id() {
  std::random_device device;
  uint64_t value = 0;
  while (value == 0) value = static_cast<uint64_t>(device()) << 32 | device();
  return value;
}

pb::ClusterInfo::Member listed_as(const std::string& name, const std::vector<Url>& urls) {
  pb::ClusterInfo::Member member;
  member.set_name(name);
  for (const Url& url : urls) member.add_peer_urls(url.to_string());
  return member;
}

}  // namespace rallypoint::server
