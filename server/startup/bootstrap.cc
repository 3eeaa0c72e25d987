#include "server/startup/bootstrap.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <optional>
#include <random>

#include "raft/base/damaged_data.h"
#include "server/coordination/cluster_info.h"
#include "server/obs/logging.h"
#include "server/startup/data_directory.h"
#include "server/startup/quarantine.h"
#include "server/state/command.pb.h"
#include "server/system/checked_file.h"
#include "server/threads/snapshot_point.h"
#include "storage/engine/rocks_engine.h"

namespace rallypoint::server {
namespace {

constexpr uint32_t kIdentityVersion = 1;
constexpr const char* kIdentityFile = "identity";

std::string hex(uint64_t value) {
  char text[17];
  std::snprintf(text, sizeof text, "%llx", static_cast<unsigned long long>(value));
  return text;
}

Result<Identity> read_identity(storage::FileSystem& fs, const std::string& data_dir) {
  const std::string path = data_dir + "/" + kIdentityFile;
  auto body = read_checked_file(fs, data_dir, kIdentityFile);
  if (!body.is_ok() && body.status().code() != Code::kDataLoss) return body.status();
  pb::Identity row;
  if (!body.is_ok() || !row.ParseFromString(*body))
    return Status::data_loss(path + " is damaged; " + kDamagedDataAdvice);
  if (row.version() != kIdentityVersion)
    return Status::failed_precondition(path + " has format " + std::to_string(row.version()) + "; this build knows 1");
  return Identity{row.cluster_id(), NodeId(row.member_id()), DirectoryId(row.directory_id()), row.name()};
}

/// What an empty directory begins with.
struct Beginning {
  Identity identity;
  raft::Membership membership;
};

Result<Beginning> begin(const Options& options, const std::optional<JoinedCluster>& way_back, const JoinTools& tools) {
  const auto joined = [&](const JoinedCluster& cluster) {
    Beginning beginning{{cluster.cluster_id, cluster.member, DirectoryId(random_id()), options.name}, {}};
    beginning.membership.context = encode(cluster.info);  // nobody votes, as far as this node knows: it waits
    return beginning;
  };
  if (way_back) return joined(*way_back);
  if (!options.initial_cluster_is_new) {
    auto cluster = join_cluster(options, tools);
    if (!cluster.is_ok()) return cluster.status();
    return joined(*cluster);
  }
  if (options.initial_cluster.size() > 1) {
    auto founded = find_founded(options, tools);
    if (!founded.is_ok()) return founded.status();
    if (founded->has_value()) {
      log_warning("this member belongs to a running cluster but has no data; it rejoins and gets the data from the leader",
                  {{"member", (*founded)->member.value()}});
      return joined(**founded);
    }
  }
  for (const InitialMember& member : options.initial_cluster)
    if (member.name == options.name)
      return Beginning{{cluster_id_of(options), member_id_of(member, options.initial_cluster_token), DirectoryId(random_id()), options.name},
                       bootstrap_membership(options)};
  return Status::invalid_argument("--name " + options.name + " is not in --initial-cluster; give this node's own name there");
}

/// A member may change its name if it keeps a peer URL. Otherwise the directory may be a copy on another machine, which would
/// vote a second time with the same id. An equal port proves nothing, since most members have the same one.
Status check_name(const Options& options, const Identity& found, const pb::ClusterInfo& info) {
  if (options.name == found.name || (info.members_size() == 1 && options.initial_cluster.size() == 1)) return Status::ok();
  std::string own_urls;
  for (const auto& member : info.members()) {
    if (member.id() != found.member.value()) continue;
    for (const std::string& known : member.peer_urls()) {
      for (const Url& url : options.initial_advertise_peer_urls)
        if (url.to_string() == known) return Status::ok();
      own_urls += (own_urls.empty() ? "" : ",") + known;
    }
  }
  return Status::failed_precondition("data directory " + options.data_dir + " belongs to member \"" + found.name + "\", but --name is \"" +
                                     options.name + "\"; give the right --name or another --data-dir. To rename the member, " +
                                     "give --initial-advertise-peer-urls=" + own_urls);
}

/// Whether --initial-cluster names anybody whom this directory knows, besides this node.
bool names_a_known_member(const Options& options, const pb::ClusterInfo& info, NodeId self) {
  for (const auto& known : info.members()) {
    if (known.id() == self.value()) continue;
    for (const InitialMember& named : options.initial_cluster) {
      if (named.name == known.name()) return true;
      for (const Url& url : named.peer_urls)
        if (std::find(known.peer_urls().begin(), known.peer_urls().end(), url.to_string()) != known.peer_urls().end()) return true;
    }
  }
  return false;
}

/// The directory's own word goes first, as in etcd: members may have come, gone and moved since it was written. But
/// options that name none of the members that it knows are a mistake.
Status check_cluster(const Options& options, const Identity& found, const raft::Membership& applied, const raft::RestoredState& log) {
  pb::ClusterInfo info = cluster_info_of(applied);  // as far as the state is; the log may know more
  bool removed = was_removed(info, found.member);
  for (const raft::Entry& entry : log.entries) {
    if (entry.kind != raft::EntryKind::kMembership) continue;
    auto membership = raft::decode_membership(entry.payload);
    if (!membership.is_ok()) return Status::data_loss("the log's membership entry is malformed: " + membership.status().message());
    info = cluster_info_of(*membership);
    removed |= entry.index <= log.hard_state.commit && was_removed(info, found.member);
  }
  if (removed)
    return Status::failed_precondition("this member was removed from the cluster for good; to run a node here again, add it (member add), "
                                       "move data directory " + options.data_dir + " away and start with --initial-cluster-state existing");
  if (options.initial_cluster.size() > 1 && info.members_size() > 1 && !names_a_known_member(options, info, found.member))
    return Status::failed_precondition("data directory " + options.data_dir + " belongs to cluster " + hex(found.cluster_id) +
                                       ", but --initial-cluster names none of its other members; give this cluster's members there, or an "
                                       "empty --data-dir for a new cluster");
  return check_name(options, found, info);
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
  const auto received = fs.exists(snapshot);
  if (!received.is_ok()) return received.status();
  {
    auto machine = open(open_engine(old));
    if (!*received || directory.current().point.index >= start.index) return machine;
    if (machine.is_ok() && (*machine)->applied().index >= start.index) return machine;
    // An earlier start may have removed a part of the old state. A sound snapshot and the log hold all that it held.
    if (!machine.is_ok()) RALLY_RETURN_IF_ERROR(storage::verify_snapshot(fs, snapshot).status());
  }
  // The log can't continue the old state, and the disk may have no room for both.
  auto files = fs.list(old);
  if (!files.is_ok()) return files.status();
  for (const std::string& name : *files) RALLY_RETURN_IF_ERROR(fs.remove_all(old + "/" + name));
  auto machine = open(directory.install(point_of(start), open_engine));
  if (machine.is_ok()) RALLY_RETURN_IF_ERROR(directory.remove_others());
  return machine;
}

void tell_put_aside(const PutAside& done) {
  if (done.now_in.empty())
    return log_warning("the state here was found to differ from the cluster's; it was removed, as the disk has no room for a copy beside the "
                       "cluster's data, which this member now gets from the leader",
                       {{"why", done.reason}, {"bytes", done.bytes}, {"free_bytes", done.free_bytes}});
  log_warning("the state here was found to differ from the cluster's; it was put aside, and this member gets the data from the leader. Older copies were "
              "removed; remove this one when nobody needs it",
              {{"why", done.reason}, {"now_in", done.now_in}, {"bytes", done.bytes}, {"free_bytes", done.free_bytes}});
}

}  // namespace

Status open_state(storage::FileSystem& fs, const std::string& dir, storage::Wal::Recovered&& log, const storage::EngineOpener& open_engine,
                  Bootstrapped& node, StateSettings settings) {
  settings.cluster_id = node.identity.cluster_id;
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

Result<StoppedMember> open_stopped_member(storage::FileSystem& fs, const std::string& dir) {
  const auto known = fs.exists(dir + "/" + kIdentityFile);
  if (!known.is_ok()) return known.status();
  if (!*known) return Status::failed_precondition(dir + " is not the data directory of a member: it has no file '" + kIdentityFile + "'");
  auto identity = read_identity(fs, dir);
  if (!identity.is_ok()) return identity.status();
  auto lock = DirectoryLock::acquire(dir, "stop that member first");
  if (!lock.is_ok()) return lock.status();
  return StoppedMember{std::move(*lock), std::move(*identity)};
}

uint64_t random_id() {
  std::random_device device;
  uint64_t value = 0;
  while (value == 0) value = static_cast<uint64_t>(device()) << 32 | device();
  return value;
}

Status write_identity(storage::FileSystem& fs, const std::string& data_dir, const Identity& identity) {
  pb::Identity row;
  row.set_version(kIdentityVersion);
  row.set_directory_id(identity.directory.value());
  row.set_cluster_id(identity.cluster_id);
  row.set_member_id(identity.member.value());
  row.set_name(identity.name);
  return write_checked_file(fs, data_dir, kIdentityFile, row.SerializeAsString());
}

Result<std::unique_ptr<DirectoryLock>> DirectoryLock::acquire(const std::string& directory, const std::string& advice) {
  const std::string path = directory + "/LOCK";
  const int fd = ::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600);
  if (fd < 0) return Status::failed_precondition("can't open " + path + ": " + std::strerror(errno) + "; check the rights of --data-dir");
  if (::flock(fd, LOCK_EX | LOCK_NB) != 0) {
    const int error = errno;
    ::close(fd);
    if (error != EWOULDBLOCK)
      return Status::failed_precondition("can't lock " + path + ": " + std::strerror(error) +
                                         "; put --data-dir on a file system that supports flock, such as a local disk");
    return Status::failed_precondition("data directory " + directory + " is in use by another process; " + advice);
  }
  return std::unique_ptr<DirectoryLock>(new DirectoryLock(fd));
}

DirectoryLock::~DirectoryLock() { ::close(fd_); }

NodeId member_id_of(const InitialMember& member, const std::string& token) {
  std::vector<std::string> urls;
  for (const Url& url : member.peer_urls) urls.push_back(url.to_string());
  std::sort(urls.begin(), urls.end());
  std::string text = "member " + token;
  for (const std::string& url : urls) text += " " + url;
  return NodeId(hash_of(text));
}

uint64_t cluster_id_of(const Options& options) {
  std::vector<uint64_t> ids;
  for (const InitialMember& member : options.initial_cluster) ids.push_back(member_id_of(member, options.initial_cluster_token).value());
  std::sort(ids.begin(), ids.end());
  std::string text = "cluster " + options.initial_cluster_token;
  for (uint64_t id : ids) text += " " + hex(id);
  return hash_of(text);
}

raft::Membership bootstrap_membership(const Options& options) {
  raft::Membership membership;
  pb::ClusterInfo context;
  for (const InitialMember& member : options.initial_cluster) {
    const NodeId id = member_id_of(member, options.initial_cluster_token);
    raft::put_in(membership.voters, {id, DirectoryId()});
    auto* info = context.add_members();
    info->set_id(id.value());
    info->set_name(member.name);
    for (const Url& url : member.peer_urls) info->add_peer_urls(url.to_string());
  }
  membership.context = encode(context);
  return membership;
}

Result<Bootstrapped> bootstrap(const Options& options, storage::FileSystem& fs, const JoinTools& join_tools) {
  const std::string& dir = options.data_dir;
  if (Status made = fs.create_directories(dir); !made.is_ok())
    return Status::failed_precondition("can't make data directory " + dir + ": " + made.message());
  Bootstrapped node;
  auto lock = DirectoryLock::acquire(dir);
  if (!lock.is_ok()) return lock.status();
  node.lock = std::move(*lock);

  auto aside = put_quarantined_aside(fs, dir);
  if (!aside.is_ok()) return aside.status();
  if (*aside) tell_put_aside(**aside);

  auto known = fs.exists(dir + "/" + kIdentityFile);
  if (!known.is_ok()) return known.status();
  Result<storage::Wal::Recovered> recovered = Status::internal("not opened");
  if (*known) {
    auto identity = read_identity(fs, dir);
    if (!identity.is_ok()) return identity.status();
    node.identity = *identity;
    RALLY_RETURN_IF_ERROR(fs.sync_directory(dir));  // The last process may have ended before the identity was durable.
    recovered = storage::Wal::open(fs, dir + "/wal", node.identity.directory);
  } else {
    // A first start that was cut short left nothing that counts: nobody was answered before the identity stood.
    node.fresh = true;
    RALLY_RETURN_IF_ERROR(check_nothing_to_lose(fs, dir));
    if (dir == default_data_dir(options.name)) RALLY_RETURN_IF_ERROR(check_etcds_default(fs, options.name));
    auto back = way_back(fs, dir);
    if (!back.is_ok()) return back.status();
    auto beginning = begin(options, *back, join_tools);
    if (!beginning.is_ok()) return beginning.status();
    node.identity = beginning->identity;
    RALLY_RETURN_IF_ERROR(clear_for_new_member(fs, dir));
    recovered = storage::Wal::create(fs, dir + "/wal", node.identity.directory, {}, beginning->membership);
  }
  if (!recovered.is_ok()) return recovered.status();
  if (recovered->torn_tail_repaired) log_warning("cut a torn write off the end of the log; it held no acknowledged write");
  // The directory has no entries that could belong to its old id. It keeps its term and vote.
  if (!node.fresh && recovered->start.membership.voters.empty() && recovered->entries.empty()) {
    if (const auto id = find_successor_id(options, node.identity.cluster_id, node.identity.member, join_tools)) {
      log_warning("this member had joined with the id of a removed member, and now uses the new id", {{"member", id->value()}});
      node.identity.member = *id;
      RALLY_RETURN_IF_ERROR(write_identity(fs, dir, node.identity));
    }
  }
  RALLY_RETURN_IF_ERROR(open_state(fs, dir, std::move(*recovered), storage::open_rocks_engine, node));
  RALLY_RETURN_IF_ERROR(check_cluster(options, node.identity, node.machine->applied().membership, node.restored));
  const bool is_renamed = node.identity.name != options.name;
  if (is_renamed) log_info("this member has a new name", {{"old_name", node.identity.name}});
  node.identity.name = options.name;
  if (node.fresh || is_renamed) RALLY_RETURN_IF_ERROR(write_identity(fs, dir, node.identity));
  RALLY_RETURN_IF_ERROR(forget_way_back(fs, dir));
  return node;
}

}  // namespace rallypoint::server
