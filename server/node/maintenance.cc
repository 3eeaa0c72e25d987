#include "server/node/maintenance.h"

#include <algorithm>
#include <utility>

#include "server/common/obs/logging.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/state/command.pb.h"
#include "storage/mvcc/key_index.h"

namespace rallypoint::server {
namespace {
/// A compacted row takes part in two slices: one takes it out of the index, and one deletes it.
constexpr size_t kDeletedRowsPerSlice = 1024;
/// A tick may run one more slice for so many rows that wait.
constexpr size_t kBacklogPerSlice = 10'000;
/// Requests wait while rows are deleted. So an idle member deletes for at most this long in a tick, and each
/// request since the last tick takes about its own cost off that time.
constexpr Duration kDeletingTimeMax = Duration::millis(6), kRequestCost = Duration::micros(50);
/// Under any load, a tick runs a slice for so many new puts, so that deleting stays faster than writing. A
/// put leaves at most two rows to delete: its own, and that of its key's delete.
constexpr size_t kPutsPerSlice = kDeletedRowsPerSlice / 4;
constexpr size_t kDeletingSlicesMax = 32;
/// A further slice needs this much room, for its marks and for a few blocks of summaries.
constexpr uint64_t kSliceRoomBytes = 256 << 10;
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
  defragment_calls_.push_back({request.call, std::nullopt});
  if (request.timeout.us > 0)
    defragment_calls_.back().deadline = deadline_before(request.timeout, replica_.now);
  wants_defragmentation_ = true;
}

void Maintenance::advance_defragmentation(bool is_urgent) {
  std::erase_if(defragment_calls_, [this](const DefragmentCall& waiting) {
    if (!waiting.deadline || replica_.now < *waiting.deadline) return false;
    fail(waiting.call,
         Status(Code::kDeadlineExceeded,
                "rallypoint: the defragmentation has not ended yet and goes on; allow more time "
                "to wait for it (etcdctl: --command-timeout)"));
    return true;
  });
  if (!wants_defragmentation_ || is_defragmenting_ || replica_.is_loading()) return;
  const mvcc::Keyspace& keyspace = replica_.machine->v3().keyspace();
  if (keyspace.has_rows_to_delete() && !is_urgent) return;
  wants_defragmentation_ = keyspace.has_rows_to_delete();
  is_defragmenting_ = true;
  view_.begin_defragmentation();
  for (DefragmentCall& waiting : defragment_calls_) waiting.is_started = !wants_defragmentation_;
  if (!replica_.callbacks.defragment) return on_defragmented(Status::ok());
  replica_.callbacks.defragment(replica_.machine->engine());
}

void Maintenance::on_defragmented(const Status& status) {
  is_defragmenting_ = false;
  view_.end_defragmentation(status.is_ok());
  if (status.code() == Code::kDataLoss) return stop_for_damage(status);
  if (status.code() == Code::kCancelled) {
    wants_defragmentation_ = true;
    return;
  }
  view_.publish();  // A status request after the answer must show the new size.
  std::erase_if(defragment_calls_, [&](const DefragmentCall& waiting) {
    if (!waiting.is_started) return false;
    if (status.is_ok())
      succeed<etcdserverpb::DefragmentResponse>(waiting.call);
    else
      fail(waiting.call, status);
    return true;
  });
  if (!status.is_ok()) defragmentation_failed_at_ = replica_.now;
  if (!status.is_ok()) return log_warning("the defragmentation failed", {{"error", status}});
  log_info("defragmented", {{"bytes", replica_.machine->engine()->bytes_used()}});
  request_state_check();  // All data was written anew.
}

void Maintenance::cancel(Call call) {
  std::erase_if(defragment_calls_,
                [&](const DefragmentCall& waiting) { return call_key(waiting.call) == call_key(call); });
}

void Maintenance::shut_down() {
  for (const DefragmentCall& waiting : std::exchange(defragment_calls_, {}))
    fail(waiting.call, Status::unavailable("etcdserver: server stopped"));
}

void Maintenance::check_state_if_due() {
  // A read that meets damage fails only its own call. The check tells whether the damage lasts.
  if (replica_.machine->engine()->take_damage_seen()) {
    has_seen_damage_ = true;
    request_urgent_state_check();
  }
  // A check keeps the files with which it began, for minutes. A downgrade must get rid of compressed ones.
  if (!has_seen_damage_ && replica_.machine->files_to_decompress()) {
    if (is_checking_state_ && replica_.callbacks.cancel_check) replica_.callbacks.cancel_check();
    return;
  }
  if (replica_.now < state_check_due_ || !replica_.callbacks.check_state) return;
  if (is_checking_state_ || is_defragmenting_) return;
  is_checking_state_ = true;
  state_check_due_ = replica_.now + kStateCheckPeriod;
  replica_.callbacks.check_state(replica_.machine->engine(), is_check_urgent_);
}

void Maintenance::on_state_checked(const Status& status) {
  is_checking_state_ = false;
  if (status.is_ok()) {
    is_check_urgent_ = has_seen_damage_ = false;
    return view_.count_state_check();
  }
  if (status.code() == Code::kDataLoss) return stop_for_damage(status);
  if (status.code() != Code::kCancelled)
    log_warning("the stored data could not be checked, will try again", {{"error", status}});
  state_check_due_ = std::min(state_check_due_, replica_.now + kStateCheckRetry);
}

void Maintenance::stop_for_damage(const Status& status) {
  replica_.machine->engine()->report_damage();
  replica_.callbacks.fatal(status);
}

void Maintenance::propose_auto_compaction() {
  const mvcc::Keyspace& keyspace = replica_.machine->v3().keyspace();
  const auto revision = auto_compactor_.tick(replica_.now, keyspace.revision(), keyspace.compacted(),
                                             replica_.is_established_leader(), keyspace.gaps());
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

void Maintenance::delete_compacted_rows(uint64_t room_bytes) {
  if (room_bytes == 0) return replica_.machine->free_ended(kDeletedRowsPerSlice);
  const mvcc::Keyspace& keyspace = replica_.machine->v3().keyspace();
  // An installed snapshot makes the count begin again.
  const uint64_t all_puts = keyspace.counts().puts;
  const uint64_t puts = all_puts - std::min(all_puts, std::exchange(puts_at_tick_, all_puts));
  const uint64_t served = replica_.applied().value() + requests_.small_reads();
  const auto requests = static_cast<int64_t>(puts + served - std::exchange(served_at_tick_, served));
  const Instant until =
      replica_.time.monotonic() + Duration::micros(kDeletingTimeMax.us - requests * kRequestCost.us);
  const size_t backlog = keyspace.tally().rows - keyspace.index().retained_rows(keyspace.compacted());
  const size_t slices_min = 1 + puts / kPutsPerSlice;
  // The summaries of few rows can be spread over many blocks, so an idle member uses all its time.
  const size_t slices_max = requests == 0 ? kDeletingSlicesMax : 1 + backlog / kBacklogPerSlice;
  const size_t slices_with_room = std::clamp<uint64_t>(room_bytes / kSliceRoomBytes, 1, kDeletingSlicesMax);
  for (size_t slices = 1; slices <= slices_with_room; ++slices) {
    const auto has_more =
        replica_.machine->compact_slice(kDeletedRowsPerSlice, room_bytes / slices_with_room);
    replica_.stop_on_error(has_more.status());
    has_rows_to_delete_ = has_more.is_ok() && *has_more;
    if (!has_rows_to_delete_) return;
    // The backlog does not count the ended keys of worker stores, so only the time limits their slices.
    const bool has_done_share = slices >= slices_max && keyspace.has_rows_to_delete();
    if (slices >= slices_min && (has_done_share || replica_.time.monotonic() >= until)) return;
  }
}

}  // namespace rallypoint::server
