// NodeLoop: what is deleted because nobody needs it any more: old revisions of the keyspace, and the log
// behind the engine's state.
#include <algorithm>

#include "server/node/node_loop.h"
#include "server/obs/logging.h"
#include "server/state/command.pb.h"
#include "server/state/v3_kinds.h"

namespace rallypoint::server {

void NodeLoop::compact_old_revisions() {
  const mvcc::Keyspace& keyspace = machine_->v3().keyspace();
  const auto to = auto_compactor_.tick(now_, keyspace.revision(), keyspace.compacted(),
                                       is_leader() && leading_since_ == soft_.term);
  if (!to) return;
  etcdserverpb::CompactionRequest compaction;
  compaction.set_revision(*to);
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kCompact));
  command.mutable_v3_write()->set_request(compaction.SerializeAsString());
  requests_.proposals().add({}, Proposals::Kind::kInternal, command.SerializeAsString(),
                            now_ + Duration::seconds(60));
  log_info("automatic compaction", {{"revision", *to}});
}

/// Cuts the log behind what the engine holds durably. The flush runs beside; what it reached is looked at a
/// second later.
void NodeLoop::compact() {
  const Index applied = machine_->applied().index;
  // An older release can read neither the entry that raised the version nor a state from before it was
  // lowered.
  if (const auto& downgrade = machine_->downgrade(); downgrade && applied > downgrade->at)
    cut_to_ = std::max(cut_to_, downgrade->at + 1);
  const bool too_many =
      applied.value() >= compacted_.value() + settings_.compact_entries + settings_.keep_entries;
  if (!too_many && log_bytes_ < settings_.compact_bytes && cut_to_ <= compacted_) return;
  if (!flush_started_) {
    fail_if(machine_->engine()->start_flush());
    flush_started_ = true;
    return;
  }
  flush_started_ = false;
  auto persisted = machine_->persisted_index();
  if (!persisted.is_ok()) return ports_.fatal(persisted.status());
  // Behind the cut stay so many entries, or so many bytes of them if they are large.
  uint64_t keep_from = applied.value() - std::min(applied.value(), settings_.keep_entries);
  uint64_t bytes = log_bytes_;
  for (const auto& [index, size] : log_sizes_) {
    if (bytes <= settings_.compact_bytes / 2) break;
    bytes -= size;
    keep_from = std::max(keep_from, index);
  }
  const Index to(std::min(persisted->value(), std::max(keep_from, cut_to_.value())));
  if (to <= compacted_) return;
  core_.step(raft::Compact{to});
  compacted_ = to;
  for (; !log_sizes_.empty() && log_sizes_.front().first <= to.value(); log_sizes_.pop_front())
    log_bytes_ -= log_sizes_.front().second;
}

}  // namespace rallypoint::server
