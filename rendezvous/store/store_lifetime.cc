// WorkerStore: what becomes of the table of attempt 0 when its job ends, and of the keys that have ended.
#include "rendezvous/store/store_ports.h"
#include "rendezvous/store/worker_store.h"

namespace rallypoint::rendezvous {

void WorkerStore::end_job(std::string_view run, Instant now, bool may_leave_keys) {
  if (version_ < since::kStoreLifetimes) return;
  change_loose(run, [&](StoreTable& table) {
    const bool was_written_by_port = is_written_by_port(table);
    detach_silent_ports(table, now, rows_);
    // Such keys end with the last client of a port, and the next launch must not find them.
    const bool has_lost_its_clients = was_written_by_port && !is_written_by_port(table);
    if (version_ < since::kLeftoverKeys || !may_leave_keys || has_lost_its_clients ||
        counted_leftover_bytes(table.unkept()) > leftover_bytes_max())
      return table.erase_unkept(rows_);
    table.mark_leftovers(rows_);
  });
}

bool WorkerStore::has_leftovers(std::string_view run) const {
  const auto it = runs_.find(run);
  return it != runs_.end() && it->second.measured.leftover_bytes != 0;
}

void WorkerStore::erase_leftovers(std::string_view run) {
  if (use_.leftover_bytes != 0 && has_leftovers(run))
    change_loose(run, [&](StoreTable& table) { table.erase_leftovers(rows_); });
}

void WorkerStore::change_loose(std::string_view name, const std::function<void(StoreTable&)>& change) {
  const auto run = runs_.find(name);
  if (run == runs_.end() || !run->second.loose) return;
  StoreTable& table = *run->second.loose;
  const uint64_t bytes_before = table.bytes(), digest_before = table.digest();
  const auto created = table.created_wall_us();
  change(table);
  if (!table.created_wall_us()) table.set_created(created, rows_);
  bytes_ += table.bytes() - bytes_before;
  tables_digest_ += table.digest() - digest_before;
  settle_loose(run);
}

void WorkerStore::settle_loose(Runs::iterator it) {
  Run& run = it->second;
  int64_t no_work = 0;
  run.loose->delete_dead_keys(no_work, rows_);
  if (run.loose->is_empty()) {
    // An empty table has no rows, so a member that restarts would not have it either.
    tables_digest_ -= run.loose->digest();
    run.loose->set_created(std::nullopt, rows_);
    if (run.loose->has_dead_keys()) run.loose->erase_all(rows_);
  }
  garbage_.take_from(run.loose->garbage());
  if (run.loose->has_dead_keys())
    runs_with_dead_keys_.insert(it->first);
  else
    runs_with_dead_keys_.erase(it->first);
  if (run.loose->is_empty()) run.loose.reset();
  inherited_ -= run.is_inherited ? 1 : 0;
  run.is_inherited = run.loose && run.loose->created_wall_us() == 0 && !run.loose->has_only_leftovers();
  inherited_ += run.is_inherited ? 1 : 0;
  measure(*it);
  if (!run.loose && run.attempt == 0) runs_.erase(it);
}

bool WorkerStore::remove_ended(int64_t work_max) {
  int64_t work = work_max;
  garbage_.free(work);
  for (auto it = runs_with_dead_keys_.begin(); it != runs_with_dead_keys_.end() && work > 0;) {
    StoreTable& table = *runs_.at(*it).loose;
    table.delete_dead_keys(work, rows_);
    it = table.has_dead_keys() ? std::next(it) : runs_with_dead_keys_.erase(it);
  }
  return work != work_max;
}

}  // namespace rallypoint::rendezvous
