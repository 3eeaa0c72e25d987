#include "server/startup/refounding.h"

#include <algorithm>

#include "raft/base/option_text.h"
#include "server/coordination/cluster_info.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "server/system/checked_file.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"

namespace rallypoint::server {
namespace {

/// Members of still older clusters count as members of an unrelated one.
constexpr int kPredecessorsMax = 16;
constexpr int64_t kRecoveryRequestSecondsMax = 3600;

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

}  // namespace

Status replace_members(storage::Engine& engine, const raft::Membership& membership) {
  const auto row = engine.get(rows::kMeta);
  if (!row.is_ok()) return row.status();
  if (!row->has_value())
    return Status::data_loss("the snapshot holds no meta row: it is of another kind of state");
  pb::StateMeta meta;
  if (!meta.ParseFromString(**row)) return Status::data_loss("the snapshot's meta row is malformed");
  meta.set_membership(raft::encode_membership(membership).to_string());
  meta.set_founding(membership.voters.empty() ? 0
                                              : founding_of_restored(membership.voters.front().directory));
  storage::WriteBatch batch;
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  for (const std::string_view table : {rows::kMember, rows::kSession, rows::kAlarm})
    batch.erase_range(std::string(table), rows::end_of(table));
  // The lost history may have used further quorum ids.
  if (meta.version() >= static_cast<uint64_t>(ClusterVersion::k5))
    batch.put(std::string(rendezvous::LighthouseBook::kRestoredRow), "");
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

std::string recovery_request(uint64_t cluster_id, int64_t unix_time) {
  return id_text(cluster_id) + " " + std::to_string(unix_time);
}

Status check_recovery_request(storage::FileSystem& fs, const std::string& dir, uint64_t cluster_id,
                              int64_t unix_time) {
  const Result<std::string> text = read_checked_file(fs, dir, kRecoverFile);
  if (!text.is_ok()) return text.status();
  const size_t space = std::min(text->find(' '), text->size());
  if (text->substr(0, space) != id_text(cluster_id))
    return Status::failed_precondition("it was given for another cluster");
  const int64_t given_at = option_text::parse_signed(option_text::trim(text->substr(space))).value_or(0);
  if (std::abs(unix_time - given_at) > kRecoveryRequestSecondsMax)
    return Status::failed_precondition(
        "it was given more than an hour ago; run it again if it is still needed");
  return Status::ok();
}

Result<pb::Identity> recover_state(Bootstrapped survivor, uint64_t cluster_id, DirectoryId directory) {
  StateMachine& machine = *survivor.machine;
  const NodeId self = survivor.identity.member;
  // The end of the log may remove this member.
  const auto own =
      describe_log(survivor.identity, survivor.restored.snapshot, survivor.restored.entries, Index());
  if (!own.is_ok()) return own.status();
  RALLY_RETURN_IF_ERROR(apply_whole_log(machine, survivor.restored.entries));
  RALLY_RETURN_IF_ERROR(machine.engine()->flush());

  const pb::ClusterInfo before = named_cluster_info_of(machine);
  pb::ClusterInfo info;
  raft::Membership membership;
  membership.voters = {{self, directory}};
  *info.add_members() = own->self();
  for (const pb::ClusterInfo::Member& member : before.members()) {
    const NodeId id(member.id());
    if (id == self || share_a_url(member.peer_urls(), own->self().peer_urls())) continue;
    *info.add_members() = member;
    raft::put_in(membership.learners, {id, {}});
    if (!is_learner_by_choice(machine.applied().membership, id)) membership.returning.push_back(id);
  }
  for (const uint64_t removed : before.removed())
    if (removed != self.value()) info.add_removed(removed);
  info.set_recovered_term(machine.applied().term.value());
  info.set_recovered_index(machine.applied().index.value());
  *info.mutable_predecessors() = before.predecessors();
  if (info.predecessors_size() == kPredecessorsMax)
    info.mutable_predecessors()->erase(info.predecessors().begin());
  info.add_predecessors(survivor.identity.cluster_id);
  membership.context = encode(info);

  pb::Identity file;
  file.set_cluster_id(cluster_id);
  file.set_member_id(self.value());
  file.set_directory_id(directory.value());
  file.set_name(survivor.identity.name);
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
