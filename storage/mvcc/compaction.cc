// Compaction: marking a revision, at once and the same everywhere; and the deleting of rows, in slices, at each node's own
// pace, which no answer depends on.
#include <algorithm>
#include <utility>

#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {
namespace {
uint64_t mix(uint64_t x) {
  x ^= x >> 33;
  x *= 0xff51afd7ed558ccdULL;
  x ^= x >> 33;
  return x;
}
}  // namespace

Result<Outcome> Keyspace::compact(const etcdserverpb::CompactionRequest& request, const HeaderInfo* header) {
  State& state = *state_;
  // A new store has compacted nothing; 0 and then 1 are both new marks, as in etcd, which starts at -1.
  if (request.revision() < state.compacted || (request.revision() == state.compacted && state.compacted > 0)) return Outcome{compacted_error(), {}};
  if (request.revision() > state.revision) return Outcome{future_error(), {}};
  state.compacted = request.revision();
  state.meta_changed = true;
  if (header == nullptr) return Outcome{};
  Outcome outcome;
  append_header(outcome.response, *header, state.revision);
  return outcome;
}

bool Keyspace::State::remove_dead(int64_t limit, bool is_in_engine) {
  const auto dead = index.take_dead(limit);
  if (!dead) return false;
  live_bytes -= dead->row_bytes;
  if (!is_in_engine) tally.remove(dead->revision, dead->is_tombstone, dead->row_crc);
  cache.remove(dead->revision, dead->place);
  summaries.on_removed({dead->revision, dead->row_crc, dead->is_tombstone, is_in_engine});
  return true;
}

Result<bool> Keyspace::compact_slice(size_t rows_max) {
  State& state = *state_;
  const int64_t limit = state.pins->empty() ? state.compacted : std::min(state.compacted, *state.pins->begin());
  // All dead rows leave the index first, so that the engine can delete them in the order of their revisions. In that order too, a
  // crash leaves no version without the one that replaced it.
  for (size_t i = 0; i < rows_max && state.remove_dead(limit, true); ++i) continue;
  if (state.index.has_dead(limit)) return true;
  if (!state.summaries.is_stale()) return state.summaries.has_changes();
  const auto removed = state.summaries.take_removed(*state.engine, rows_max);
  if (!removed.is_ok()) return removed.status();
  state.rows.reserve_more(removed->size());
  for (const RowSummaries::Removed& row : *removed) {
    if (!row.is_in_engine) continue;
    state.tally.remove(row.revision, row.is_tombstone, row.row_crc);
    state.rows.erase(row_key(row.revision, row.is_tombstone));
  }
  return true;
}

bool Keyspace::has_rows_to_delete() const { return state_->index.has_dead(state_->compacted) || state_->summaries.is_stale(); }

Status Keyspace::check_hash_revision(int64_t revision) const {
  if (revision > state_->revision) return future_error();
  if (revision > 0 && revision < state_->compacted) return compacted_error();
  return Status::ok();
}

namespace {

/// Over what is readable at the compacted revision and everything after it, so that it does not matter how far the
/// deleting has come. A sum over versions: their order in the index is the same everywhere, but nothing depends on it.
class HistoryHasher final : public Keyspace::Hasher {
 public:
  HistoryHasher(const Keyspace::State& state, int64_t upto) : state_(state), compacted_(state, state.compacted), upto_(upto), sum_(mix(static_cast<uint64_t>(upto))) {}

  std::optional<Keyspace::Hash> next() override {
    size_t work = 0;
    for (auto it = state_.index.map().lower_bound(std::string_view(next_key_)); it != state_.index.map().end(); ++it) {
      const KeyEntry& entry = it->second;
      const auto pause = [&](std::optional<Revision> at) {
        next_key_ = std::string_view(it->first);
        next_version_ = at;
        return std::nullopt;
      };
      if (work++ >= kSliceWork) return pause(std::nullopt);
      const std::optional<Revision> resumed = std::exchange(next_version_, std::nullopt);
      if (!resumed && !add(entry.newest)) continue;
      for (auto older = entry.older.until(resumed.value_or(end_of_revision(upto_))); older != entry.older.rend(); ++older) {
        if (work++ >= kSliceWork) return pause(older->revision());
        if (!add(*older)) break;
      }
    }
    return Keyspace::Hash{static_cast<uint32_t>(sum_ ^ sum_ >> 32), upto_, compacted_.revision()};
  }

 private:
  /// Newest first, until the version that the compaction keeps.
  bool add(const Version& version) {
    if (version.main > upto_) return true;
    if (version.main < compacted_.revision() && version.is_tombstone) return false;
    sum_ += mix(mix(static_cast<uint64_t>(version.main) << 20 ^ version.sub) ^ version.row_crc ^ (version.is_tombstone ? 1u << 31 : 0));
    return version.main > compacted_.revision();
  }

  const Keyspace::State& state_;
  const RevisionPin compacted_;
  const int64_t upto_;
  uint64_t sum_;
  std::string next_key_;
  std::optional<Revision> next_version_;  ///< if the slice has ended among the older versions of that key
};

}  // namespace

std::unique_ptr<Keyspace::Hasher> Keyspace::open_hash(int64_t revision) const { return std::make_unique<HistoryHasher>(*state_, state_->read_revision(revision)); }

Result<Keyspace::Hash> Keyspace::hash_kv(int64_t revision) const {
  for (const auto hasher = open_hash(revision);;)
    if (const auto hash = hasher->next()) return *hash;
}

}  // namespace rallypoint::mvcc
