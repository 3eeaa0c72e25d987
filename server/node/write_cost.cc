#include "server/node/write_cost.h"

#include <algorithm>

#include "raft/base/server_bug.h"
#include "server/state/command.pb.h"
#include "server/state/run_demand.h"
#include "server/state/v2_command.h"
#include "storage/mvcc/key_index.h"
#include "storage/v2/v2_node.h"

namespace rallypoint::server {
namespace {

/// What the engine writes for a row besides its key and value, with the marks that delete it later.
constexpr uint64_t kRowCostBytes = 96;
/// A longer call of rallypoint.v1 carries a value, so it does not only delete.
constexpr size_t kDeletingCallBytesMax = 1024;

/// A v3 key stands in its row and in the summary of that row (storage/mvcc/row_summaries.h).
WriteCost tombstone_cost(std::string_view key) {
  return {.bytes = kRowCostBytes + 2 * key.size(), .deleted_keys = 1};
}

template <class Message>
Message parsed_or_empty(std::string_view bytes) {
  Message message;
  if (!message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) message.Clear();
  return message;
}

}  // namespace

WriteCost& WriteCost::operator+=(const WriteCost& other) {
  bytes += other.bytes;
  deleted_keys += other.deleted_keys;
  adds_rows |= other.adds_rows;
  return *this;
}

WriteCost WriteCosts::of_command(std::string_view bytes, const AppendedKeys& paid) const {
  const auto command = parsed_or_empty<pb::Command>(bytes);
  if (command.has_v3_write())
    return of_v3(static_cast<V3WriteKind>(command.v3_write().kind()), command.v3_write().request(),
                 command.v3_write().idempotency_key());
  if (command.has_v2_write()) {
    const auto request = from_proto(command.v2_write());
    return request ? of_v2(*request) : WriteCost();
  }
  if (command.has_rally_write()) {
    const auto kind = static_cast<rendezvous::Kind>(command.rally_write().kind());
    // A member's own writes report lost agents. Its store calls come from the clients of a TCPStore port.
    const bool is_own =
        auth::Caller{command.caller()} == auth::Caller::kMember && kind != rendezvous::Kind::kStoreCall;
    if (is_own) return {};
    return of_rally(kind, command.rally_write().request(), command.rally_write().idempotency_key(), paid);
  }
  WriteCost cost;
  for (const int64_t id : command.lease_expiry().ids()) cost += of_lease(id);
  if (command.lease_expiry().with_v2_keys()) cost += of_v2_expiry(machine_.cluster_time());
  return cost;
}

WriteCost WriteCosts::of_v3(V3WriteKind kind, std::string_view request,
                            std::string_view idempotency_key) const {
  WriteCost cost{.bytes = kRowCostBytes + request.size() + idempotency_key.size()};
  uint64_t visits = 0;
  switch (kind) {
    case V3WriteKind::kPut:
      return cost += of_put(parsed_or_empty<etcdserverpb::PutRequest>(request));
    case V3WriteKind::kDeleteRange: {
      const auto range = parsed_or_empty<etcdserverpb::DeleteRangeRequest>(request);
      return cost += of_range(range.key(), range.range_end(), visits);
    }
    case V3WriteKind::kTxn:
      cost += of_txn(parsed_or_empty<etcdserverpb::TxnRequest>(request), visits);
      // Its ranges overlap, and some were not counted. No key can be deleted twice.
      if (visits > visits_max()) cost += of_range("", std::string_view("\0", 1), visits);
      return cost;
    case V3WriteKind::kLeaseGrant:
      return cost += {.bytes = kRowCostBytes, .adds_rows = true};
    case V3WriteKind::kLeaseRevoke:
      return cost += of_lease(parsed_or_empty<etcdserverpb::LeaseRevokeRequest>(request).id());
    default:
      return {};
  }
}

WriteCost WriteCosts::of_put(const etcdserverpb::PutRequest& put) const {
  const mvcc::KeyEntry* old = put.ignore_value() ? machine_.v3().keyspace().index().find(put.key()) : nullptr;
  const uint64_t old_bytes =
      std::max<uint64_t>(old != nullptr ? old->newest.row_bytes : 0, unapplied_value_bytes_);
  // It also pays for its tombstone, because a delete does not see the key until this put is applied.
  return {
      .bytes = 2 * tombstone_cost(put.key()).bytes + (put.ignore_value() ? old_bytes : put.value().size()),
      .adds_rows = true};
}

WriteCost WriteCosts::of_range(std::string_view key, std::string_view range_end, uint64_t& visits) const {
  WriteCost cost;
  machine_.v3().keyspace().index().visit(
      key, range_end, [&](std::string_view name, const mvcc::KeyEntry& entry) {
        ++visits;
        if (entry.exists()) cost += tombstone_cost(RALLY_SERVER_BUG(kDeleteCostByPrefix) ? key : name);
        return cost.bytes <= bytes_max_;
      });
  return cost;
}

uint64_t WriteCosts::visits_max() const {
  return 2 * machine_.v3().keyspace().tally().rows;
}

WriteCost WriteCosts::of_txn(const etcdserverpb::TxnRequest& txn, uint64_t& visits) const {
  WriteCost dearest;
  for (const auto* branch : {&txn.success(), &txn.failure()}) {
    WriteCost cost;
    for (const etcdserverpb::RequestOp& operation : *branch) {
      if (operation.has_request_put()) cost += of_put(operation.request_put());
      if (operation.has_request_txn()) cost += of_txn(operation.request_txn(), visits);
      if (!operation.has_request_delete_range() || visits > visits_max()) continue;
      const etcdserverpb::DeleteRangeRequest& range = operation.request_delete_range();
      cost += of_range(range.key(), range.range_end(), visits);
    }
    if (cost.bytes > dearest.bytes) dearest = cost;
  }
  return dearest;
}

WriteCost WriteCosts::of_lease(int64_t id) const {
  WriteCost cost;
  const auto* keys = machine_.v3().lessor().find_keys(id);
  if (keys == nullptr) return cost;
  for (auto key = keys->begin(); key != keys->end() && cost.bytes <= bytes_max_; ++key)
    cost += tombstone_cost(*key);
  return cost;
}

WriteCost WriteCosts::of_expiry(Instant cluster_time) const {
  WriteCost cost = of_v2_expiry(cluster_time);
  for (const int64_t id : machine_.v3().lessor().overdue(cluster_time, V3State::kLeasesPerEntry))
    if (cost.bytes <= bytes_max_) cost += of_lease(id);
  return cost;
}

WriteCost WriteCosts::of_v2_expiry(Instant cluster_time) const {
  WriteCost cost;
  machine_.tree().visit_overdue(cluster_time, [&](const std::string& path) {
    if (cost.bytes <= bytes_max_) cost += of_v2_delete(path, /*is_recursive=*/true);
  });
  return cost;
}

/// The history of events keeps the value of the node that the request names.
WriteCost WriteCosts::of_v2_delete(std::string_view path, bool is_recursive) const {
  using Step = v2::Tree::Step;
  WriteCost cost;
  machine_.tree().walk(path, [&](const v2::Node& node) {
    const bool is_named = node.path == path;
    if (!is_named && !(node.path.starts_with(path) && node.path[path.size()] == '/')) return Step::kStop;
    cost +=
        {.bytes = kRowCostBytes + node.path.size() + (is_named ? node.value.size() : 0), .deleted_keys = 1};
    return is_recursive && cost.bytes <= bytes_max_ ? Step::kNext : Step::kStop;
  });
  return cost;
}

WriteCost WriteCosts::of_v2(const v2::WriteRequest& request) const {
  const bool deletes = request.method == v2::WriteRequest::Method::kDelete;
  WriteCost cost = of_v2_delete(request.path, deletes && request.recursive);
  const bool is_new = cost.deleted_keys == 0;
  // The log, the node and the event each have a copy.
  cost.bytes += 3 * (kRowCostBytes + request.path.size() + request.value.size());
  if (request.prev_value) cost.bytes += request.prev_value->size();
  if (deletes) return cost;
  if (request.refresh) cost.bytes += unapplied_value_bytes_;
  // Each directory that it creates has a row with its path.
  if (is_new) cost.bytes += std::ranges::count(request.path, '/') * (kRowCostBytes + request.path.size() / 2);
  return {.bytes = cost.bytes, .adds_rows = true};
}

/// A worker store is cleared by one deleted range, and a job has a bounded number of rows.
WriteCost WriteCosts::of_rally(rendezvous::Kind kind, std::string_view request,
                               std::string_view idempotency_key, const AppendedKeys& paid) const {
  WriteCost cost{.bytes = 3 * (kRowCostBytes + request.size()) + idempotency_key.size(), .adds_rows = true};
  if (kind == rendezvous::Kind::kStoreCall) {
    const auto call = parsed_or_empty<v1::StoreRequest>(request);
    if (call.operation() == v1::STORE_APPEND && call.keys_size() != 0) {
      cost.appended_key = call.run() + '\0' + std::to_string(call.attempt()) + '\0' + call.keys(0);
      uint64_t rewritten_bytes = machine_.rally().store().value_bytes(call) + unapplied_value_bytes_;
      if (machine_.cluster_version() >= since::kIncrementalStores)
        rewritten_bytes = std::min<uint64_t>(rewritten_bytes, rendezvous::StoreKeys::kBlockBytes);
      if (!paid.contains(cost.appended_key)) cost.bytes += rewritten_bytes;
      return cost;
    }
  }
  if (request.size() > kDeletingCallBytesMax) return cost;
  const RunDemand demand = demand_of(kind, request, machine_.rally());
  cost.adds_rows = demand.adds_history || demand.growth.bytes > 0;
  return cost;
}

}  // namespace rallypoint::server
