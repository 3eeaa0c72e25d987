#include "server/node/requests/readiness.h"

#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "server/common/protocol/errors.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

/// The bits of a nonce that come from the directory's id. The others tell its processes apart.
constexpr uint64_t kDirectoryBits = 0xFFFF'FFF0;

bool changes_authentication(const raft::Entry& entry) {
  if (entry.kind != raft::EntryKind::kCommand) return false;
  const Result<DecodedEntry> decoded = decode_entry(entry.payload);
  if (!decoded.is_ok()) return true;  // A newer release wrote it.
  for (const std::string_view bytes : decoded->commands) {
    pb::Command command;
    if (command.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) && command.has_v3_write() &&
        command.v3_write().kind() == static_cast<uint32_t>(V3WriteKind::kAuth))
      return true;
  }
  return false;
}

}  // namespace

uint64_t registration_nonce(DirectoryId directory, uint64_t random) {
  return (directory.value() & kDirectoryBits) | (random & ~kDirectoryBits) | 1;
}

bool has_cluster_data(const StateMachine& machine, NodeId member, DirectoryId directory) {
  const raft::Member* listed = raft::find_member(machine.applied().membership, member);
  if (listed != nullptr && listed->directory == directory) return true;
  const uint64_t nonce = machine.sessions().nonce_of(member);
  return nonce != 0 && ((nonce ^ directory.value()) & kDirectoryBits) == 0;
}

void Readiness::start(const raft::Config& config, const raft::Core& core) {
  state_ = State::kReplaying;
  self_ = config.id;
  directory_ = config.directory;
  stored_commit_ = core.commit();
  // The only voter has committed its whole log, and it elects itself at once.
  const bool is_only_voter = core.membership().voters.size() == 1 && raft::is_voter(core.membership(), self_);
  needs_leader_ = is_only_voter && stored_commit_ < core.last_index();
  for (Index index = stored_commit_ + 1; index <= core.last_index() && !needs_leader_; index = index + 1)
    needs_leader_ = changes_authentication(core.entry(index));
}

void Readiness::update(const StateMachine& machine, bool is_registered) {
  if (is_ready()) return;
  if (machine.applied().index < stored_commit_ && !RALLY_SERVER_BUG(kServesBeforeReplay)) {
    state_ = State::kReplaying;
  } else if (!is_registered && !has_cluster_data(machine, self_, directory_) &&
             !RALLY_SERVER_BUG(kServesWithoutData)) {
    state_ = State::kWithoutData;
  } else if (!is_registered && needs_leader_) {
    state_ = State::kUnconfirmed;
  } else {
    state_ = State::kReady;
  }
}

Status Readiness::refusal() const {
  if (state_ == State::kWithoutData)
    return Status::unavailable(v3::kNoClusterDataText).with_reason(Reason::kNoClusterData);
  return Status::unavailable(
      "rallypoint: this member has restarted and needs a leader to confirm the end of its log; ask another "
      "member, or start a majority of the members");
}

}  // namespace rallypoint::server
