// Builds the index of a keyspace from the engine: from the summaries if they are right, or from all rows.
#include <memory>
#include <utility>

#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {
namespace {

Status load_meta_rows(Keyspace::State& state) {
  const Result<KeyspaceMeta> meta = read_keyspace_meta(*state.engine);
  if (!meta.is_ok()) return meta.status();
  state.revision = meta->revision;
  state.compacted = meta->compacted;
  state.digest = meta->digest;
  Result<RevisionGaps> gaps = RevisionGaps::load(*state.engine);
  if (!gaps.is_ok()) return gaps.status();
  state.gaps = std::move(*gaps);
  return Status::ok();
}

Status load_rows(Keyspace::State& state, std::string_view from) {
  Status damage;
  const auto load = [&](std::string_view key, std::string_view value) {
    const auto name = parse_row_key(key);
    const auto pair = parse_pair(value);
    if (!name || !pair || name->revision.main > state.revision) {
      damage = Status::data_loss("a row of the keyspace is malformed");
      return false;
    }
    const RowSummary row = summary_of(*pair, value, *name);
    state.add_to_index(row);
    state.summaries.add(row);
    return true;
  };
  RALLY_RETURN_IF_ERROR(state.engine->scan(from, std::string(1, kRowPrefix + 1), load));
  state.index.end_loading();
  return damage;
}

/// Returns false if the result must not be used.
bool load_from_summaries(Keyspace::State& state, const RowTally& stored) {
  Revision last;
  const Status status = state.summaries.load(*state.engine, [&](const RowSummary& row) {
    state.add_to_index(row);
    last = row.version.revision();
  });
  state.has_unread_rows = last.main != 0;
  if (!status.is_ok() || !load_rows(state, rows_from(last.main, last.sub + 1)).is_ok()) return false;
  // Older releases delete rows in the order of the index, and clean their summaries later.
  while (state.tally.rows > stored.rows && state.remove_dead(state.compacted, false)) continue;
  return state.tally == stored;
}

}  // namespace

Result<std::unique_ptr<Keyspace>> Keyspace::open(const std::shared_ptr<storage::Engine>& engine,
                                                 Settings settings, LeaseBook& leases,
                                                 const std::optional<RowTally>& stored) {
  std::unique_ptr<State> state;
  const auto begin = [&] {
    state = std::make_unique<State>(engine, settings, leases);
    state->index.begin_loading();
    return load_meta_rows(*state);
  };
  RALLY_RETURN_IF_ERROR(begin());
  if (!stored || !load_from_summaries(*state, *stored)) {
    RALLY_RETURN_IF_ERROR(begin());
    RALLY_RETURN_IF_ERROR(state->summaries.discard(*engine));
    RALLY_RETURN_IF_ERROR(load_rows(*state, std::string(1, kRowPrefix)));
  }
  for (const auto& [key, entry] : state->index.map()) {
    if (entry.lease == 0) continue;
    if (!leases.exists(entry.lease))
      return Status::data_loss("a key of the keyspace hangs on a lease that does not exist");
    leases.attach(entry.lease, key);
  }
  state->cache.written(state->revision);
  return std::unique_ptr<Keyspace>(new Keyspace(std::move(state)));
}

}  // namespace rallypoint::mvcc
