#include "server/node/log_compactor.h"

namespace rallypoint::server {

LogCompactor::LogCompactor(Replica& replica)
    : replica_(replica),
      compacted_(replica.core.first_index().is_zero() ? Index() : replica.core.first_index() - 1) {}

void LogCompactor::on_snapshot_installed(Index index) {
  compacted_ = std::max(compacted_, index);
  sizes_.clear();
  bytes_ = 0;
}

void LogCompactor::step() {
  const StateMachine& machine = *replica_.machine;
  // An older release cannot read the entry that raised the cluster version.
  if (const auto& downgrade = machine.downgrade(); downgrade && replica_.applied() > downgrade->at)
    discard_for_downgrade(downgrade->at + 1);
  if (!is_due()) return;
  if (!flush_started_) {
    flush_started_ = true;
    return replica_.stop_on_error(machine.engine()->start_flush());
  }
  flush_started_ = false;
  discard_flushed();
}

void LogCompactor::limit_memory() {
  // A leader leaves its followers more time, because those that lag would need a snapshot.
  if (!replica_.is_leader() && bytes_ >= replica_.settings.compact_bytes) discard_flushed();
}

void LogCompactor::discard_flushed() {
  const auto persisted = replica_.machine->persisted_index();
  if (!persisted.is_ok()) return replica_.callbacks.fatal(persisted.status());
  const Index to = std::min(*persisted, std::max(last_unneeded(), required_));
  if (to <= compacted_) return;
  replica_.core.step(raft::Compact{to});
  compacted_ = to;
  for (; !sizes_.empty() && sizes_.front().index <= to; sizes_.pop_front()) bytes_ -= sizes_.front().bytes;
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
