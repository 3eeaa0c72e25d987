#include "server/node/applier.h"

#include <algorithm>
#include <iterator>
#include <string_view>
#include <utility>

#include "raft/base/yield.h"
#include "server/common/obs/logging.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/coordination/cluster_info.h"
#include "server/node/work_timer.h"
#include "server/state/entry.h"
#include "storage/mvcc/wire_fields.h"

namespace rallypoint::server {
namespace {

/// Changes of this size go to the engine at once. Each entry and changed key counts as kChangeBytes more.
constexpr size_t kUnwrittenBytesMax = 512 << 10, kChangeBytes = 128;

/// Beyond this, look_ahead() does nothing, and apply() reads the values itself.
constexpr size_t kLookaheadLoadsMax = 1024;

/// The command's transaction if it compares a value, or else nothing. Parsing each command would copy its
/// values.
std::string_view txn_that_compares_values(std::string_view command) {
  using etcdserverpb::Compare;
  using mvcc::wire::field_of;
  const std::string_view write = field_of(command, pb::Command::kV3WriteFieldNumber).bytes;
  if (field_of(write, pb::V3Write::kKindFieldNumber).number != static_cast<uint64_t>(V3WriteKind::kTxn))
    return {};
  const std::string_view txn = field_of(write, pb::V3Write::kRequestFieldNumber).bytes;
  const auto compares_value = [](const mvcc::wire::Field& field) {
    return field.id == etcdserverpb::TxnRequest::kCompareFieldNumber &&
           field_of(field.bytes, Compare::kTargetFieldNumber).number == Compare::VALUE;
  };
  return mvcc::wire::any_field(txn, compares_value) ? txn : std::string_view();
}

size_t commands_in(const raft::Entry& entry) {
  if (entry.kind != raft::EntryKind::kCommand) return 0;
  const Result<DecodedEntry> decoded = decode_entry(entry.payload);
  return decoded.is_ok() ? decoded->commands.size() : 0;
}

void log_version_changes(ClusterVersion before, ClusterVersion after, const Effects& effects) {
  const auto number = static_cast<uint32_t>(after);
  if (after != before) log_info("the cluster version has changed", {{"cluster_version", number}});
  for (const NodeId member : effects.outdated)
    log_error(
        "a member runs an older release, which can't take part in this cluster any more: start it with the "
        "release of the other members",
        {{"member", id_text(member)}, {"cluster_version", number}});
}

}  // namespace

void Applier::look_ahead(const std::vector<raft::Entry>& appended) {
  LongReads& reads = observers_.requests.long_reads();
  if (!reads.limits().has_workers || replica_.is_loading()) return;
  const mvcc::Keyspace& keyspace = replica_.machine->v3().keyspace();
  for (const raft::Entry& entry : appended) {
    if (entry.kind != raft::EntryKind::kCommand) continue;
    const Result<DecodedEntry> decoded = decode_entry(entry.payload);
    if (!decoded.is_ok()) return;  // apply() reports it.
    for (const std::string_view command : decoded->commands) {
      const std::string_view bytes = txn_that_compares_values(command);
      if (bytes.empty() || loads_ >= kLookaheadLoadsMax) continue;
      etcdserverpb::TxnRequest txn;
      if (!txn.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) continue;
      auto load = keyspace.load_for(txn, /*builds_answer=*/false);
      if (load == nullptr) continue;
      ++loads_;
      // The task keeps the keyspace alive.
      load->on_finished([this, &keyspace](std::vector<mvcc::Pieces::Row> rows) {
        keyspace.cache_rows(std::move(rows));
        --loads_;
      });
      reads.prefetch(std::move(load));
    }
  }
}

void Applier::enqueue(std::vector<raft::Entry>&& committed) {
  std::move(committed.begin(), committed.end(), std::back_inserter(queue_));
}

void Applier::apply() {
  StateMachine& machine = *replica_.machine;
  const ClusterVersion version_before = machine.cluster_version();
  const size_t alarms_before = machine.v3().alarms().size();
  const std::vector<raft::Entry> entries = std::exchange(queue_, {});
  const Instant began = replica_.time.monotonic();
  is_applying_ = true;
  Effects effects = execute(entries);
  // An older release cannot read a state from before the version was lowered.
  if (machine.cluster_version() < version_before) {
    observers_.log_compactor.discard_for_downgrade(replica_.applied());
    if (replica_.callbacks.discard_snapshot) replica_.callbacks.discard_snapshot();
  }
  // A new member gets the state instead of an entry that would crash it.
  if (effects.has_left_out) observers_.log_compactor.discard_soon(replica_.applied());
  replica_.core.step(raft::Applied{replica_.applied()});
  if (observers_.requests.incarnation() == 0) adopt_registration();
  if (replica_.is_leader() && machine.applied().term == replica_.soft.term)
    replica_.established_in = replica_.soft.term;
  update_leader_timers();

  observers_.view.publish_counts();  // As in etcd, a client finds its write in /metrics after the answer.
  observers_.requests.applied(effects, machine, replica_.now, replica_.position());
  for (; !effects.v3_events.empty(); effects.v3_events.pop_back()) yield_point();  // There may be millions.
  is_applying_ = false;
  observers_.requests.wide_writes().on_applied(began, replica_.time.monotonic());
  for (const Effects::DigestMark& mark : effects.digest_marks)
    if (const Status same = observers_.digests.applied(mark); !same.is_ok())
      return replica_.callbacks.diverged(same);
  if (effects.members_changed) on_members_changed();
  // A client whose write has raised or cleared an alarm may ask /health next. The line of readiness waits for
  // the version.
  if (machine.v3().alarms().size() != alarms_before || machine.cluster_version() != version_before)
    observers_.view.publish();
  log_version_changes(version_before, machine.cluster_version(), effects);
}

Effects Applier::execute(const std::vector<raft::Entry>& entries) {
  Effects effects;
  if (WorkTimer* timer = replica_.settings.timer)
    timer->begin_batch({replica_.machine.get(), &effects, &observers_.requests.proposals()});
  const Instant began = replica_.time.monotonic();
  for (const raft::Entry& entry : entries) {
    replica_.stop_on_error(replica_.machine->apply(entry, effects));
    observers_.log_compactor.on_applied(entry);
    observers_.requests.proposals().on_entry_applied(entry.payload.size(), commands_in(entry),
                                                     replica_.machine->cluster_time());
    unwritten_bytes_ += entry.payload.size() + kChangeBytes;
  }
  unwritten_bytes_ += effects.v3_events.size() * kChangeBytes;
  if (unwritten_bytes_ >= kUnwrittenBytesMax) write_changes();
  const Instant written = replica_.time.monotonic();
  observers_.requests.proposals().set_time(written);
  observers_.view.count_apply(written - began);
  observers_.time_keeper.on_applied(replica_, written);
  return effects;
}

void Applier::write_changes() {
  if (std::exchange(unwritten_bytes_, 0) == 0) return;
  const Instant began = replica_.time.monotonic();
  replica_.stop_on_error(replica_.machine->write_batch());
  observers_.view.count_engine_write(replica_.time.monotonic() - began);
}

/// Once the registration of this process is applied, it may propose commands.
void Applier::adopt_registration() {
  const uint64_t incarnation =
      replica_.machine->sessions().incarnation_of(replica_.id(), replica_.settings.nonce);
  if (incarnation == 0) return;
  observers_.requests.set_incarnation(incarnation);
  observers_.member_requests.set_incarnation(incarnation);
  replica_.machine->set_local(replica_.id(), incarnation);
}

void Applier::install(SnapshotInstalled& snapshot) {
  const Index index = snapshot.machine->applied().index;
  if (index != snapshot.meta.index)
    return replica_.callbacks.fatal(
        Status::data_loss("the installed snapshot's state is at index " + std::to_string(index.value()) +
                          ", but it was sent as " + std::to_string(snapshot.meta.index.value())));
  std::erase_if(queue_, [&](const raft::Entry& entry) { return entry.index <= index; });
  former_states_.push_back({std::exchange(replica_.machine, std::move(snapshot.machine)),
                            observers_.requests.long_reads().keep_ranges(replica_.now)});
  replica_.machine->set_local(replica_.id(), observers_.requests.incarnation());
  replica_.machine->set_guard(replica_.settings.guard);
  observers_.log_compactor.on_snapshot_installed(index);
  observers_.time_keeper.on_applied(replica_, replica_.now);
  observers_.requests.state_replaced(*replica_.machine, replica_.now, replica_.position());
  retire_former_states();
  on_members_changed();
}

void Applier::retire_former_states() {
  for (; !former_states_.empty() && former_states_.front().readers.expired(); former_states_.pop_front())
    replica_.callbacks.retire_state(std::move(former_states_.front().machine));
}

void Applier::update_leader_timers() {
  const bool leads = replica_.is_established_leader();
  const raft::Config& config = replica_.settings.raft;
  const Duration early_by =
      Duration::micros(replica_.settings.tick.us * (config.election_ticks - config.silence_ticks()));
  observers_.requests.service().set_role({replica_.soft.leader, replica_.is_leader(), leads, early_by},
                                         replica_.context());

  // From cluster version 2 on, leases expire by the cluster time in the log.
  const bool times_leases = leads && replica_.machine->cluster_version() < since::kLeaseTimeInLog;
  lease::Lessor& lessor = replica_.machine->v3().lessor();
  if (times_leases && !lessor.is_promoted())
    lessor.promote(replica_.now, replica_.settings.election_timeout());
  if (!times_leases && lessor.is_promoted()) lessor.demote();
}

void Applier::on_members_changed() {
  const pb::ClusterInfo info = cluster_info_of(replica_.machine->applied().membership);
  observers_.member_requests.applied(info);
  replica_.callbacks.members_changed(*replica_.machine);
  observers_.view.publish();
  if (was_removed(info, replica_.id())) on_removed("its removal was committed");
}

void Applier::on_removed(const std::string& why) {
  if (std::exchange(removed_, true)) return;
  observers_.member_requests.removed_self();
  replica_.callbacks.removed(why);
}

}  // namespace rallypoint::server
