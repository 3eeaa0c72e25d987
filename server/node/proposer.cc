#include "server/node/proposer.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "server/common/obs/logging.h"
#include "server/state/command.pb.h"

namespace rallypoint::server {
namespace {

constexpr Duration kRegistrationRetry = Duration::millis(500);

/// New commands wait this long at most for the commit of the last entry. A member syncs one batch at a time
/// anyway, and fewer entries save messages and syncs. Distant members still get several entries at once.
constexpr Duration kHoldMax = Duration::millis(1);

/// Calls `take` with as many commands at a time as one entry, or one frame to the leader, should hold.
template <class Take>
void in_parts(std::vector<Bytes>&& commands, const Take& take) {
  std::vector<Bytes> part;
  size_t bytes = 0;
  for (Bytes& command : commands) {
    bytes += command.size();
    part.push_back(std::move(command));
    if (bytes < kEntryBytesTarget) continue;
    take(part);
    part.clear();
    bytes = 0;
  }
  if (!part.empty()) take(part);
}

Bytes encode_registration(const NodeSettings& settings) {
  pb::Command command;
  command.set_node(settings.raft.id.value());
  auto* registration = command.mutable_register_node();
  registration->set_nonce(settings.nonce);
  registration->set_name(settings.name);
  registration->set_cluster_version(static_cast<uint32_t>(settings.state.newest));
  for (const std::string& url : settings.client_urls) registration->add_client_urls(url);
  return Bytes(command.SerializeAsString());
}

}  // namespace

void Proposer::on_forwarded(NodeId from, const Bytes& payload) {
  auto commands = decode_commands(payload);
  if (!commands.is_ok())
    return log_warning(
        "dropped malformed commands that a member forwarded; if this repeats, check that member's release",
        {{"from", id_text(from)}, {"error", commands.status()}});
  std::move(commands->begin(), commands->end(), std::back_inserter(forwarded_));
}

void Proposer::propose() {
  held_until_.reset();
  if (!replica_.has_leader()) return;
  // The term may have changed in a yield. The clock of the old term must not stamp new entries.
  if (replica_.core.soft_state().term != replica_.soft.term) return;
  register_if_due();
  if (replica_.is_leader() && replica_.core.commit() < replica_.core.last_index() &&
      replica_.now < appended_at_ + kHoldMax) {
    if (!forwarded_.empty() || requests_.proposals().has_new()) held_until_ = appended_at_ + kHoldMax;
    return;
  }
  const bool may_write = replica_.machine->cluster_version() >= replica_.settings.version_for_writes;
  std::vector<Bytes> commands = may_write ? requests_.take_proposals(replica_.now) : std::vector<Bytes>();
  if (replica_.is_leader()) return append(std::move(commands));
  forwarded_.clear();  // Their senders repeat them to the new leader.
  in_parts(std::move(commands), [&](const std::vector<Bytes>& part) {
    replica_.send_to_leader(kForwardedCommands, encode_commands(part));
  });
}

void Proposer::append(std::vector<Bytes> commands) {
  logged_.remove_repeated(forwarded_, replica_.core, *replica_.machine);
  std::move(forwarded_.begin(), forwarded_.end(), std::back_inserter(commands));
  forwarded_.clear();
  time_keeper_.propose_if_due(replica_, admission_);
  admission_.admit(commands);
  if (commands.empty()) return;
  appended_at_ = replica_.now;
  raft::Propose proposal;
  const EntryTime time = time_keeper_.stamp(replica_);
  in_parts(std::move(commands),
           [&](const std::vector<Bytes>& part) { proposal.batch.push_back({0, encode_entry(time, part)}); });
  // If the core rejects the proposal, retry_lost() finds that the log lacks the commands.
  replica_.core.step(std::move(proposal));
  admission_.on_proposed();
}

void Proposer::register_if_due() {
  // Until the cluster has the newest version, each new leader must learn which version every member knows.
  const StateMachine& machine = *replica_.machine;
  const bool must_state_version = machine.cluster_version() < replica_.settings.state.newest &&
                                  !machine.has_registered(replica_.id(), replica_.soft.term);
  if (requests_.incarnation() != 0 && !must_state_version) return;
  if (replica_.now <= registered_at_ + kRegistrationRetry) return;
  registered_at_ = replica_.now;
  Bytes command = encode_registration(replica_.settings);
  if (replica_.is_leader())
    forwarded_.push_back(std::move(command));
  else
    replica_.send_to_leader(kForwardedCommands, encode_commands({command}));
}

void Proposer::retry_lost() {
  const Index applied = replica_.applied();
  logged_.forget_applied(applied);
  requests_.proposals().retry(replica_.now, replica_.settings.requests.retry_after, [&](uint64_t sequence) {
    return logged_.contains({replica_.id().value(), requests_.incarnation(), sequence}, replica_.core,
                            applied);
  });
}

void Proposer::on_new_leader() {
  registered_at_ = Instant();
  requests_.leader_changed();
}

}  // namespace rallypoint::server
