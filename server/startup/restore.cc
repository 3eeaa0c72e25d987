#include "server/startup/restore.h"

#include <filesystem>
#include <functional>
#include <memory>

#include "raft/types.h"
#include "server/startup/bootstrap.h"
#include "server/startup/data_directory.h"
#include "server/startup/etcd_import.h"
#include "server/startup/member_dump.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "server/state/state_check.h"
#include "storage/engine/rocks_engine.h"
#include "storage/snapshot/etcd_database.h"
#include "storage/snapshot/saved_snapshot.h"
#include "storage/snapshot/snapshot_file.h"
#include "storage/snapshot/snapshot_transfer.h"
#include "storage/snapshot/state_directory.h"
#include "storage/wal/wal.h"

namespace rallypoint::server {
namespace {

/// Takes the old members out of what was loaded; the meta row says who the member is now.
Status hand_over(storage::Engine& engine, const std::string& membership, DirectoryId directory) {
  auto row = engine.get(rows::kMeta);
  if (!row.is_ok()) return row.status();
  if (!row->has_value()) return Status::data_loss("the snapshot holds no meta row: it is of another kind of state");
  pb::StateMeta meta;
  if (!meta.ParseFromString(**row)) return Status::data_loss("the snapshot's meta row is malformed");
  meta.set_membership(membership);
  meta.set_founding(founding_of_restored(directory));
  storage::WriteBatch batch;
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  for (std::string_view table : {rows::kMember, rows::kSession, rows::kAlarm}) batch.erase_range(std::string(table), rows::end_of(table));
  RALLY_RETURN_IF_ERROR(engine.write(batch));
  return engine.flush();
}

/// A file that was checked as far as possible before its rows are loaded.
struct Source {
  Term term;
  Index index;
  std::function<Result<uint64_t>(storage::Engine&)> load;  ///< returns how many rows
};

bool lies_within(const std::string& path, const std::string& directory) {
  std::error_code ignored;
  const auto resolved = [&](const std::string& name) {
    return std::filesystem::weakly_canonical(std::filesystem::absolute(name, ignored), ignored);
  };
  const std::filesystem::path relative = resolved(path).lexically_relative(resolved(directory));
  return !relative.empty() && *relative.begin() != "..";
}

Result<Source> open_member(storage::FileSystem& fs, const std::string& path, const std::string& work_dir) {
  const auto dump = dump_stopped_member(fs, path, work_dir);
  if (!dump.is_ok()) return dump.status();
  return Source{dump->point.term, dump->point.index,
                [&fs, file = dump->path](storage::Engine& engine) -> Result<uint64_t> {
                  auto loaded = storage::load_snapshot(fs, file, engine);
                  return loaded.is_ok() ? Result<uint64_t>(loaded->rows) : loaded.status();
                }};
}

Result<Source> open_source(storage::FileSystem& fs, const std::string& path, const std::string& work_dir) {
  if (std::error_code error; std::filesystem::is_directory(path, error))
    return open_member(fs, path, work_dir);
  const auto is_etcds = storage::EtcdDatabase::is_one(fs, path);
  if (!is_etcds.is_ok()) return is_etcds.status();
  if (*is_etcds) return Source{kImportTerm, kImportIndex, [&fs, path](storage::Engine& engine) { return import_etcd(fs, path, engine); }};
  const auto dump_bytes = storage::check_saved_snapshot(fs, path);
  if (!dump_bytes.is_ok()) return dump_bytes.status();
  auto reader = storage::SnapshotReader::open(fs, path);
  if (!reader.is_ok()) return Status(reader.status().code(), path + ": " + reader.status().message());
  if ((*reader)->point().index.value() == 0)
    return Status::failed_precondition(
        path + " is not a backup: it was saved from a member that had no data; use an earlier backup");
  return Source{(*reader)->point().term, (*reader)->point().index,
                [&fs, path, bytes = *dump_bytes](storage::Engine& engine) -> Result<uint64_t> {
                  auto loaded = storage::load_snapshot(fs, path, engine, storage::kLoadBatchBytes, bytes);
                  return loaded.is_ok() ? Result<uint64_t>(loaded->rows) : loaded.status();
                }};
}

}  // namespace

Result<Restored> restore_snapshot(const Options& options, storage::FileSystem& fs, const std::string& snapshot) {
  if (options.initial_cluster.size() != 1 || !options.initial_cluster_is_new)
    return Status::invalid_argument("a snapshot is restored into a cluster of one: leave --initial-cluster out or name this member alone, "
                                    "start it, and add the others with member add");
  const std::string& dir = options.data_dir;
  if (lies_within(dir, snapshot))
    return Status::invalid_argument("--data-dir " + dir + " lies within the source " + snapshot +
                                    " and would be deleted with it; give one beside it");
  if (Status made = fs.create_directories(dir); !made.is_ok())
    return Status::failed_precondition("can't make data directory " + dir + ": " + made.message());
  auto lock = DirectoryLock::acquire(dir);
  if (!lock.is_ok()) return lock.status();
  auto taken = fs.exists(dir + "/identity");
  if (!taken.is_ok()) return taken.status();
  if (*taken) return Status::failed_precondition("data directory " + dir + " belongs to a member already; give an empty --data-dir");
  RALLY_RETURN_IF_ERROR(check_nothing_to_lose(fs, dir));
  RALLY_RETURN_IF_ERROR(clear_for_new_member(fs, dir));

  const std::string work_dir = dir + "/restore.part";
  const auto remove_work_dir = [&fs](const std::string* path) { (void)fs.remove_all(*path); };
  const std::unique_ptr<const std::string, decltype(remove_work_dir)> work_dir_remover(&work_dir,
                                                                                       remove_work_dir);
  const auto source = open_source(fs, snapshot, work_dir);
  if (!source.is_ok()) return source.status();
  const Identity identity{random_id(), member_id_of(options.initial_cluster.front(), options.initial_cluster_token),
                          DirectoryId(random_id()), options.name};
  // The only voter, bound to this directory: it needs nobody's vote, and is no founder of a blank cluster.
  raft::SnapshotMeta meta{source->term, source->index, bootstrap_membership(options)};
  meta.membership.voters.front().directory = identity.directory;
  const storage::SnapshotPoint point{meta.term, meta.index, raft::encode_membership(meta.membership).to_string()};

  auto state = storage::StateDirectory::open(fs, dir + "/state");
  if (!state.is_ok()) return state.status();
  auto path = state->prepare(point);
  if (!path.is_ok()) return path.status();
  uint64_t rows = 0;
  {
    auto engine = storage::open_rocks_engine(*path);
    if (!engine.is_ok()) return engine.status();
    auto loaded = source->load(**engine);
    if (!loaded.is_ok()) return loaded.status();
    rows = *loaded;
    RALLY_RETURN_IF_ERROR(hand_over(**engine, point.membership, identity.directory));
    if (Status read = checked_view(**engine)->scan("", "", [](auto, auto) { return true; }); !read.is_ok())
      return Status(
          read.code(),
          "the data of " + snapshot +
              " did not pass the check after loading; restore another snapshot, or use another disk: " +
              read.message());
  }
  RALLY_RETURN_IF_ERROR(state->switch_to(point));
  RALLY_RETURN_IF_ERROR(state->remove_others());

  auto log = storage::Wal::create(fs, dir + "/wal", identity.directory, {}, meta.membership);
  if (!log.is_ok()) return log.status();
  RALLY_RETURN_IF_ERROR(log->wal->restart_at(meta));
  raft::Write write;
  write.hard_state = raft::HardState{meta.term, NodeId(), meta.index};
  RALLY_RETURN_IF_ERROR(log->wal->append({&write, 1}));
  RALLY_RETURN_IF_ERROR(log->wal->sync());
  RALLY_RETURN_IF_ERROR(write_identity(fs, dir, identity));  // last: from here on it is a member's directory
  return Restored{identity.cluster_id, identity.member, meta.index, rows};
}

}  // namespace rallypoint::server
