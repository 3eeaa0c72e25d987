#include "server/lifecycle/recovery/restore.h"

#include <openssl/evp.h>
#include <openssl/sha.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <functional>
#include <memory>

#include "raft/types.h"
#include "server/common/obs/logging.h"
#include "server/lifecycle/founding/backup_choice.h"
#include "server/lifecycle/recovery/backup_finder.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/migration/etcd_marker.h"
#include "server/lifecycle/recovery/etcdutl_folder.h"
#include "server/lifecycle/founding/etcd_choice.h"
#include "server/lifecycle/migration/etcd_import.h"
#include "server/lifecycle/recovery/etcdutl_import.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/recovery/member_dump.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/directory/state_engine.h"
#include "server/lifecycle/recovery/refounding.h"
#include "server/state/rows.h"
#include "server/state/state_check.h"
#include "server/common/system/checked_file.h"
#include "storage/backup/backup.h"
#include "storage/backup/backup_input.h"
#include "storage/backup/etcdutl_copy.h"
#include "storage/mvcc/row.h"
#include "storage/snapshot/snapshot_file.h"
#include "storage/snapshot/state_directory.h"
#include "storage/v2/v2_codec.h"

namespace rallypoint::server {
namespace {

/// Reads all rows through their checks. Equal hashes mean equal states, whatever form the backups had.
Result<std::string> hash_of_rows(storage::Engine& engine) {
  const std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> hash(EVP_MD_CTX_new(), EVP_MD_CTX_free);
  EVP_DigestInit_ex(hash.get(), EVP_sha256(), nullptr);
  RALLY_RETURN_IF_ERROR(checked_view(engine)->scan("", "", [&](std::string_view key, std::string_view value) {
    const uint64_t sizes[] = {key.size(), value.size()};
    EVP_DigestUpdate(hash.get(), sizes, sizeof sizes);
    EVP_DigestUpdate(hash.get(), key.data(), key.size());
    EVP_DigestUpdate(hash.get(), value.data(), value.size());
    return true;
  }));
  std::string digest(SHA256_DIGEST_LENGTH, '\0');
  EVP_DigestFinal_ex(hash.get(), reinterpret_cast<unsigned char*>(digest.data()), nullptr);
  return digest;
}

/// A file that was checked as far as possible before its rows are loaded.
struct Source {
  storage::SnapshotPoint point;
  std::function<Result<uint64_t>(storage::Engine&)> load;  ///< returns how many rows
  std::string left_out = "the former members and their alarms";
  bool is_bumped = false;  ///< by the --bump-revision of etcd's etcdutl
};

bool lies_within(const std::string& path, const std::string& directory) {
  std::error_code ignored;
  const auto resolved = [&](const std::string& name) {
    return std::filesystem::weakly_canonical(std::filesystem::absolute(name, ignored), ignored);
  };
  const std::filesystem::path relative = resolved(path).lexically_relative(resolved(directory));
  return !relative.empty() && *relative.begin() != "..";
}

Result<Source> open_directory(storage::FileSystem& fs, const std::string& path, const std::string& work_dir) {
  const auto dump = dump_stopped_member(fs, path, work_dir);
  if (!dump.is_ok()) return dump.status();
  return Source{dump->point,
                [&fs, file = dump->path](storage::Engine& engine) -> Result<uint64_t> {
                  auto loaded = storage::load_snapshot(fs, file, engine);
                  return loaded.is_ok() ? Result<uint64_t>(loaded->rows) : loaded.status();
                }};
}

Result<Source> open_source(storage::FileSystem& fs, const std::string& path, const std::string& work_dir, bool checks_log = true) {
  if (std::error_code error; std::filesystem::is_directory(path, error)) {
    const Result<std::string> source = source_in_directory(fs, path);
    if (!source.is_ok()) return source.status();
    return *source == path ? open_directory(fs, path, work_dir) : open_source(fs, *source, work_dir);
  }
  const auto backup = storage::identify_backup(fs, path);
  if (!backup.is_ok()) return backup.status();
  if (backup->format == storage::BackupFormat::kDatabase) RALLY_RETURN_IF_ERROR(check_etcd_has_no_more(fs, path));
  const Result<bool> is_bumped = backup->format == storage::BackupFormat::kDump ? Result<bool>(false) : storage::was_bumped_by_etcdutl(fs, path);
  if (!is_bumped.is_ok()) return is_bumped.status();
  if (backup->format != storage::BackupFormat::kSavedByEtcd)
    return Source{.point = backup->point,
                  .load = [&fs, path](storage::Engine& engine) -> Result<uint64_t> {
                    const auto loaded = storage::load_backup(fs, path, engine);
                    return loaded.is_ok() ? Result<uint64_t>(loaded->rows) : loaded.status();
                  },
                  .is_bumped = *is_bumped};
  Source source{.point = {kImportTerm, kImportIndex, {}},
                .load = [&fs, path, checks_log](storage::Engine& engine) { return import_etcd(fs, path, engine, checks_log); },
                .is_bumped = *is_bumped};
  if (checks_log) source.left_out += "; any v2 keys of etcd, which it does not keep in this file";
  if (backup->has_outdated_rows) source.left_out += "; the outdated v2 keys, runs, jobs and worker stores from before the move to etcd";
  return source;
}

/// Raises the revision and compacts up to it, as etcdutl does. The members delete the compacted rows later.
Status bump_revision(storage::Engine& engine, uint64_t amount) {
  if (amount == 0) return Status::ok();
  const Result<mvcc::KeyspaceMeta> meta = mvcc::read_keyspace_meta(engine);
  if (!meta.is_ok()) return meta.status();
  const auto saved = static_cast<uint64_t>(meta->revision);
  if (saved > kBumpedRevisionMax || amount > kBumpedRevisionMax - saved)
    return Status::invalid_argument("the revision " + std::to_string(saved) + " can't be raised by " + std::to_string(amount) +
                                    ", because the sum must not exceed " + std::to_string(kBumpedRevisionMax) + "; give a smaller number");
  const auto raised = static_cast<int64_t>(saved + amount);
  storage::WriteBatch batch;
  mvcc::put_keyspace_meta({raised, raised, meta->digest}, batch);
  return engine.write(batch);
}

/// Opens the state as a member will, and notes what it holds.
Status describe_contents(const std::shared_ptr<storage::Engine>& engine, Restored& restored) {
  const auto opened = StateMachine::open(engine, {});
  if (!opened.is_ok()) return opened.status();
  const StateMachine& machine = **opened;
  size_t v2_keys = 0;
  const std::string v2_rows(v2::kNodeRows);
  RALLY_RETURN_IF_ERROR(engine->scan(v2_rows, rows::end_of(v2_rows), [&](std::string_view /*key*/, std::string_view value) {
    if (v2::Node node; v2::decode_node(value, node) && !node.dir) ++v2_keys;
    return true;
  }));
  const auto add = [&](size_t count, const char* thing) {
    restored.contents += (restored.contents.empty() ? "" : ", ") + std::to_string(count) + " " + thing + (count == 1 ? "" : "s");
  };
  add(machine.v3().keyspace().keys(), "key");
  add(machine.v3().lessor().size(), "lease");
  add(machine.auth().policy().users.size(), "user");
  add(machine.auth().policy().roles.size(), "role");
  for (const auto& [count, thing] : machine.service().summary().contents) add(count, thing);
  add(v2_keys, "v2 key");
  restored.contents += machine.auth().policy().enabled ? "; authentication is on" : "; authentication is off";
  restored.revision = machine.v3().keyspace().revision();
  return Status::ok();
}

pb::Identity restored_identity(const Options& options, const Source& source, uint64_t cluster_id) {
  pb::Identity identity;
  identity.set_directory_id(random_id());
  identity.set_name(options.name);
  pb::Identity::Restored& restored = *identity.mutable_restored();
  restored.set_term(source.point.term.value());
  restored.set_index(source.point.index.value());
  pb::BackupOffer lineage;
  describe_lineage(source.point, cluster_id, lineage);
  *restored.mutable_origins() = origins_after(lineage);
  restored.set_token(options.initial_cluster_token);
  restored.set_keeps_revision(source.is_bumped || options.restore_bump_revision != 0);
  for (const InitialMember& member : options.initial_cluster) *restored.add_founders() = listed_as(member.name, member.peer_urls);
  return identity;
}

/// `agreed` has an origin only if the founders have chosen this database of etcd.
Result<Restored> load_source(const Options& options, storage::FileSystem& fs, const std::string& snapshot, const pb::Identity::Restored& agreed = {}) {
  const std::string& dir = options.data_dir;
  const std::string work_dir = dir + "/restore.part";
  const auto remove_work_dir = [&fs](const std::string* path) { (void)fs.remove_all(*path); };
  const std::unique_ptr<const std::string, decltype(remove_work_dir)> work_dir_remover(&work_dir,
                                                                                       remove_work_dir);
  const auto source = open_source(fs, snapshot, work_dir, agreed.origins().empty());
  if (!source.is_ok()) return source.status();
  const storage::SnapshotPoint point{source->point.term, source->point.index, {}};
  pb::Identity identity = restored_identity(options, *source, cluster_in_name_of(snapshot));
  if (!agreed.founders().empty()) identity.mutable_restored()->clear_founders();
  identity.mutable_restored()->MergeFrom(agreed);
  Restored restored{.index = point.index, .left_out = source->left_out};

  auto state = storage::StateDirectory::open(fs, dir + "/state");
  if (!state.is_ok()) return state.status();
  auto path = state->prepare(point);
  if (!path.is_ok()) return path.status();
  {
    auto opened = state_engine_opener()(*path);
    if (!opened.is_ok()) return opened.status();
    const std::shared_ptr<storage::Engine> engine = std::move(*opened);
    auto loaded = source->load(*engine);
    if (!loaded.is_ok()) return loaded.status();
    restored.rows = *loaded;
    RALLY_RETURN_IF_ERROR(bump_revision(*engine, options.restore_bump_revision));
    RALLY_RETURN_IF_ERROR(replace_members(*engine, {}));
    const Result<std::string> hash = hash_of_rows(*engine);
    if (const Status status = hash.is_ok() ? describe_contents(engine, restored) : hash.status(); !status.is_ok())
      return Status(status.code(), "the data of " + snapshot +
                                       " did not pass the check after loading; restore another snapshot, or use another disk: " +
                                       status.message());
    identity.mutable_restored()->set_hash(*hash);
    restored.saved_revision = restored.revision - static_cast<int64_t>(options.restore_bump_revision);
  }
  RALLY_RETURN_IF_ERROR(state->switch_to(point));
  RALLY_RETURN_IF_ERROR(state->remove_others());
  RALLY_RETURN_IF_ERROR(forget_way_back(fs, dir));
  RALLY_RETURN_IF_ERROR(write_identity(fs, dir, identity));  // From here on it is a restored directory.
  RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + kFirstStartFile));
  return restored;
}

Status check_outside_of_source(const std::string& dir, const std::string& snapshot) {
  if (!lies_within(dir, snapshot)) return Status::ok();
  return Status::invalid_argument("--data-dir " + dir + " lies within the source " + snapshot +
                                  " and would be deleted with it; give one beside it");
}

Result<Restored> restore_locked(const Options& options, storage::FileSystem& fs, const std::string& snapshot, bool must_succeed,
                                bool writes_member_folder = false) {
  const std::string& dir = options.data_dir;
  auto taken = fs.exists(dir + "/identity");
  if (!taken.is_ok()) return taken.status();
  if (*taken) return Status::failed_precondition("data directory " + dir + " belongs to a member already; give an empty --data-dir, or --replace to replace that member's data");
  RALLY_RETURN_IF_ERROR(check_no_etcd_data(fs, dir));
  RALLY_RETURN_IF_ERROR(check_nothing_to_lose(fs, dir));
  RALLY_RETURN_IF_ERROR(begin_restore(fs, dir, must_succeed));
  // The marker has stood for the former data.
  if (EtcdMarker marker(options, fs); marker.stage() > EtcdMarker::Stage::kDue) RALLY_RETURN_IF_ERROR(marker.record(EtcdMarker::Stage::kDue));
  if (std::error_code error; snapshot != "-" && std::filesystem::is_directory(snapshot, error)) return load_source(options, fs, snapshot);
  const auto input = storage::BackupInput::open(snapshot, {dir});
  if (!input.is_ok()) return input.status();
  pb::Identity::Restored noted;
  noted.set_has_member_folder(writes_member_folder);
  Result<Restored> restored = load_source(options, fs, (*input)->path(), noted);
  if (!restored.is_ok()) return (*input)->with_users_name(restored.status());
  if (writes_member_folder) restored->warning = write_member_folder(options, fs, (*input)->path()).message();
  return restored;
}

}  // namespace

Result<Restored> restore_snapshot(const Options& options, storage::FileSystem& fs, const std::string& snapshot, bool writes_member_folder) {
  RALLY_RETURN_IF_ERROR(check_outside_of_source(options.data_dir, snapshot));
  auto lock = DirectoryLock::create(fs, options.data_dir);
  if (!lock.is_ok()) return lock.status();
  if (writes_member_folder) RALLY_RETURN_IF_ERROR(retire_unused_restore(options, fs));
  // A script may try to restore a backup that does not exist yet, and then start the member.
  return restore_locked(options, fs, snapshot, snapshot == "-" || ::access(snapshot.c_str(), F_OK) == 0, writes_member_folder);
}

Result<std::string> source_in_directory(storage::FileSystem& fs, const std::string& path) {
  if (storage::is_etcd_marker(fs, path) || (storage::is_etcd_marker(fs, path + "/../..") && std::filesystem::path(path).filename() == "db"))
    return storage::refuse_marker(path);
  const std::string member = path + "/member";
  if (storage::is_etcd_marker(fs, member) && !is_known_to_exist(fs, path + "/" + kIdentityFile)) return storage::refuse_marker(member);
  // After an import, the member's own data in that directory is the newer.
  if (!may_be_etcds_member(fs, member) || lacks_etcds_database(fs, member) || stage_of_import(fs, path, member) != ImportStage::kNone ||
      is_copy_of_own_restore(fs, path, member))
    return path;
  if (is_fresh_from_etcdutl(fs, member, member + "/wal")) return member + "/snap/db";
  return Status::failed_precondition(path + " is a data directory of etcd; restore its file " + member + "/snap/db");
}

Result<Restored> import_etcd_folder(Options options, storage::FileSystem& fs, const EtcdFolder& folder, pb::Identity::Restored agreed) {
  options.restore_bump_revision = read_restore_note(fs, folder.path).value_or(pb::RestoreNote()).bump_revision();
  const std::string& dir = options.data_dir;
  const bool is_offered = folder.use == EtcdFolder::Use::kOffered;
  RALLY_RETURN_IF_ERROR(check_ready_for_new_member(fs, dir, /*imports=*/true));
  // If etcd starts after this check, the record no longer matches, and the member does not serve the data.
  if (const Result<std::string> now = fingerprint_of_etcd_folder(fs, folder.path); !now.is_ok() || *now != folder.fingerprint)
    return Status::failed_precondition("it has changed since this member started; stop etcd, and start this member again");
  // etcd's own directory lacks no write, unless etcdutl has just made it from a backup.
  agreed.set_keeps_revision(is_offered && !is_freshly_restored(fs, folder.path, etcd_log_path(options, fs, folder.path)));
  const Result<std::string> member = EtcdMarker(options, fs).make_room_for_log(folder.path);
  if (!member.is_ok()) return member.status();
  RALLY_RETURN_IF_ERROR(record_import(fs, dir, ImportStage::kBegun, folder.fingerprint));
  RALLY_RETURN_IF_ERROR(begin_restore(fs, dir, !is_offered));
  if (is_offered) *agreed.add_origins() = origin_of(folder.data.offer);
  return load_source(options, fs, *member + "/snap/db", agreed);
}

Status restore_at_start(const Options& options, storage::FileSystem& fs, const std::string& chosen) {
  const std::string& file = chosen.empty() ? options.restore_from : chosen;
  log_info("no founder has data, so this member restores a backup", {{"file", file}});
  RALLY_RETURN_IF_ERROR(check_outside_of_source(options.data_dir, file));
  const Result<Restored> restored = is_directory_of_backups(fs, file) ? Status::not_found("the directory " + file + " has no scheduled backup that is good")
                                                                      : restore_locked(options, fs, file, false);
  if (!restored.is_ok())
    return {restored.status().code(), "--restore-from: no founder has data, and the restore has failed: " + restored.status().message() +
                                          ". Name a good backup, or remove the option from all founders to begin with an empty cluster"};
  log_info("restored a backup", {{"file", file},
                                 {"revision", restored->revision},
                                 {"found", restored->contents},
                                 {"left_out", restored->left_out}});
  return Status::ok();
}

}  // namespace rallypoint::server
