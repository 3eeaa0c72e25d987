#include "server/node/log_compactor.h"

namespace rallypoint::server {
namespace {

/// A snapshot of a smaller state takes a moment, so no entries are kept for a follower that is away.
constexpr uint64_t kSmallStateBytes = 16 << 20;
/// While a follower gets a snapshot faster than the clients write, the log grows by less than the state. As
/// much again covers the times in which the snapshot is made and loaded.
constexpr uint64_t kReturningStates = 2, kReturningBytesMin = uint64_t{1} << 30;
/// A failed compaction of the engine exhausts the disk for fewer steps. A shorter log is not worth a flush.
constexpr unsigned kExhaustedStepsMin = 3;
constexpr uint64_t kExhaustedLogBytesMin = 256 << 10;

}  // namespace

LogCompactor::LogCompactor(Replica& replica)
    : replica_(replica),
      compacted_(replica.core.first_index().is_zero() ? Index() : replica.core.first_index() - 1) {}

void LogCompactor::on_snapshot_installed(Index index) {
  compacted_ = std::max(compacted_, index);
  sizes_.clear();
  bytes_ = 0;
}

void LogCompactor::set_may_keep(bool may_keep) {
  may_keep_ = may_keep;
  if (!may_keep && replica_.core.keeps_entries()) compact_to(compacted_);
}

void LogCompactor::step(bool is_disk_exhausted) {
  exhausted_steps_ = is_disk_exhausted ? exhausted_steps_ + 1 : 0;
  if (exhausted_steps_ >= kExhaustedStepsMin && bytes_ >= kExhaustedLogBytesMin && required_ <= compacted_)
    discard_soon(replica_.applied());
  const StateMachine& machine = *replica_.machine;
  // An older release cannot read the entry that raised the cluster version.
  if (const auto& downgrade = machine.downgrade(); downgrade && replica_.applied() > downgrade->at)
    discard_for_downgrade(downgrade->at + 1);
  if (replica_.core.keeps_entries()) compact_to(compacted_);
  if (!is_due()) return;
  if (!flush_started_) {
    flush_started_ = true;
    return replica_.stop_on_error(machine.engine()->start_flush());
  }
  flush_started_ = false;
  discard_flushed();
}

void LogCompactor::limit_memory() {
  if (bytes_ >= replica_.settings.compact_bytes) discard_flushed();
}

void LogCompactor::discard_flushed() {
  const auto persisted = replica_.machine->persisted_index();
  if (!persisted.is_ok()) return replica_.callbacks.fatal(persisted.status());
  const Index to = std::min(*persisted, std::max(last_unneeded(), required_));
  if (to <= compacted_) return;
  compact_to(to);
  compacted_ = to;
  for (; !sizes_.empty() && sizes_.front().index <= to; sizes_.pop_front()) bytes_ -= sizes_.front().bytes;
}

void LogCompactor::compact_to(Index index) {
  raft::Compact event{.index = index, .forget_to = required_};
  if (replica_.is_leader() && replica_.callbacks.read_log && may_keep_) {
    const uint64_t state_bytes = replica_.machine->engine()->bytes_used();
    event.absent_bytes_max =
        replica_.settings.catch_up_log_bytes.value_or(state_bytes < kSmallStateBytes ? 0 : state_bytes);
    event.returning_bytes_max =
        std::max({event.absent_bytes_max, kReturningStates * state_bytes, kReturningBytesMin});
  }
  replica_.core.step(event);
}

bool LogCompactor::delays_downgrade() const {
  const auto& downgrade = replica_.machine->downgrade();
  return compacted_ < unreadable_ || (downgrade && compacted_ <= downgrade->at);
}

bool LogCompactor::is_due() const {
  const NodeSettings& settings = replica_.settings;
  return replica_.applied().value() >=
             compacted_.value() + settings.compact_entries + settings.keep_entries ||
         bytes_ >= settings.compact_bytes || compacted_ < required_;
}

Index LogCompactor::last_unneeded() const {
  const uint64_t applied = replica_.applied().value();
  Index last(applied - std::min(applied, replica_.settings.keep_entries));
  uint64_t kept_bytes = bytes_;
  for (const EntrySize& entry : sizes_) {
    if (kept_bytes <= replica_.settings.compact_bytes / 2) break;
    kept_bytes -= entry.bytes;
    last = std::max(last, entry.index);
  }
  return last;
}

}  // namespace rallypoint::server
