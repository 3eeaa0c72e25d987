#include "server/training/state/stored_rows.h"

#include "server/training/state/rally_state.h"
#include "storage/auth/auth_row_keys.h"
#include "storage/auth/auth_rows.pb.h"

namespace rallypoint::server {

void mark_lighthouses_as_restored(ClusterVersion version, storage::WriteBatch& batch) {
  if (version >= since::kLighthouses) batch.put(std::string(rendezvous::LighthouseBook::kRestoredRow), "");
}

Status add_attempt_jump(const storage::Engine& engine, const std::function<uint64_t(uint64_t)>& jump,
                        storage::WriteBatch& batch) {
  const auto row = engine.get(rendezvous::RunBook::kCountersRow);
  if (!row.is_ok()) return row.status();
  v1::Counters counters;
  if (!counters.ParseFromString(row->value_or("")))
    return Status::data_loss("the restored count of attempts is malformed");
  counters.set_attempts(jump(counters.attempts()));
  batch.put(std::string(rendezvous::RunBook::kCountersRow), counters.SerializeAsString());
  return Status::ok();
}

Status mark_runs_with_tokens(ClusterVersion version, storage::Engine& engine) {
  if (version < since::kRefoundedRounds) return Status::ok();
  storage::WriteBatch batch;
  RALLY_RETURN_IF_ERROR(
      engine.scan(auth::kRunPrincipalRows, auth::kRowsEnd, [&](std::string_view, std::string_view value) {
        pb::RunPrincipal principal;
        if (principal.ParseFromArray(value.data(), static_cast<int>(value.size())))
          batch.put(std::string(rendezvous::RunBook::kRefoundedRows) + principal.run(), "");
        return true;
      }));
  return batch.empty() ? Status::ok() : engine.write(batch);
}

bool is_data_of_worker_store(std::string_view row) {
  using rendezvous::StoreTable;
  return row.starts_with(StoreTable::kRowPrefix) && StoreTable::cut_prefix(row) &&
         (row.starts_with('k') || row.starts_with('q'));
}

}  // namespace rallypoint::server
