#include "tests/sim/node/operators/volume.h"

#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/founding/backup_choice.h"
#include "server/lifecycle/founding/enrollment.h"
#include "server/lifecycle/recovery/refounding.h"

namespace rallypoint::node_sim::operators {

pb::BackupOffer Backup::offer() const {
  pb::BackupOffer offer;
  offer.set_file(id_text(cluster) + "-" + std::to_string(point.index.value()) + ".db");
  offer.set_is_in_backup_dir(true);
  server::describe_lineage(point, cluster, offer);
  return offer;
}

std::set<std::string> Volume::copies() {
  std::set<std::string> names;
  if (const auto all = list(kDataDir); all.is_ok())
    for (const std::string& name : *all)
      if (name.starts_with("diverged-") || name.starts_with("retired-")) names.insert(name);
  return names;
}

std::unique_ptr<Volume> Volume::copy(uint64_t seed) const {
  auto other = std::make_unique<Volume>(disk_->copy(kDataDir, seed));
  other->past_ = past_;
  other->past_.is_copy = true;
  return other;
}

Status Volume::restore(const Backup& backup, const server::Options& options, DirectoryId directory) {
  const std::string& dir = options.data_dir;
  RALLY_RETURN_IF_ERROR(create_directories(dir));
  RALLY_RETURN_IF_ERROR(server::begin_restore(*this, dir, false));
  const storage::SnapshotPoint point{backup.point.term, backup.point.index, {}};
  auto state = storage::StateDirectory::open(*this, dir + "/state");
  if (!state.is_ok()) return state.status();
  const auto path = state->prepare(point);
  if (!path.is_ok()) return path.status();
  const auto engine = disk_->open_engine(*path);
  if (!engine.is_ok()) return engine.status();
  RALLY_RETURN_IF_ERROR((*engine)->write(backup.rows));
  RALLY_RETURN_IF_ERROR(server::replace_members(**engine, {}));
  std::string rows;
  RALLY_RETURN_IF_ERROR((*engine)->scan("", "", [&](std::string_view key, std::string_view value) {
    rows.append(key).append(value);
    return true;
  }));
  RALLY_RETURN_IF_ERROR(state->switch_to(point));
  RALLY_RETURN_IF_ERROR(state->remove_others());

  pb::Identity identity;
  identity.set_directory_id(directory.value());
  identity.set_name(options.name);
  pb::Identity::Restored& restored = *identity.mutable_restored();
  restored.set_hash(std::to_string(server::hash_of(rows)));
  restored.set_term(point.term.value());
  restored.set_index(point.index.value());
  restored.set_token(options.initial_cluster_token);
  *restored.mutable_origins() = server::origins_after(backup.offer());
  for (const server::InitialMember& member : options.initial_cluster)
    *restored.add_founders() = server::listed_as(member.name, member.peer_urls);
  RALLY_RETURN_IF_ERROR(server::write_identity(*this, dir, identity));
  return remove_all(dir + "/" + server::kFirstStartFile);
}

Status Volume::remove_all(const std::string& path) {
  RALLY_RETURN_IF_ERROR(files().remove_all(path));
  const Status synced = files().sync_directory(path.substr(0, path.rfind('/')));
  return synced.code() == Code::kNotFound ? Status::ok() : synced;
}

}  // namespace rallypoint::node_sim::operators
