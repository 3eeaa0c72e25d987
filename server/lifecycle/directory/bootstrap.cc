#include "server/lifecycle/directory/bootstrap.h"

#include <algorithm>

#include "raft/base/damaged_data.h"
#include "raft/base/shell_word.h"
#include "raft/base/url_text.h"
#include "server/coordination/cluster_info.h"
#include "server/common/obs/logging.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/common/threads/snapshot_point.h"

namespace rallypoint::server {
namespace {

/// A member may change its name if it keeps a peer URL. Otherwise the directory may be a copy on another machine, which would
/// vote a second time with the same id. An equal port proves nothing, since most members have the same one.
Status check_name(const Options& options, const Identity& found, const pb::ClusterInfo& info) {
  if (options.name == found.name || (info.members_size() == 1 && options.initial_cluster.size() == 1 && options.join.empty())) return Status::ok();
  // Earlier releases kept quotes and white space around the value of a variable.
  const auto bare = [](std::string name) { return std::erase_if(name, [](char c) { return c <= ' ' || c == '"' || c == '\''; }), name; };
  if (!bare(found.name).empty() && bare(found.name) == options.name) return Status::ok();
  std::string own_urls;
  for (const auto& member : info.members()) {
    if (member.id() != found.member.value()) continue;
    for (const std::string& known : member.peer_urls()) {
      for (const Url& url : options.initial_advertise_peer_urls)
        if (url_text::canonical(url.to_string()) == url_text::canonical(known)) return Status::ok();
      own_urls += (own_urls.empty() ? "" : ",") + known;
    }
  }
  const bool is_swapped = std::ranges::count(info.members(), options.name, &pb::ClusterInfo::Member::name) != 0;
  return Status::failed_precondition("data directory " + options.data_dir + " belongs to member \"" + found.name + "\", but --name is \"" +
                                     options.name + "\"; give the right --name or another --data-dir. " +
                                     (is_swapped ? "Both are members of this cluster, so their directories may have been swapped"
                                                 : "To rename the member, give --initial-advertise-peer-urls=" + shell_word(own_urls)));
}

/// Whether --initial-cluster names anybody whom this directory knows, besides this node.
bool names_a_known_member(const Options& options, const pb::ClusterInfo& info, NodeId self) {
  for (const auto& known : info.members()) {
    if (known.id() == self.value()) continue;
    for (const InitialMember& named : options.initial_cluster) {
      if (named.name == known.name()) return true;
      if (share_a_url(known.peer_urls(), listed_as(named.name, named.peer_urls).peer_urls())) return true;
    }
  }
  return false;
}

/// Log and state must meet: the state never knows more than the log, unless a snapshot was just put in place.
Status reconcile(Bootstrapped& node, storage::Wal::Recovered& recovered) {
  const storage::SnapshotPoint& point = node.state_directory->current().point;
  if (point.index > recovered.start.index) {  // a crash came between the switch of the state and the log's restart
    auto membership = raft::decode_membership(Bytes::copy_of(point.membership));
    if (!membership.is_ok()) return Status::data_loss("CURRENT_STATE holds a malformed membership");
    const raft::SnapshotMeta meta{point.term, point.index, *membership};
    RALLY_RETURN_IF_ERROR(recovered.wal->restart_at(meta));
    const Index old_start = recovered.start.index;
    const Index last = recovered.wal->last_index();
    if (last > point.index) {
      recovered.entries.erase(recovered.entries.begin(), recovered.entries.begin() + static_cast<int64_t>(point.index - old_start));
    } else {
      recovered.entries.clear();
    }
    recovered.start = meta;
    if (recovered.hard_state.commit < meta.index) recovered.hard_state.commit = meta.index;
  }
  const Index applied = node.machine->applied().index, last = recovered.wal->last_index();
  if (applied > last || applied < recovered.start.index)
    return Status::data_loss("the state has applied index " + std::to_string(applied.value()) + ", but the log holds " +
                             std::to_string(recovered.start.index.value()) + " to " + std::to_string(last.value()) +
                             "; a part of the data directory was lost; " + kDamagedDataAdvice);
  return Status::ok();
}

/// Opens the state in use, or loads the snapshot at which the log starts if the last process ended before it had done so.
Result<std::unique_ptr<StateMachine>> open_or_replace_state(storage::FileSystem& fs, storage::StateDirectory& directory,
                                                            const raft::SnapshotMeta& start, const storage::EngineOpener& open_engine,
                                                            const StateSettings& settings) {
  const auto open = [&](Result<std::shared_ptr<storage::Engine>> engine) -> Result<std::unique_ptr<StateMachine>> {
    if (!engine.is_ok()) return engine.status();
    return StateMachine::open(std::move(*engine), start.membership, settings);
  };
  const std::string old = directory.current().path;
  const std::string snapshot = storage::snapshot_path(directory.snapshots(), start.index, start.term);
  const auto has_files = fs.exists(storage::snapshot_folder(directory.snapshots(), start.index, start.term));
  const auto received = has_files.is_ok() && !*has_files ? fs.exists(snapshot) : has_files;
  if (!received.is_ok()) return received.status();
  {
    auto engine = open_engine(old);
    // A state that needs a newer binary is sound, so it is never replaced.
    if (engine.status().code() == Code::kFailedPrecondition) return engine.status();
    auto machine = open(std::move(engine));
    if (!*received || directory.current().point.index >= start.index) return machine;
    if (machine.is_ok() && (*machine)->applied().index >= start.index) return machine;
    // An earlier start may have removed a part of the old state. A sound snapshot and the log hold all that it held.
    if (!machine.is_ok() && !*has_files) RALLY_RETURN_IF_ERROR(storage::verify_snapshot(fs, snapshot).status());
  }
  // The log can't continue the old state, and the disk may have no room for both.
  auto files = fs.list(old);
  if (!files.is_ok()) return files.status();
  for (const std::string& name : *files) RALLY_RETURN_IF_ERROR(fs.remove_all(old + "/" + name));
  auto machine = open(directory.install(point_of(start), open_engine));
  if (machine.is_ok()) RALLY_RETURN_IF_ERROR(directory.remove_others());
  return machine;
}

}  // namespace

Status open_state(storage::FileSystem& fs, const std::string& dir, storage::Wal::Recovered&& log, const storage::EngineOpener& open_engine,
                  Bootstrapped& node, StateSettings settings) {
  node.cluster_id = node.identity.cluster_id;
  settings.cluster_id = node.cluster_id;
  RALLY_RETURN_IF_ERROR(fs.create_directories(dir + "/state"));
  auto state_directory = storage::StateDirectory::open(fs, dir + "/state");
  if (!state_directory.is_ok()) return state_directory.status();
  node.state_directory = std::make_unique<storage::StateDirectory>(std::move(*state_directory));
  RALLY_RETURN_IF_ERROR(storage::remove_unfinished_snapshots(fs, node.state_directory->snapshots()));
  auto machine = open_or_replace_state(fs, *node.state_directory, log.start, open_engine, settings);
  if (!machine.is_ok()) return machine.status();
  node.machine = std::move(*machine);
  RALLY_RETURN_IF_ERROR(reconcile(node, log));
  RALLY_RETURN_IF_ERROR(storage::remove_snapshots(fs, node.state_directory->snapshots(), node.machine->applied().index));
  node.restored = {log.hard_state, log.start, std::move(log.entries), node.machine->applied().index};
  node.wal = std::move(log.wal);
  return Status::ok();
}

Result<Bootstrapped> open_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity, const Storage& storage) {
  RALLY_RETURN_IF_ERROR(fs.sync_directory(dir));  // The last process may have ended before the identity was durable.
  auto log = storage::Wal::open(fs, dir + "/wal", identity.directory, storage.log);
  if (!log.is_ok()) return log.status();
  if (log->torn_tail_repaired) log_warning("cut a torn write off the end of the log; it held no acknowledged write");
  Bootstrapped node{.identity = identity, .directory = dir};
  RALLY_RETURN_IF_ERROR(open_state(fs, dir, std::move(*log), storage.open_engine, node, storage.state));
  return node;
}

Result<Bootstrapped> create_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity, const raft::Membership& first,
                                   const Storage& storage) {
  RALLY_RETURN_IF_ERROR(clear_for_new_member(fs, dir));
  auto log = storage::Wal::create(fs, dir + "/wal", identity.directory, storage.log, first);
  if (!log.is_ok()) return log.status();
  Bootstrapped node{.identity = identity, .directory = dir, .fresh = true};
  RALLY_RETURN_IF_ERROR(open_state(fs, dir, std::move(*log), storage.open_engine, node, storage.state));
  return node;
}

void remove_temporary_files(storage::FileSystem& fs, const std::string& dir) {
  (void)fs.remove_all(dir + "/wal/" + storage::KeptEntries::kFolderName);
  (void)storage::remove_unfinished_snapshots(fs, dir + "/state/snapshot");
}

Result<pb::ClusterAnswer> describe_log(const Identity& identity, const raft::SnapshotMeta& start, const std::vector<raft::Entry>& entries,
                                       Index commit) {
  raft::Membership membership = start.membership;
  bool is_removed = was_removed(cluster_info_of(membership), identity.member);
  for (const raft::Entry& entry : entries) {
    if (entry.kind != raft::EntryKind::kMembership) continue;
    auto next = raft::decode_membership(entry.payload);
    if (!next.is_ok()) return Status::data_loss("the log's membership entry is malformed: " + next.status().message());
    const bool removes_self = was_removed(cluster_info_of(*next), identity.member);
    if (removes_self && commit < entry.index && !is_removed) break;  // The removal may never take effect.
    is_removed |= removes_self;
    membership = std::move(*next);
  }
  pb::ClusterAnswer own;
  own.set_cluster_id(identity.cluster_id);
  own.set_directory(identity.directory.value());
  *own.mutable_info() = cluster_info_of(membership);
  if (const auto* self = find_listed(own.info(), identity.member.value())) *own.mutable_self() = *self;
  own.mutable_self()->set_id(identity.member.value());
  own.mutable_self()->set_name(identity.name);
  for (const raft::Member& voter : membership.voters) *own.add_voters() = binding_of({voter, {}});
  pb::ClusterAnswer::Progress& progress = *own.mutable_progress();
  progress.set_committed(commit.value());
  progress.set_last_term((entries.empty() ? start.term : entries.back().term).value());
  progress.set_last_index((entries.empty() ? start.index : entries.back().index).value());
  own.set_stage(progress.last_index() != 0 ? pb::ClusterAnswer::MEMBER : membership.voters.empty() ? pb::ClusterAnswer::JOINING : pb::ClusterAnswer::FOUNDING);
  return own;
}

Result<pb::ClusterAnswer> describe_stopped_member(storage::FileSystem& fs, const std::string& dir, const Identity& identity) {
  const auto log = storage::Wal::open(fs, dir + "/wal", identity.directory);
  if (!log.is_ok()) return log.status();
  return describe_log(identity, log->start, log->entries, log->hard_state.commit);
}

/// The directory's own word goes first, as in etcd: members may have come, gone and moved since it was written. But
/// options that name none of the members that it has ever known are a mistake.
Status check_options(const Options& options, const Identity& found, const pb::ClusterInfo& info) {
  const bool expects_founders = options.initial_cluster.size() > 1 && info.removed().empty() && !options.asks_to_join() && !info.etcd_members().are_founders();
  if (expects_founders && info.members_size() == 1 && info.members(0).id() == found.member.value())
    log_warning("this data directory holds a cluster of one member, so --initial-cluster is ignored; add the others with "
                "`rallypoint member add`, or give an empty --data-dir to found a new cluster with them",
                {{"data_dir", options.data_dir}});
  if (expects_founders && info.members_size() > 1 && !names_a_known_member(options, info, found.member))
    return Status::failed_precondition("data directory " + options.data_dir + " belongs to cluster " + id_text(found.cluster_id) +
                                       ", but --initial-cluster names none of its other members; give this cluster's members there, or an "
                                       "empty --data-dir for a new cluster");
  return check_name(options, found, info);
}

}  // namespace rallypoint::server
