// WorkerStore: reads its rows, and brings them into the form of the present cluster version.
#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/yield.h"
#include "rendezvous/row_hash.h"
#include "rendezvous/store/store_ports.h"
#include "rendezvous/store/worker_store.h"

namespace rallypoint::rendezvous {

bool WorkerStore::load_table_row(std::string_view key, std::string_view value) {
  std::string_view rest = key;
  const auto owner = StoreTable::cut_prefix(rest);
  if (!owner) return false;
  const auto& [name, attempt] = *owner;
  if (attempt != 0 && attempt != attempt_of(name)) return false;
  // The rows do not say when a pattern was revoked, so leases may still be running.
  if (rest.starts_with('c')) runs_[name].last_revocation = ++revocations_;
  if ((version_ < since::kStorePorts && (rest.starts_with('c') || rest.starts_with('p'))) ||
      (version_ < since::kStoreLifetimes && rest.starts_with('t'))) {
    rows_.erase(std::string(key));  // older releases can't read these rows
    return true;
  }
  Run& run = runs_[name];
  if (attempt == 0 && !run.loose) run.loose = std::make_unique<StoreTable>(name, 0);
  return (attempt == 0 ? run.loose : run.table)->load(key, value);
}

void WorkerStore::migrate(StoreTable& table) {
  table.set_incremental(is_incremental(), rows_);
  if (version_ < since::kStoreLifetimes && table.kept() != 0) {
    table.set_all_kept(false, rows_);
    // Versions 3 and 4 can't spare single keys. So all stay, until a client of a port writes again.
    unmark_written_by_port(table, rows_);
  }
  if (version_ < since::kStoreLifetimes || table.created_wall_us()) return;
  if (table.attempt() == 0 && !is_written_by_port(table)) table.set_all_kept(true, rows_);
  table.set_created(0, rows_);
}

Status WorkerStore::load(const storage::EngineView& view) {
  // Versions 5 to 7 have the same digests but for the leftovers. All have quotas, which count what is
  // reported.
  const ClusterVersion before = std::exchange(loaded_version_, version_);
  if (before == version_ || std::min(before, version_) < since::kStoreLifetimes)
    RALLY_RETURN_IF_ERROR(read_rows(view));
  if (version_ < since::kLeftoverKeys)
    for (auto it = runs_.begin(); it != runs_.end();) erase_leftovers((it++)->first);
  for (auto& [name, run] : runs_)
    for (StoreTable* table : {run.table.get(), run.loose.get()})
      if (table != nullptr) table->set_incremental(is_incremental(), rows_);
  if (!is_incremental()) runs_with_dead_keys_.clear();
  return Status::ok();
}

Status WorkerStore::read_rows(const storage::EngineView& view) {
  runs_.clear();
  runs_with_dead_keys_.clear();
  rows_.clear();
  bytes_ = attempts_digest_ = tables_digest_ = 0;
  inherited_ = 0;
  use_ = {};
  const std::string attempts(1, kAttemptRowPrefix), tables(1, StoreTable::kRowPrefix);
  Status damage;
  RALLY_RETURN_IF_ERROR(view.scan(
      attempts, std::string(1, kAttemptRowPrefix + 1), [&](std::string_view key, std::string_view value) {
        const uint64_t attempt = value.size() == 8 ? big_endian_at<uint64_t>(value) : 0;
        if (attempt == 0)
          return damage = Status::data_loss("an attempt's row of the worker store is malformed"), false;
        const std::string name(key.substr(1));
        runs_[name].attempt = attempt;
        runs_[name].table = std::make_unique<StoreTable>(name, attempt);
        attempts_digest_ += row_hash(key, value);
        return true;
      }));
  RALLY_RETURN_IF_ERROR(damage);
  RALLY_RETURN_IF_ERROR(view.scan(
      tables, std::string(1, StoreTable::kRowPrefix + 1), [&](std::string_view key, std::string_view value) {
        if (!load_table_row(key, value))
          return damage = Status::data_loss("a row of the worker store is malformed"), false;
        return true;
      }));
  RALLY_RETURN_IF_ERROR(damage);
  for (auto it = runs_.begin(); it != runs_.end();) {
    yield_point();
    const auto run = it++;
    for (StoreTable* table : {run->second.table.get(), run->second.loose.get()}) {
      if (table == nullptr) continue;
      migrate(*table);
      bytes_ += table->bytes();
      tables_digest_ += table->digest();
    }
    measure(*run);
    if (run->second.loose) settle_loose(run);
  }
  return Status::ok();
}

}  // namespace rallypoint::rendezvous
