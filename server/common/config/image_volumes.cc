#include "server/common/config/image_volumes.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <fstream>
#include <set>
#include <sstream>

#include "raft/base/shell_word.h"
#include "storage/fs/etcd_marker_file.h"

namespace rallypoint::server {
namespace {

using VolumePath = std::filesystem::path;

constexpr const char* kOwnVolume = "/var/lib/rallypoint";
constexpr const char* kBitnamisDataDir = "/bitnami/etcd/data";
/// Relative paths of files for the other images begin in one of these.
constexpr const char* kOthersWorkingDirs[] = {"/var/lib/etcd", "/", "/opt/bitnami/etcd"};
/// No image writes there by itself, so a volume at these may also hold certificates.
constexpr const char* kCustomaryDataDirs[] = {"/etcd-data", "/var/etcd"};
/// etcd's data is looked for in these, and one level below them.
constexpr const char* kSearchedVolumes[] = {"/bitnami/etcd", "/var/lib/etcd", "/etcd-data", "/var/etcd",
                                            "/etcd",         "/data",         kOwnVolume,   kBitnamisDataDir};
/// The image or the engine provides these, so they are no volumes.
constexpr std::string_view kSystemFolders[] = {
    "/dev", "/proc",    "/sys", "/run", "/tmp", "/etc", "/usr", "/bin", "/opt/bitnami", "/opt/bitnami/etcd",
    "/var", "/var/lib", "/opt"};
/// deploy/release/image.py gives these to the empty folders at which volumes are mounted.
constexpr uid_t kImageUser = 65532;
constexpr mode_t kImageFolderMode = 0775;

enum class DirectoryContent : uint8_t { kNoData, kOurs, kEtcds, kUnreadable };

/// Returns 0 or an errno.
int error_of_access(const VolumePath& path, int rights) {
  return ::access(path.c_str(), rights) == 0 ? 0 : errno;
}

bool is_present(const VolumePath& path) {
  return error_of_access(path, F_OK) == 0;
}

VolumePath absolute_and_normal(const VolumePath& path) {
  std::error_code ignored;
  const VolumePath normal = std::filesystem::absolute(path, ignored).lexically_normal();
  return normal.has_filename() ? normal : normal.parent_path();
}

std::vector<VolumePath> entries_of_folder(const VolumePath& folder) {
  std::vector<VolumePath> entries;
  std::error_code error;
  for (std::filesystem::directory_iterator it(folder, error), end; !error && it != end; it.increment(error))
    if (const std::string name = it->path().filename(); !name.starts_with('.') && name != "lost+found")
      entries.push_back(it->path());
  std::ranges::sort(entries);
  return entries;
}

/// server/lifecycle/migration/etcd_layout.h describes these names.
bool has_etcds_folder(const VolumePath& directory) {
  if (storage::is_etcd_marker(directory / "member")) return is_present(directory / "etcd-member");
  return is_present(directory / "member/snap") || is_present(directory / "member/wal");
}

DirectoryContent content_of_directory(const VolumePath& directory) {
  if (is_present(directory / "identity") || is_present(directory / "way-back") ||
      (is_present(directory / "state/CURRENT_STATE") && !is_present(directory / "first-start")))
    return DirectoryContent::kOurs;
  if (has_etcds_folder(directory)) return DirectoryContent::kEtcds;
  return error_of_access(directory / "member/snap", F_OK) == EACCES ? DirectoryContent::kUnreadable
                                                                    : DirectoryContent::kNoData;
}

class ContainerVolumes {
 public:
  ContainerVolumes() {
    std::ifstream table("/proc/self/mountinfo");
    for (std::string line, field; std::getline(table, line); mount_points_.insert(field))
      std::istringstream(line) >> field >> field >> field >> field >> field;
  }

  /// True if `path`, which may be missing, lies in a volume.
  [[nodiscard]] bool contain(const VolumePath& path) const {
    for (VolumePath folder = absolute_and_normal(path); folder.has_relative_path();
         folder = folder.parent_path())
      if (std::ranges::count(kSystemFolders, folder.native()) == 0 && is_volume(folder)) return true;
    return false;
  }

 private:
  /// An unpacked image under chroot has no mounts. There a volume is a folder that somebody has prepared.
  [[nodiscard]] bool is_volume(const VolumePath& folder) const {
    if (mount_points_.contains(folder)) return true;
    struct stat found{};
    return !mount_points_.contains(kOwnVolume) && ::stat(folder.c_str(), &found) == 0 &&
           S_ISDIR(found.st_mode) &&
           (found.st_uid != kImageUser || (found.st_mode & ACCESSPERMS) != kImageFolderMode);
  }

  std::set<VolumePath> mount_points_;
};

/// The directories in which the other images could have kept this member's data.
std::vector<VolumePath> others_data_dirs(const std::string& given, const std::string& name) {
  std::vector<VolumePath> places;
  if (given.empty()) places.emplace_back(kBitnamisDataDir);
  // A working directory that the file sets holds for all images.
  if (given.empty() || absolute_and_normal(".") == kOwnVolume)
    for (const VolumePath folder : kOthersWorkingDirs)
      places.push_back(absolute_and_normal(folder / (given.empty() ? name + ".etcd" : given)));
  if (given.empty())
    places.insert(places.end(), std::begin(kCustomaryDataDirs), std::end(kCustomaryDataDirs));
  return places;
}

bool has_other_purpose(const VolumePath& place) {
  return std::ranges::count(kCustomaryDataDirs, place.native()) != 0 && !is_present(place / "LOCK") &&
         !entries_of_folder(place).empty();
}

/// Returns a directory other than the member's that has etcd's data, or may have it. For a member without
/// data, one counts even if it was imported.
std::optional<VolumePath> find_etcds_data_elsewhere(const Options& options) {
  std::vector<VolumePath> places;
  for (const VolumePath folder : kOthersWorkingDirs)
    for (const VolumePath& entry : entries_of_folder(folder))
      if (entry.extension() == ".etcd") places.push_back(entry);
  for (const char* volume : kSearchedVolumes) {
    places.emplace_back(volume);
    for (const VolumePath& entry : entries_of_folder(volume))
      if (entry.filename() == "data" || entry.extension() == ".etcd" || has_etcds_folder(entry))
        places.push_back(entry);
  }
  // The start deals with these.
  std::erase(places, absolute_and_normal(options.data_dir));
  if (options.data_dir == default_data_dir(options.name))
    std::erase(places, absolute_and_normal(options.name + ".etcd"));
  const bool is_new = content_of_directory(options.data_dir) != DirectoryContent::kOurs;
  for (const VolumePath& place : places)
    if (const DirectoryContent content = content_of_directory(place);
        content == DirectoryContent::kEtcds || content == DirectoryContent::kUnreadable ||
        (is_new && has_etcds_folder(place)))
      return place;
  return std::nullopt;
}

/// An operator who adds a volume to a service expects it to keep the data. The data stays in our own volume,
/// which `docker compose down` abandons if it is anonymous.
void warn_of_unused_volume(const Options& options, std::vector<std::string>& warnings) {
  const VolumePath directory = absolute_and_normal(options.data_dir);
  if (options.data_dir != default_data_dir(options.name) || directory.parent_path() != kOwnVolume) return;
  const ContainerVolumes volumes;
  for (const VolumePath& place : others_data_dirs("", options.name))
    if (volumes.contain(place) && content_of_directory(place) == DirectoryContent::kNoData &&
        !has_other_purpose(place))
      return warnings.push_back(
          "the volume for " + place.string() + " is not used, because the member's data is in " +
          directory.string() +
          ". To keep it in that volume, stop the member and move the directory's content");
}

/// Returns `path`, or its nearest parent that exists and can be seen.
VolumePath nearest_visible(const VolumePath& path) {
  VolumePath visible = absolute_and_normal(path);
  while (!is_present(visible) && visible.has_relative_path()) visible = visible.parent_path();
  return visible;
}

std::string remedy_for_rights(const VolumePath& path) {
  struct stat found{};
  ::stat(path.c_str(), &found);
  const std::string owner = std::to_string(found.st_uid), user = std::to_string(::geteuid());
  if (owner == user)
    return "The container runs as its owner, user " + user +
           ". Correct its mode with chmod, or its SELinux label with the volume's option :z, for " +
           path.string();
  return "It belongs to user " + owner + ", and the container runs as user " + user + ". Add `user: \"" +
         owner + "\"` to the compose file, or set fsGroup or runAsUser in Kubernetes, or run `chown -R " +
         user + "` on what is mounted at " + path.string() +
         (found.st_uid == 0 ? ". The image whose tag ends with -etcd runs as root" : "");
}

Status check_rights_in_data_dir(const std::string& data_dir, DirectoryContent content) {
  const VolumePath directory = absolute_and_normal(data_dir), visible = nearest_visible(directory);
  const std::string subject = "data directory " + directory.string();
  const int error = error_of_access(visible, W_OK | X_OK);
  if (error == EROFS)
    return Status::failed_precondition(subject + " is read-only; mount a writable volume at " +
                                       directory.string());
  if (error == EACCES && !ContainerVolumes().contain(visible))
    return Status::failed_precondition(subject + " is in no volume, and user " + std::to_string(::geteuid()) +
                                       " can't create it. Add `user: \"0\"` to the compose file, use the "
                                       "image whose tag ends with -etcd, or mount a "
                                       "volume that this user owns (chown, fsGroup) at " +
                                       directory.string());
  const auto denied = [&](const char* action, const VolumePath& path) {
    return Status::failed_precondition("can't " + std::string(action) + " " + path.string() + " for " +
                                       subject + ": permission denied. " + remedy_for_rights(path));
  };
  if (error == EACCES) return denied("write", visible);
  for (const char* entry : {"LOCK", "wal", "state"})
    if (error_of_access(directory / entry, R_OK | W_OK) == EACCES) return denied("write", directory / entry);
  if (content == DirectoryContent::kOurs) return Status::ok();
  for (const char* entry : {"member", "member/snap/db", "member/wal"})
    if (error_of_access(directory / entry, R_OK) == EACCES)
      return denied("read", nearest_visible(directory / entry));
  return Status::ok();
}

}  // namespace

std::optional<std::string> choose_data_dir_in_image(const std::string& given, const std::string& name,
                                                    bool is_from_variable) {
  const VolumePath own = given.empty() ? default_data_dir(name) : given;
  if (content_of_directory(own) != DirectoryContent::kNoData) return std::nullopt;
  const ContainerVolumes volumes;
  if (own.is_absolute()) {
    const bool would_be_lost = is_from_variable && !volumes.contain(own) && volumes.contain(kBitnamisDataDir);
    return would_be_lost ? std::optional<std::string>(kBitnamisDataDir) : std::nullopt;
  }
  const std::vector<VolumePath> usual = others_data_dirs(given, name);
  std::vector<VolumePath> places = usual;
  if (given.empty())
    places.insert(places.end(), {"/var/lib/etcd", kOwnVolume, absolute_and_normal(name + ".etcd")});
  for (const auto content :
       {DirectoryContent::kOurs, DirectoryContent::kEtcds, DirectoryContent::kUnreadable})
    for (const VolumePath& place : places)
      if (content_of_directory(place) == content) return place;
  if (absolute_and_normal(".") != kOwnVolume && volumes.contain(".")) return std::nullopt;
  for (const VolumePath& place : usual)
    if (volumes.contain(place) && !has_other_purpose(place)) return place;
  return std::nullopt;
}

std::optional<std::string> find_data_in_own_volume() {
  for (const VolumePath& entry : entries_of_folder(kOwnVolume))
    if (content_of_directory(entry) == DirectoryContent::kOurs) return entry;
  return std::nullopt;
}

Status check_volumes(const Options& options, std::vector<std::string>& warnings) {
  const DirectoryContent content = content_of_directory(options.data_dir);
  // Rights to an empty directory are of no use if it is the wrong one, so they are reported last.
  Status rights = check_rights_in_data_dir(options.data_dir, content);
  if (!rights.is_ok() && content != DirectoryContent::kNoData) return rights;
  if (content == DirectoryContent::kOurs) warn_of_unused_volume(options, warnings);
  // Members may share a volume, each with a directory of its own.
  if (has_etcds_folder(options.data_dir) ||
      (is_present(options.data_dir + "/member") && !storage::is_etcd_marker(options.data_dir + "/member")))
    return rights;
  const std::optional<VolumePath> other = find_etcds_data_elsewhere(options);
  if (!other) return rights;
  const bool is_readable = has_etcds_folder(*other);
  const std::string finding =
      other->string() + (is_readable ? " holds data of etcd" : " may hold data of etcd, but can't be read");
  const bool gets_data = !options.initial_cluster_is_new || !options.restore_from.empty() ||
                         (!options.join.empty() && options.wanted_size_file.empty());
  if (content == DirectoryContent::kOurs || gets_data) {
    warnings.push_back(finding + "; it is not used, because the data directory is " + options.data_dir +
                       (content == DirectoryContent::kOurs
                            ? ". To import it instead, stop all members and move their data directories away"
                            : ""));
    return rights;
  }
  const std::string advice = content_of_directory(*other) == DirectoryContent::kOurs
                                 ? "It also holds data of Rallypoint. To go on with that, give --data-dir="
                                 : "To take its keys over, give --import-etcd-data and --data-dir=";
  return Status::failed_precondition(
      finding + ", and a new store in " + options.data_dir + " would leave it unused. " +
      (is_readable ? advice + shell_word(other->string())
                   : remedy_for_rights(nearest_visible(*other / "member"))) +
      ". To begin without its keys, rename its folder member/ or do not mount it");
}

Status with_remedy_for_files(const Options& options, const Status& error) {
  for (const auto& [option, path] : options.given)
    if (option.ends_with("-file") && error.message().find(path) != std::string::npos &&
        error_of_access(path, R_OK) == EACCES)
      return {error.code(), error.message() + ". " + remedy_for_rights(nearest_visible(path))};
  return error;
}

}  // namespace rallypoint::server
