// Implements WorkerStore::list(): one page of the stores, with their sizes and ages.
#include <algorithm>

#include "rendezvous/store/worker_store.h"

namespace rallypoint::rendezvous {
namespace {

constexpr uint32_t kListedRunsMax = 1000;

void describe_table(const std::string& run, const StoreTable& table, v1::StoreInfo& info) {
  info.set_run(run);
  info.set_attempt(table.attempt());
  info.set_keys(table.keys());
  info.set_queue_items(table.queue_items());
  info.set_bytes(table.bytes());
  info.set_kept(table.kept());
  info.set_created_wall_us(table.created_wall_us().value_or(0));
}

}  // namespace

v1::ListStoresResponse WorkerStore::list(const v1::ListStoresRequest& request,
                                         const std::function<bool(std::string_view)>& is_visible) const {
  uint32_t left = request.limit() == 0 ? kListedRunsMax : std::min(request.limit(), kListedRunsMax);
  v1::ListStoresResponse response;
  for (auto it = runs_.upper_bound(request.after()); it != runs_.end(); ++it) {
    if (!is_visible(it->first)) continue;
    if (left-- == 0) {
      response.set_more(true);
      break;
    }
    for (const StoreTable* table : {it->second.loose.get(), it->second.table.get()})
      if (table != nullptr) describe_table(it->first, *table, *response.add_stores());
  }
  return response;
}

}  // namespace rallypoint::rendezvous
