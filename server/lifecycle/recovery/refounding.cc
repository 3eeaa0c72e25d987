#include "server/lifecycle/recovery/refounding.h"

#include <algorithm>

#include "server/common/layer.h"
#include "server/common/obs/logging.h"
#include "server/common/threads/snapshot_point.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/founding/backup_choice.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"
#include "storage/mvcc/revision_gaps.h"
#include "storage/v2/v2_tree.h"

namespace rallypoint::server {
namespace {

/// Members of still older clusters count as members of an unrelated one.
constexpr int kPredecessorsMax = 16;

Status replace_token_secret(storage::Engine& engine, const std::string& secret) {
  const auto row = engine.get(auth::kMetaRow);
  if (!row.is_ok() || !row->has_value() || secret.empty()) return row.status();
  pb::AuthMeta meta;
  if (!meta.ParseFromString(**row)) return Status::data_loss("the restored row of the users is malformed");
  if (meta.secret().empty()) return Status::ok();
  meta.set_secret(secret);
  storage::WriteBatch batch;
  batch.put(std::string(auth::kMetaRow), meta.SerializeAsString());
  return engine.write(batch);
}

/// Tokens are bound to the id of their cluster.
Status mark_tokens_void(storage::Engine& engine) {
  const auto row = engine.get(rows::kMeta);
  if (!row.is_ok() || !row->has_value()) return row.status();
  pb::StateMeta meta;
  if (!meta.ParseFromString(**row)) return Status::ok();
  return layer().mark_tokens_void(static_cast<ClusterVersion>(meta.version()), engine);
}

void note_predecessor(const pb::ClusterInfo& before, uint64_t cluster_id, const raft::SnapshotMeta& applied,
                      pb::ClusterInfo& info) {
  info.set_recovered_term(applied.term.value());
  info.set_recovered_index(applied.index.value());
  pb::BackupOffer lineage;
  describe_lineage(point_of(applied), cluster_id, lineage);
  *info.mutable_origins() = origins_after(lineage);
  *info.mutable_predecessors() = before.predecessors();
  if (info.predecessors_size() == kPredecessorsMax)
    info.mutable_predecessors()->erase(info.predecessors().begin());
  info.add_predecessors(cluster_id);
}

Status jump_if_planned(const storage::Engine& engine, const raft::Membership& first,
                       storage::WriteBatch& batch) {
  const pb::ClusterInfo info = cluster_info_of(first);
  if (!info.has_jump_unix_us()) return Status::ok();
  const Result<mvcc::RevisionGap> gap = mvcc::add_revision_jump(engine, info.jump_unix_us(), batch);
  if (!gap.is_ok()) return gap.status();
  log_info("the revision jumps, so that none is used twice",
           {{"saved_revision", gap->before}, {"revision", gap->after}});
  const Layer::Jump jump = [&](uint64_t value) {
    return mvcc::revision_after_jump(static_cast<int64_t>(value), info.jump_unix_us());
  };
  v2::Tree tree;
  RALLY_RETURN_IF_ERROR(tree.load(engine));
  tree.jump_to(jump(tree.index()));
  tree.collect_changes(batch);
  return layer().add_jump(engine, jump, batch);
}

}  // namespace

void plan_revision_jump(raft::Membership& first, int64_t unix_us) {
  pb::ClusterInfo info = cluster_info_of(first);
  info.set_jump_unix_us(unix_us);
  first.context = encode(info);
}

Status replace_members(storage::Engine& engine, const raft::Membership& membership) {
  const auto row = engine.get(rows::kMeta);
  if (!row.is_ok()) return row.status();
  if (!row->has_value())
    return Status::data_loss("the snapshot holds no meta row: it is of another kind of state");
  pb::StateMeta meta;
  if (!meta.ParseFromString(**row)) return Status::data_loss("the snapshot's meta row is malformed");
  const uint64_t founding =
      membership.voters.empty() ? 0 : founding_of_restored(membership.voters.front().directory);
  storage::WriteBatch batch;
  // The founding is written together with the jump, so it shows whether a crash came before or after that.
  if (meta.founding() != founding) RALLY_RETURN_IF_ERROR(jump_if_planned(engine, membership, batch));
  meta.set_membership(raft::encode_membership(membership).to_string());
  meta.set_founding(founding);
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  for (const std::string_view table : {rows::kMember, rows::kSession, rows::kAlarm})
    batch.erase_range(std::string(table), rows::end_of(table));
  layer().mark_restored(static_cast<ClusterVersion>(meta.version()), batch);
  RALLY_RETURN_IF_ERROR(engine.write(batch));
  return engine.flush();
}

Status apply_whole_log(StateMachine& machine, const std::vector<raft::Entry>& entries) {
  for (const raft::Entry& entry : entries) {
    if (entry.index <= machine.applied().index) continue;
    Effects unused;
    RALLY_RETURN_IF_ERROR(machine.apply(entry, unused));
    RALLY_RETURN_IF_ERROR(machine.write_batch());
  }
  return Status::ok();
}

Result<pb::Identity> recover_state(Bootstrapped survivor, const pb::Identity& request, uint64_t cluster_id,
                                   DirectoryId directory, int64_t unix_us) {
  StateMachine& machine = *survivor.machine;
  const NodeId self = survivor.identity.member;
  // The end of the log may remove this member.
  const auto own =
      describe_log(survivor.identity, survivor.restored.snapshot, survivor.restored.entries, Index());
  if (!own.is_ok()) return own.status();
  RALLY_RETURN_IF_ERROR(apply_whole_log(machine, survivor.restored.entries));
  RALLY_RETURN_IF_ERROR(machine.engine()->flush());

  const auto at_new_urls = [&](pb::ClusterInfo::Member member) {
    for (const pb::ClusterInfo::Member& moved : request.moved())
      if (moved.id() == member.id()) *member.mutable_peer_urls() = moved.peer_urls();
    return member;
  };
  const pb::ClusterInfo before = request.is_drill() ? pb::ClusterInfo() : named_cluster_info_of(machine);
  pb::ClusterInfo info;
  raft::Membership membership;
  membership.voters = {{self, directory}};
  *info.add_members() = at_new_urls(own->self());
  for (const pb::ClusterInfo::Member& listed : before.members()) {
    const NodeId id(listed.id());
    const pb::ClusterInfo::Member member = at_new_urls(listed);
    const auto has_its_url = [&](const pb::ClusterInfo::Member& other) {
      return other.id() != member.id() && share_a_url(other.peer_urls(), member.peer_urls());
    };
    if (id == self || std::ranges::any_of(info.members(), has_its_url) ||
        std::ranges::any_of(request.moved(), has_its_url))
      continue;
    *info.add_members() = member;
    raft::put_in(membership.learners, {id, {}});
    if (!is_learner_by_choice(machine.applied().membership, id)) membership.returning.push_back(id);
  }
  for (const uint64_t removed : before.removed())
    if (removed != self.value()) info.add_removed(removed);
  if (!request.is_drill()) note_predecessor(before, survivor.identity.cluster_id, machine.applied(), info);
  info.set_is_from_older_copy(request.is_older_copy());
  membership.context = encode(info);
  plan_revision_jump(membership, unix_us);

  pb::Identity file;
  file.set_cluster_id(cluster_id);
  file.set_member_id(self.value());
  file.set_directory_id(directory.value());
  file.set_name(survivor.identity.name);
  file.set_is_drill(request.is_drill());
  file.mutable_restored()->set_term(machine.applied().term.value());
  file.mutable_restored()->set_index(machine.applied().index.value());
  file.set_first_membership(raft::encode_membership(membership).to_string());
  return file;
}

Status begin_log(storage::FileSystem& fs, const std::string& dir, pb::Identity file, const Storage& storage) {
  auto membership = raft::decode_membership(Bytes::copy_of(file.first_membership()));
  if (!membership.is_ok()) return membership.status();
  const raft::SnapshotMeta start{Term(file.restored().term()), Index(file.restored().index()),
                                 std::move(*membership)};
  {
    const auto state = storage::StateDirectory::open(fs, dir + "/state");
    if (!state.is_ok()) return state.status();
    const auto engine = storage.open_engine(state->current().path);
    if (!engine.is_ok()) return engine.status();
    RALLY_RETURN_IF_ERROR(replace_token_secret(**engine, file.token_secret()));
    RALLY_RETURN_IF_ERROR(mark_tokens_void(**engine));
    RALLY_RETURN_IF_ERROR(replace_members(**engine, start.membership));
    RALLY_RETURN_IF_ERROR(fs.remove_all(state->snapshots()));  // They name the former members.
  }
  for (const char* name : {"wal", kPeersFile, kRecoverFile})
    RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + name));
  RALLY_RETURN_IF_ERROR(fs.create_directories(dir + "/wal"));
  const DirectoryId directory(file.directory_id());
  auto log = storage::Wal::create(fs, dir + "/wal", directory, storage.log, start.membership);
  if (!log.is_ok()) return log.status();
  RALLY_RETURN_IF_ERROR(log->wal->restart_at(start));
  raft::Write write;
  write.hard_state = raft::HardState{start.term, NodeId(), start.index};
  RALLY_RETURN_IF_ERROR(log->wal->append({&write, 1}));
  RALLY_RETURN_IF_ERROR(log->wal->sync());
  file.clear_restored();
  return write_identity(fs, dir, std::move(file));
}

}  // namespace rallypoint::server
