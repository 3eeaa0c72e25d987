// What worker stores count against quotas. These are replicated rules from cluster version 5 on.
#include <algorithm>

#include "rendezvous/store/store_reads.h"
#include "rendezvous/store/store_request.h"
#include "rendezvous/store/worker_store.h"

namespace rallypoint::rendezvous {
namespace {

// The fixed amounts are about what a member needs in memory.
constexpr int64_t kStoreTableBytes = 2048;
constexpr int64_t kStoreEntryBytes = 128;
/// The longest pattern (rendezvous/tcpstore/cache_rules.h).
constexpr size_t kCountedPatternBytes = 512;
/// Of a 64-bit number in text.
constexpr size_t kCounterBytesMax = 20;

/// Without its leftovers.
SpaceUse use_of_table(const StoreTable* table) {
  if (table == nullptr || table->has_only_leftovers()) return {};
  const auto entries =
      static_cast<int64_t>(table->keys() + table->queue_items() - table->leftovers().entries);
  const uint64_t contents = table->bytes() - table->leftovers().bytes +
                            table->patterns().size() * kCountedPatternBytes +
                            table->ports().size() * StoreRequestLimits::kPortNameBytesMax;
  return {.bytes = kStoreTableBytes + entries * kStoreEntryBytes + static_cast<int64_t>(contents),
          .keys = entries,
          .stores = table->attempt() == 0 ? 1 : 0};
}

SpaceUse use_of_entry(std::string_view name, size_t value_bytes) {
  return {.bytes = kStoreEntryBytes + static_cast<int64_t>(name.size() + value_bytes), .keys = 1};
}

/// A value that shrinks gives no credit, because a request may name its key many times.
SpaceUse growth_of_key(const StoreTable& table, std::string_view key, size_t value_bytes) {
  const std::string* old = table.find(key);
  if (old == nullptr || table.is_leftover(key)) return use_of_entry(key, value_bytes);
  return {.bytes = static_cast<int64_t>(value_bytes - std::min(value_bytes, old->size()))};
}

SpaceUse growth_of_table(const StoreTable& table, const v1::StoreRequest& request) {
  SpaceUse growth;
  const std::string* old = request.keys().empty() ? nullptr : value_to_change(table, request);
  switch (request.operation()) {
    case v1::STORE_SET:
      for (int i = 0; i < request.keys_size(); ++i)
        growth += growth_of_key(table, request.keys(i), request.values(i).size());
      return growth;
    case v1::STORE_ADD:
    case v1::STORE_BARRIER:
      if (old != nullptr && !table.is_leftover(request.keys(0))) return growth;
      return use_of_entry(request.keys(0), kCounterBytesMax);
    case v1::STORE_COMPARE_SET:
      if (old != nullptr ? *old != request.values(0) : !request.values(0).empty()) return growth;
      return growth_of_key(table, request.keys(0), request.values(1).size());
    case v1::STORE_APPEND:
      return growth_of_key(table, request.keys(0),
                           request.values(0).size() + (old != nullptr ? old->size() : 0));
    case v1::STORE_QUEUE_PUSH:
      for (const std::string& item : request.values()) growth += use_of_entry(request.keys(0), item.size());
      return growth;
    case v1::STORE_ATTACH:
    case v1::STORE_RENEW:
      if (!table.ports().contains(request.keys(0))) growth.bytes = StoreRequestLimits::kPortNameBytesMax;
      return growth;
    default:
      return growth;
  }
}

}  // namespace

SpaceUse WorkerStore::growth_of(const v1::StoreRequest& request) const {
  const auto table = find(request);
  if (!table.is_ok()) return {};
  // While an attempt is under way, a port does not attach to the table of attempt 0.
  const auto growth_in = [&](const StoreTable& present) {
    const bool is_void = is_port_operation(request.operation()) && !changes_ports(present, request);
    return is_void ? SpaceUse() : growth_of_table(present, request);
  };
  if (*table != nullptr && !(*table)->has_only_leftovers()) return growth_in(**table);
  const StoreTable empty(request.run(), 0);
  SpaceUse growth = growth_in(*table != nullptr ? **table : empty);
  if (growth != SpaceUse()) growth += use_of_table(&empty);
  return growth;
}

const StoreTable* WorkerStore::find_table(std::string_view run, uint64_t attempt) const {
  const auto it = runs_.find(run);
  if (it == runs_.end()) return nullptr;
  if (attempt == 0) return it->second.loose.get();
  return it->second.attempt == attempt ? it->second.table.get() : nullptr;
}

int64_t WorkerStore::counted_leftover_bytes(const StoreTable::Size& size) {
  if (size.entries == 0) return 0;
  return kStoreTableBytes + static_cast<int64_t>(size.entries * kStoreEntryBytes + size.bytes);
}

void WorkerStore::measure(Runs::value_type& named) {
  Run& run = named.second;
  SpaceUse use = use_of_table(run.table.get());
  use += use_of_table(run.loose.get());
  if (run.loose) use.leftover_bytes = counted_leftover_bytes(run.loose->leftovers());
  const SpaceUse change = use - std::exchange(run.measured, use);
  use_ += change;
  report_use(named.first, change);
}

}  // namespace rallypoint::rendezvous
