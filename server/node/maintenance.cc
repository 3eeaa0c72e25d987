#include "server/node/maintenance.h"

#include <utility>

#include "server/obs/logging.h"
#include "server/state/command.pb.h"
#include "server/state/v3_kinds.h"

namespace rallypoint::server {
namespace {
constexpr size_t kDeletedRowsPerTick = 1000;
constexpr Duration kAutoCompactionTimeout = Duration::seconds(60);
}  // namespace

template <class Response>
void Maintenance::succeed(Call call) {
  Response response;
  fill_header(*response.mutable_header(),
              {replica_.settings.cluster_id, replica_.id().value(), replica_.soft.term.value()},
              replica_.machine->v3().keyspace().revision());
  requests_.replies().add(call, Bytes(response.SerializeAsString()));
}

void Maintenance::fail(Call call, const Status& status) {
  requests_.replies().fail(call, status, replica_.position());
}

void Maintenance::move_leader(const V3MoveLeader& request) {
  const NodeId target(request.target);
  if (!replica_.is_leader()) return fail(request.call, Status::failed_precondition("etcdserver: not leader"));
  if (!raft::is_voter(replica_.core.membership(), target))
    return fail(request.call, Status::failed_precondition("etcdserver: bad leader transferee"));
  if (target == replica_.id()) return succeed<etcdserverpb::MoveLeaderResponse>(request.call);
  moves_.push_back({request.call, requests_.v3().deadline(request.timeout, replica_.now)});
  replica_.core.step(raft::TransferLeadership{target});
}

void Maintenance::on_transfer_result(const Status& status) {
  log_info("the leadership transfer has ended", {{"result", status}});
  if (status.is_ok()) return;  // The calls wait until the new leader is known.
  for (const LeaderMove& move : std::exchange(moves_, {})) fail(move.call, status);
}

void Maintenance::answer_leader_moves() {
  const bool has_moved = replica_.has_leader() && !replica_.is_leader();
  for (const LeaderMove& move : std::exchange(moves_, {})) {
    if (has_moved)
      succeed<etcdserverpb::MoveLeaderResponse>(move.call);
    else if (move.deadline < replica_.now)
      fail(move.call, Status::unavailable("etcdserver: request timed out"));
    else
      moves_.push_back(move);
  }
}

void Maintenance::defragment(const V3Defragment& request) {
  replica_.stop_on_error(replica_.machine->engine()->start_compaction());
  succeed<etcdserverpb::DefragmentResponse>(request.call);
}

void Maintenance::propose_auto_compaction() {
  const mvcc::Keyspace& keyspace = replica_.machine->v3().keyspace();
  const auto revision = auto_compactor_.tick(replica_.now, keyspace.revision(), keyspace.compacted(),
                                             replica_.is_established_leader());
  if (!revision) return;
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(*revision);
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kCompact));
  command.mutable_v3_write()->set_request(compaction.SerializeAsString());
  requests_.proposals().add({}, Proposals::Kind::kInternal, command.SerializeAsString(),
                            replica_.now + kAutoCompactionTimeout);
  log_info("automatic compaction", {{"revision", *revision}});
}

void Maintenance::delete_compacted_rows() {
  const auto has_more = replica_.machine->compact_slice(kDeletedRowsPerTick);
  replica_.stop_on_error(has_more.status());
  has_rows_to_delete_ = has_more.is_ok() && *has_more;
}

}  // namespace rallypoint::server
