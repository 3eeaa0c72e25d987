#include "storage/snapshot/state_directory.h"

#include "raft/base/check.h"
#include "raft/base/damaged_data.h"
#include "raft/base/server_bug.h"
#include "storage/snapshot/snapshot_format.h"

namespace rallypoint::storage {
namespace {

constexpr const char* kPointerName = "/CURRENT_STATE";
constexpr std::string_view kStatePrefix = "state-";

}  // namespace

// CURRENT_STATE holds a snapshot's head (version, term, index, membership, checksum): the name follows from
// it.
std::string StateDirectory::path_of(const SnapshotPoint& point) const {
  return root_ + "/" + std::string(kStatePrefix) + std::to_string(point.index.value()) + "-" +
         std::to_string(point.term.value());
}

Result<std::optional<StateDirectory::Current>> StateDirectory::find_current(FileSystem& file_system, const std::string& root) {
  const std::string pointer = root + kPointerName;
  auto present = file_system.exists(pointer);
  if (!present.is_ok()) return present.status();
  if (!*present) return std::optional<Current>();
  auto file = file_system.open(pointer, FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  if (!size.is_ok()) return size.status();
  auto bytes = (*file)->read_at(0, *size);
  if (!bytes.is_ok()) return bytes.status();
  auto point = snapshot_format::decode_head(*bytes);
  if (!point.is_ok()) return Status(point.status().code(), pointer + ": " + point.status().message());
  return std::optional(Current{StateDirectory(file_system, root).path_of(*point), *point});
}

Result<StateDirectory> StateDirectory::open(FileSystem& file_system, std::string root) {
  RALLY_RETURN_IF_ERROR(file_system.create_directories(root));
  StateDirectory directory(file_system, std::move(root));
  const std::string pointer = directory.root_ + kPointerName;
  auto current = find_current(file_system, directory.root_);
  if (!current.is_ok()) return current.status();
  if (!*current) {
    // Never begun, or a crash before the first pointer was durable: then nothing in state-0-0 counts yet
    // either.
    const SnapshotPoint first;
    auto path = directory.prepare(first);
    if (!path.is_ok()) return path.status();
    RALLY_RETURN_IF_ERROR(directory.switch_to(first));
  } else {
    directory.current_ = std::move(**current);
    auto there = file_system.exists(directory.current_.path);
    if (there.is_ok() && !*there) there = directory.move_received_files();
    if (!there.is_ok()) return there.status();
    if (!*there) {
      return Status::data_loss(pointer + " names " + directory.current_.path +
                               ", which is missing; " + kDamagedDataAdvice);
    }
    // The last process may have ended before it synced the pointer. The old one must not return once its state is gone.
    if (!RALLY_SERVER_BUG(kCachedPointerTrusted)) RALLY_RETURN_IF_ERROR(file_system.sync_directory(directory.root_));
  }
  RALLY_RETURN_IF_ERROR(directory.remove_others());
  RALLY_RETURN_IF_ERROR(remove_unfinished_snapshots(file_system, directory.snapshots()));
  return directory;
}

Result<std::shared_ptr<Engine>> StateDirectory::install(const SnapshotPoint& point, const EngineOpener& open_engine) {
  auto directory = prepare(point);
  if (!directory.is_ok()) return directory.status();
  const auto has_files = file_system_->exists(snapshot_folder(snapshots(), point.index, point.term));
  if (!has_files.is_ok()) return has_files.status();
  if (*has_files) {
    RALLY_RETURN_IF_ERROR(file_system_->remove_all(*directory));
    RALLY_RETURN_IF_ERROR(switch_to(point));
    RALLY_RETURN_IF_ERROR(move_received_files().status());
    return open_engine(*directory);
  }
  auto engine = open_engine(*directory);
  if (!engine.is_ok()) return engine;
  auto loaded = load_snapshot(*file_system_, snapshot_path(snapshots(), point.index, point.term), **engine);
  if (!loaded.is_ok()) return loaded.status();
  RALLY_RETURN_IF_ERROR(switch_to(point));
  return engine;
}

Result<bool> StateDirectory::move_received_files() {
  const std::string folder = snapshot_folder(snapshots(), current_.point.index, current_.point.term);
  const auto there = file_system_->exists(folder);
  if (!there.is_ok() || !*there) return there;
  RALLY_RETURN_IF_ERROR(file_system_->rename(folder, current_.path));
  RALLY_RETURN_IF_ERROR(file_system_->sync_directory(root_));
  RALLY_RETURN_IF_ERROR(file_system_->sync_directory(snapshots()));
  return true;
}

Result<std::string> StateDirectory::prepare(const SnapshotPoint& point) {
  std::string path = path_of(point);
  if (path == current_.path) return Status::already_exists(path + " is the state in use");
  RALLY_RETURN_IF_ERROR(file_system_->remove_all(path));
  RALLY_RETURN_IF_ERROR(file_system_->create_directories(path));
  return path;
}

Status StateDirectory::switch_to(const SnapshotPoint& point) {
  const std::string pointer = root_ + kPointerName;
  const std::string unfinished = pointer + ".part";
  {
    auto file = file_system_->open(unfinished, FileSystem::Mode::kCreateOrOpen);
    if (!file.is_ok()) return file.status();
    RALLY_RETURN_IF_ERROR((*file)->truncate(0));
    RALLY_RETURN_IF_ERROR((*file)->write_at(0, snapshot_format::encode_head(point)));
    RALLY_RETURN_IF_ERROR((*file)->sync());
  }
  RALLY_RETURN_IF_ERROR(file_system_->rename(unfinished, pointer));
  RALLY_RETURN_IF_ERROR(file_system_->sync_directory(root_));
  current_ = {path_of(point), point};
  return Status::ok();
}

Status StateDirectory::remove_others() {
  auto names = file_system_->list(root_);
  if (!names.is_ok()) return names.status();
  for (const std::string& name : *names) {
    const std::string path = root_ + "/" + name;
    if (name.starts_with(kStatePrefix) && path != current_.path)
      RALLY_RETURN_IF_ERROR(file_system_->remove_all(path));
  }
  return Status::ok();
}

}  // namespace rallypoint::storage
