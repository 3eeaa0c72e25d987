#include "server/state/write_cost.h"

#include <algorithm>

#include "raft/base/server_bug.h"
#include "server/state/command.pb.h"
#include "server/state/v2_command.h"
#include "storage/auth/auth_command.pb.h"
#include "storage/mvcc/key_index.h"
#include "storage/v2/v2_node.h"

namespace rallypoint::server {
namespace {

/// Of the fields of a command around its request, and of its share of the row of its member's session.
constexpr uint64_t kCommandBytes = 128;
/// Of the row of a kept answer without its key and response. It includes the header, or a short error.
constexpr uint64_t kKeptAnswerBytes = 512;
/// What an answer has around one pair, and around the result of one operation.
constexpr uint64_t kAnswerPairBytes = 8, kAnswerOperationBytes = 48;
/// The shortest put in a transaction has 7 bytes, and its pair in an answer has less than 56.
constexpr uint64_t kRowBytesPerRequestByte = 8;

/// A v3 key stands in its row and in the summary of that row (storage/mvcc/row_summaries.h).
WriteCost tombstone_cost(std::string_view key) {
  return {.bytes = WriteCosts::kRowBytes + 2 * key.size(), .deleted_keys = 1};
}

/// Adds up the pairs that the operations of one write may put into its answer.
struct AnswerPairs {
  void add_range(std::string_view key, std::string_view range_end, int64_t revision = 0) {
    bytes += unapplied_bytes;
    index.visit(key, range_end, [&](std::string_view, const mvcc::KeyEntry& entry) {
      const mvcc::Version* version = entry.at(revision > 0 ? revision : entry.newest.main);
      bytes += kAnswerPairBytes + (version != nullptr ? version->row_bytes : 0);
      return bytes <= bytes_max;
    });
  }
  void add(const etcdserverpb::DeleteRangeRequest& range) {
    if (range.prev_kv()) add_range(range.key(), range.range_end());
  }
  void add(const etcdserverpb::TxnRequest& txn) {
    for (const auto* branch : {&txn.success(), &txn.failure()})
      for (const etcdserverpb::RequestOp& operation : *branch) {
        ++operations;
        const etcdserverpb::RangeRequest& range = operation.request_range();
        if (operation.has_request_range()) add_range(range.key(), range.range_end(), range.revision());
        if (operation.request_put().prev_kv()) add_range(operation.request_put().key(), {});
        if (operation.has_request_put()) add_put(operation.request_put());
        if (operation.has_request_txn()) add(operation.request_txn());
        add(operation.request_delete_range());
      }
  }
  /// Later operations of the transaction can read it.
  void add_put(const etcdserverpb::PutRequest& put) {
    unapplied_bytes += WriteCosts::kRowBytes + put.ByteSizeLong();
  }

  const mvcc::KeyIndex& index;
  uint64_t bytes_max = 0;
  uint64_t unapplied_bytes = 0;  ///< of the pairs that are not in the index yet
  uint64_t bytes = 0;
  uint64_t operations = 0;
};

}  // namespace

WriteCost& WriteCost::operator+=(const WriteCost& other) {
  bytes += other.bytes;
  deleted_keys += other.deleted_keys;
  adds_rows |= other.adds_rows;
  rare_bytes += other.rare_bytes;
  return *this;
}

UnappliedWrites::Total WriteCosts::unapplied(Subject kind, std::string_view name) const {
  return unapplied_ != nullptr ? unapplied_->of({kind, std::string(name)}) : UnappliedWrites::Total();
}

WriteCost WriteCosts::of_command(std::string_view bytes, const PaidRows& paid) const {
  const auto command = parsed_or_empty<pb::Command>(bytes);
  const auth::Caller caller{command.caller()};
  const Author author{.owner = machine_.auth().policy().owner_of(caller)};
  if (command.has_v3_write()) {
    const pb::V3Write& write = command.v3_write();
    return of_v3_write(static_cast<V3WriteKind>(write.kind()), write.request(), WriteKey::of(write, author));
  }
  if (command.has_v2_write()) {
    const auto request = from_proto(command.v2_write());
    return request ? of_v2(*request) : WriteCost();
  }
  if (command.has_rally_write()) {
    const pb::RallyWrite& write = command.rally_write();
    return of_service({service::Kind{write.kind()}, write.request(), WriteKey::of(write, author), paid,
                       caller == auth::Caller::kMember});
  }
  WriteCost cost;
  for (const int64_t id : command.lease_expiry().ids()) cost += of_lease(id);
  if (command.lease_expiry().with_v2_keys()) cost += of_v2_expiry(machine_.cluster_time());
  return cost;
}

/// The answer with the highest sequence holds the state of its session, so a lower one writes it again.
void WriteCosts::add_kept_answer(const WriteKey& key, uint64_t answer_bytes, WriteCost& cost) const {
  if (key.text.empty()) return;
  const uint64_t row_bytes = kKeptAnswerBytes + key.text.size() + answer_bytes;
  cost.bytes += key.text.size() + row_bytes;
  const size_t slash = key.text.rfind('/');
  if (slash == std::string_view::npos) return;
  const std::string_view session = key.text.substr(0, slash);
  const mvcc::Outcome* highest = machine_.v3().kept_answers().find_higher_in_session(key);
  const uint64_t stored_bytes =
      highest == nullptr
          ? 0
          : kKeptAnswerBytes + key.text.size() + highest->response.size() + highest->status.message().size();
  const uint64_t rewritten_bytes = std::max(stored_bytes, unapplied(Subject::kSession, session).bytes_max);
  cost += {.bytes = rewritten_bytes, .rare_bytes = rewritten_bytes};
  cost.unapplied.push_back({{Subject::kSession, std::string(session)}, row_bytes});
}

// ---- etcd's v3 API

WriteCost WriteCosts::of_v3(V3WriteKind kind, std::string_view request,
                            std::string_view idempotency_key) const {
  return of_v3_write(kind, request, {.text = idempotency_key});
}

WriteCost WriteCosts::of_v3_write(V3WriteKind kind, std::string_view request, const WriteKey& key) const {
  WriteCost cost{.bytes = kCommandBytes + request.size()};
  if (!key.text.empty()) add_kept_answer(key, v3_answer_bytes(kind, request), cost);
  const auto add_rows = [&](const WriteCost& rows, Subject subject = Subject::kKeyspace) {
    // Old values that it keeps are left out. Otherwise the estimates of such writes would multiply.
    const uint64_t added_bytes =
        std::min(rows.bytes - rows.rare_bytes, kRowBytesPerRequestByte * request.size());
    cost.unapplied.push_back({{subject, {}}, added_bytes});
    return cost += rows;
  };
  uint64_t visits = 0;
  switch (kind) {
    case V3WriteKind::kPut:
      return add_rows(of_put(parsed_or_empty<etcdserverpb::PutRequest>(request)));
    case V3WriteKind::kDeleteRange: {
      const auto range = parsed_or_empty<etcdserverpb::DeleteRangeRequest>(request);
      return cost += of_range(range.key(), range.range_end(), visits);
    }
    case V3WriteKind::kTxn: {
      WriteCost rows = of_txn(parsed_or_empty<etcdserverpb::TxnRequest>(request), visits);
      // Its ranges overlap, and some were not counted. No key can be deleted twice.
      if (visits > visits_max()) rows += of_range("", std::string_view("\0", 1), visits);
      return add_rows(rows);
    }
    case V3WriteKind::kLeaseGrant:
      return cost += {.bytes = 2 * kRowBytes, .adds_rows = true};
    case V3WriteKind::kLeaseRevoke:
      return cost += of_lease(parsed_or_empty<etcdserverpb::LeaseRevokeRequest>(request).id());
    case V3WriteKind::kAuth:
      return add_rows(of_auth(request), Subject::kAuth);
    case V3WriteKind::kRunToken:
      cost.bytes += auth::kAuthRowBytes + request.size();
      break;
    case V3WriteKind::kAlarm:
    case V3WriteKind::kCompact:
    case V3WriteKind::kDowngrade:
      break;
  }
  return cost.bytes > kFreeBytesMax ? cost : WriteCost();
}

uint64_t WriteCosts::old_row_bytes(std::string_view key) const {
  const mvcc::KeyEntry* old = machine_.v3().keyspace().index().find(key);
  return std::max<uint64_t>(old != nullptr ? old->newest.row_bytes : 0,
                            unapplied(Subject::kKeyspace).bytes_max);
}

WriteCost WriteCosts::of_put(const etcdserverpb::PutRequest& put) const {
  const uint64_t value_bytes = put.ignore_value() ? old_row_bytes(put.key()) : put.value().size();
  // It also pays for its tombstone, because a delete does not see the key until this put is applied.
  return {.bytes = 2 * tombstone_cost(put.key()).bytes + value_bytes, .adds_rows = true};
}

uint64_t WriteCosts::v3_answer_bytes(V3WriteKind kind, std::string_view request) const {
  if (kind == V3WriteKind::kPut) {
    const auto put = parsed_or_empty<etcdserverpb::PutRequest>(request);
    return put.prev_kv() ? old_row_bytes(put.key()) : 0;
  }
  // A larger answer is deferred, and only a few numbers are kept for it (storage/mvcc/write_trace.h).
  const mvcc::Keyspace::Settings limits;
  const bool is_bounded = machine_.cluster_version() >= since::kBoundedTransactions;
  const UnappliedWrites::Total puts = unapplied(Subject::kKeyspace);
  AnswerPairs pairs{.index = machine_.v3().keyspace().index(),
                    .bytes_max = is_bounded
                                     ? limits.answer_bytes_max + limits.answer_keys_max * kAnswerPairBytes
                                     : bytes_max_,
                    .unapplied_bytes = puts.bytes};
  if (kind == V3WriteKind::kTxn) pairs.add(parsed_or_empty<etcdserverpb::TxnRequest>(request));
  if (kind == V3WriteKind::kDeleteRange)
    pairs.add(parsed_or_empty<etcdserverpb::DeleteRangeRequest>(request));
  return pairs.operations * kAnswerOperationBytes +
         (is_bounded ? std::min(pairs.bytes, pairs.bytes_max) : pairs.bytes);
}

/// One change can write every user again, and each of several changes can write the same row.
WriteCost WriteCosts::of_auth(std::string_view request) const {
  const uint64_t changes = parsed_or_empty<pb::AuthCommand>(request).changes_size();
  const uint64_t added_bytes = 2 * (changes * auth::kAuthRowBytes + request.size());
  const auth::Policy& policy = machine_.auth().policy();
  const uint64_t old_bytes =
      policy.row_bytes + policy.principals.size() * kRowBytes + unapplied(Subject::kAuth).bytes;
  return {.bytes = added_bytes + old_bytes, .adds_rows = true, .rare_bytes = old_bytes};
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

// ---- etcd's v2 API

/// The history of events keeps the value of the node that the request names.
WriteCost WriteCosts::of_v2_delete(std::string_view path, bool is_recursive) const {
  using Step = v2::Tree::Step;
  WriteCost cost;
  machine_.tree().walk(path, [&](const v2::Node& node) {
    const bool is_named = node.path == path;
    if (!is_named && !(node.path.starts_with(path) && node.path[path.size()] == '/')) return Step::kStop;
    cost += {.bytes = kRowBytes + node.path.size() + (is_named ? node.value.size() : 0), .deleted_keys = 1};
    return is_recursive && cost.bytes <= bytes_max_ ? Step::kNext : Step::kStop;
  });
  return cost;
}

WriteCost WriteCosts::of_v2(const v2::WriteRequest& request) const {
  const bool deletes = request.method == v2::WriteRequest::Method::kDelete;
  const UnappliedWrites::Total earlier = unapplied(Subject::kV2Tree);
  WriteCost cost = of_v2_delete(request.path, deletes && request.recursive);
  const bool may_be_new = cost.deleted_keys == 0 || earlier.writes != 0;
  // The event has the old node, which an unapplied write may change. A refresh keeps its value.
  cost.bytes = (request.refresh ? 3 : 1) * (cost.bytes + earlier.bytes_max);
  // The log, the node and the event each have a copy.
  const uint64_t node_bytes = kRowBytes + request.path.size() + request.value.size();
  cost.bytes += kCommandBytes + 3 * node_bytes + (request.prev_value ? request.prev_value->size() : 0);
  cost.unapplied.push_back({{Subject::kV2Tree, {}}, node_bytes});
  if (deletes) return cost;
  // Each directory that it creates has a row with its path. It also pays for their tombstones and its own.
  for (size_t end = 1; may_be_new && end <= request.path.size(); ++end)
    if (end == request.path.size() || request.path[end] == '/') cost.bytes += kRowBytes + 2 * end;
  cost.deleted_keys = 0;
  cost.adds_rows = true;
  return cost;
}

}  // namespace rallypoint::server
