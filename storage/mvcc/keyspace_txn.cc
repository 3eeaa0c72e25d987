// Transactions. Three passes: which branches are taken, by the state before, nested ones too; whether
// all of them can be executed; then the writes, so that nothing half-applies.
#include <utility>

#include "raft/base/prefetch.h"
#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "storage/mvcc/keyspace_state.h"
#include "storage/mvcc/write_trace.h"

namespace rallypoint::mvcc {
namespace {

using etcdserverpb::Compare;
using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::PutRequest;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::TxnRequest;

int compare_numbers(int64_t a, int64_t b) { return a < b ? -1 : a > b ? 1 : 0; }

}  // namespace

bool holds_for(const Keyspace::State& state, const Compare& compare, const KeyEntry* entry, Status& engine) {
  int order = 0;
  switch (compare.target()) {
    case Compare::VERSION: order = compare_numbers(entry ? entry->version : 0, compare.target_union_case() == Compare::kVersion ? compare.version() : 0); break;
    case Compare::CREATE:
      order = compare_numbers(entry ? entry->create_revision : 0, compare.target_union_case() == Compare::kCreateRevision ? compare.create_revision() : 0);
      break;
    case Compare::MOD:
      order = compare_numbers(entry ? entry->newest.main : 0, compare.target_union_case() == Compare::kModRevision ? compare.mod_revision() : 0);
      break;
    case Compare::LEASE: order = compare_numbers(entry ? entry->lease : 0, compare.target_union_case() == Compare::kLease ? compare.lease() : 0); break;
    case Compare::VALUE: {
      if (entry == nullptr) return false;
      auto row = state.row(entry->newest);
      if (!row.is_ok()) return engine = row.status(), false;
      const std::string_view wanted = compare.target_union_case() == Compare::kValue ? std::string_view(compare.value()) : std::string_view();
      order = parse_pair(row->view())->value.compare(wanted);
      break;
    }
    default: break;  // an unknown target is equal, as in etcd
  }
  switch (compare.result()) {
    case Compare::EQUAL: return order == 0;
    case Compare::NOT_EQUAL: return order != 0;
    case Compare::GREATER: return order > 0;
    case Compare::LESS: return order < 0;
    default: return true;  // as in etcd
  }
}

Status check_txn_size(const Keyspace::State& state, const TxnRequest& request) {
  const size_t limit = state.settings.txn_operations_max;
  if (static_cast<size_t>(request.compare_size()) > limit || static_cast<size_t>(request.success_size()) > limit || static_cast<size_t>(request.failure_size()) > limit)
    return Status::of(Reason::kTooManyOperations);
  return Status::ok();
}

namespace {

/// Counts the keys that the compares and deletes of a transaction visit. Every member must do this work in one step, and must
/// get the same count.
class VisitBudget {
 public:
  VisitBudget(const Keyspace::State& state, bool is_limited) : state_(state), limit_(is_limited ? limit_of(state) : SIZE_MAX) {}

  /// Returns false if the limit is exceeded.
  bool visit(const KeyEntry& entry) {
    yield_point();
    if (entry.is_retained(state_.compacted)) ++visits_;
    return visits_ <= limit_;
  }
  void count_put() { ++puts_; }
  void count_delete(const DeleteRangeRequest& request) {
    if (limit_ == SIZE_MAX || request.range_end().empty()) return;
    // Only a delete without an end may overlap the transaction's own puts, which are not in the index yet.
    if (request.range_end() == std::string_view("\0", 1)) visits_ += puts_;
    state_.index.visit(request.key(), request.range_end(), [&](std::string_view, const KeyEntry& entry) { return visit(entry); });
  }
  [[nodiscard]] Status status() const {
    if (visits_ <= limit_) return Status::ok();
    return Status::invalid_argument("rallypoint: the compares and deletes of this transaction visit more than " + std::to_string(limit_) +
                                    " keys; use fewer overlapping ranges");
  }

 private:
  static size_t limit_of(const Keyspace::State& state) {
    const size_t keys = state.index.live() + state.index.retained_tombstones(state.compacted);
    return state.settings.txn_visits_base + state.settings.txn_visits_per_key * keys;
  }

  const Keyspace::State& state_;
  const size_t limit_;
  size_t visits_ = 0, puts_ = 0;
};

bool holds(const Keyspace::State& state, const Compare& compare, VisitBudget& budget, Status& engine) {
  bool any = false;
  bool all = true;
  state.index.visit(compare.key(), compare.range_end(), [&](std::string_view, const KeyEntry& entry) {
    if (!budget.visit(entry)) return false;
    if (!entry.exists()) return true;
    any = true;
    return all = holds_for(state, compare, &entry, engine);
  });
  return any ? all : holds_for(state, compare, nullptr, engine);
}

/// Which branch a transaction takes, and those nested in it, in order.
struct Decision {
  bool succeeded = true;
  std::vector<Decision> nested;
};

Decision decide(const Keyspace::State& state, const TxnRequest& request, VisitBudget& budget, Status& engine) {
  Decision decision;
  for (const Compare& compare : request.compare()) {
    if (holds(state, compare, budget, engine)) continue;
    decision.succeeded = false;
    break;
  }
  for (const RequestOp& operation : decision.succeeded ? request.success() : request.failure()) {
    if (operation.has_request_put()) budget.count_put();
    if (operation.has_request_delete_range()) budget.count_delete(operation.request_delete_range());
    if (operation.has_request_txn()) decision.nested.push_back(decide(state, operation.request_txn(), budget, engine));
  }
  return decision;
}

Status check(const Keyspace::State& state, const PutRequest& put) {
  if (put.key().empty()) return key_missing();
  if (put.ignore_value() && !put.value().empty()) return Status::invalid_argument("etcdserver: value is provided");
  if (put.ignore_lease() && put.lease() != 0) return Status::invalid_argument("etcdserver: lease is provided");
  if (put.ignore_value() || put.ignore_lease()) {
    const KeyEntry* entry = state.index.find(put.key());
    if (entry == nullptr || !entry->exists()) return Status::invalid_argument("etcdserver: key not found");
  }
  if (put.lease() != 0 && !state.leases.exists(put.lease())) return Status::of(Reason::kLeaseNotFound);
  return Status::ok();
}

Status check(const Keyspace::State& state, const TxnRequest& request, const Decision& decision, const WriteRules& rules) {
  RALLY_RETURN_IF_ERROR(check_txn_size(state, request));
  size_t nested = 0;
  for (const RequestOp& operation : decision.succeeded ? request.success() : request.failure()) {
    switch (operation.request_case()) {
      case RequestOp::kRequestRange:
        if (operation.request_range().key().empty()) return key_missing();
        RALLY_RETURN_IF_ERROR(state.check_revision(operation.request_range().revision(), rules.reads_in_gaps));
        break;
      case RequestOp::kRequestPut: RALLY_RETURN_IF_ERROR(check(state, operation.request_put())); break;
      case RequestOp::kRequestDeleteRange:
        if (operation.request_delete_range().key().empty()) return key_missing();
        break;
      case RequestOp::kRequestTxn: RALLY_RETURN_IF_ERROR(check(state, operation.request_txn(), decision.nested[nested++], rules)); break;
      default: return Status::invalid_argument("etcdserver: key not found");
    }
  }
  return Status::ok();
}

void collect_puts(const TxnRequest& request, const Decision& decision, std::vector<const PutRequest*>& puts) {
  size_t nested = 0;
  for (const RequestOp& operation : decision.succeeded ? request.success() : request.failure()) {
    if (operation.has_request_put()) puts.push_back(&operation.request_put());
    if (operation.has_request_txn()) collect_puts(operation.request_txn(), decision.nested[nested++], puts);
  }
}

/// Executes what was decided and found good. Engine errors stop it: the node stops with them.
class Execution {
 public:
  Execution(Keyspace::State& state, const HeaderInfo* header, const WriteRules& rules)
      : state_(state), header_(header), may_defer_(rules.defers_large_answer), wanted_(header != nullptr) {}

  /// TxnResponse without its header.
  std::string run(const TxnRequest& request, const Decision& decision) {
    std::string out;
    wire::append_bool(out, 2, decision.succeeded);
    trace_.add(decision.succeeded ? 1 : 0);
    size_t nested = 0;
    for (const RequestOp& operation : decision.succeeded ? request.success() : request.failure()) {
      if (!engine.is_ok()) return {};
      std::string response;
      uint32_t field = 0;
      switch (operation.request_case()) {
        case RequestOp::kRequestRange: response = range(operation.request_range()), field = 1; break;
        case RequestOp::kRequestPut: response = put(operation.request_put()), field = 2; break;
        case RequestOp::kRequestDeleteRange: response = erase(operation.request_delete_range()), field = 3; break;
        case RequestOp::kRequestTxn:
          // A nested answer has an empty header, as in etcd.
          wire::append_message(response, 1, {});
          response += run(operation.request_txn(), decision.nested[nested++]);
          field = 4;
          break;
        default: break;
      }
      if (wanted_) out.append(operation_prefix(field, response.size())).append(response);
    }
    return out;
  }

  /// The revision that a read inside sees and that inner headers show.
  [[nodiscard]] int64_t revision() const { return sub_ > 0 ? state_.revision + 1 : state_.revision; }
  /// Completes the revision. `body` is the result of run() or erase().
  Result<Outcome> finish(const std::string& body) {
    RALLY_RETURN_IF_ERROR(engine);
    const int64_t before = std::exchange(state_.revision, revision());
    state_.meta_changed |= sub_ > 0;
    if (header_ == nullptr) return Outcome{};
    if (!wanted_) return trace_.finish(before, state_.revision);
    Outcome outcome;
    mvcc::append_header(outcome.response, *header_, state_.revision);
    outcome.response += body;
    return outcome;
  }
  /// `with_header`: the short one of an answer inside a transaction.
  std::string erase(const DeleteRangeRequest& request, bool with_header = true) {
    ++state_.counts.deletes;
    std::string out;
    std::vector<std::string_view> keys;  // Only compaction removes their entries.
    state_.index.visit(request.key(), request.range_end(), [&](std::string_view key, const KeyEntry& entry) {
      yield_point();
      if (entry.exists()) keys.emplace_back(key);
      return true;
    });
    trace_.add(keys.size());
    if (request.prev_kv()) defer_if_large(request.key(), request.range_end(), revision(), true);
    std::string before;
    // Growing step by step would move a million events without a yield.
    if (keys.size() > state_.events.capacity()) state_.events.reserve(state_.events.size() + keys.size());
    state_.rows.reserve_more(keys.size());
    for (const std::string_view& key : keys) {
      if (&keys.back() - &key >= 8) prefetch_memory((&key)[8].data());
      if (request.prev_kv() && wanted_) {
        auto row = state_.row(state_.index.find(key)->newest);
        if (!row.is_ok()) return engine = row.status(), std::string();
        wire::append_message(before, 3, row->view());
      }
      state_.erase(key, {state_.revision + 1, sub_++});
    }
    if (!wanted_) return out;
    if (with_header) append_header(out);
    wire::append_number(out, 2, static_cast<int64_t>(keys.size()));
    return out += before;
  }

  Status engine;

 private:
  /// Adds a range to the size of the answer, and stops building the answer if it gets too large. All members decide alike,
  /// because the outcome may become a kept answer.
  void defer_if_large(std::string_view key, std::string_view range_end, int64_t at, bool reads_rows) {
    if (!may_defer_ || !wanted_) return;
    state_.index.visit(key, range_end, [&](std::string_view, const KeyEntry& entry) {
      yield_point();
      if (entry.is_retained(state_.compacted)) ++cost_.keys;
      if (const Version* version = reads_rows ? entry.at(at) : nullptr) cost_.bytes += version->row_bytes;
      return wanted_ = cost_.keys <= state_.settings.answer_keys_max && cost_.bytes <= state_.settings.answer_bytes_max;
    });
  }
  void append_header(std::string& out) {
    std::string header;
    wire::append_number(header, 3, revision());
    wire::append_message(out, 1, header);
  }
  std::string range(const RangeRequest& request) {
    std::string out;
    defer_if_large(request.key(), request.range_end(), request.revision() > 0 ? request.revision() : revision(), !request.count_only());
    if (!wanted_) return out;
    append_header(out);
    engine = append_range(state_, request, revision(), out);
    return out;
  }
  std::string put(const PutRequest& request) {
    std::string out;
    const KeyEntry* old = state_.index.find(request.key());
    const bool exists = old != nullptr && old->exists();
    if (request.prev_kv()) defer_if_large(request.key(), {}, revision(), true);
    Bytes before;
    if (exists && (request.ignore_value() || (request.prev_kv() && wanted_))) {
      auto row = state_.row(old->newest);
      if (!row.is_ok()) return engine = row.status(), out;
      before = std::move(*row);
    }
    // What is to be kept of a key is gone if the same transaction has deleted it, with a range up to the last key.
    const std::string_view value = request.ignore_value() ? (exists ? parse_pair(before.view())->value : std::string_view()) : std::string_view(request.value());
    const int64_t lease = request.ignore_lease() ? (exists ? old->lease : 0) : request.lease();
    ++state_.counts.puts;
    state_.store(old, request.key(), value, lease, {state_.revision + 1, sub_++});
    if (!wanted_) return out;
    append_header(out);
    if (request.prev_kv() && exists) wire::append_message(out, 2, before.view());
    return out;
  }

  Keyspace::State& state_;
  const HeaderInfo* const header_;
  const bool may_defer_;
  bool wanted_;          ///< the answer is being built; false if nobody needs it or it is deferred
  Keyspace::Cost cost_;  ///< of the answer so far
  WriteTrace trace_;
  int64_t sub_ = 0;
};

bool reads_only(const google::protobuf::RepeatedPtrField<RequestOp>& operations) {
  for (const RequestOp& operation : operations) {
    if (operation.has_request_range()) continue;
    if (operation.has_request_txn() && Keyspace::is_read_only(operation.request_txn())) continue;
    return false;
  }
  return true;
}

}  // namespace

Result<Outcome> Keyspace::delete_range(const DeleteRangeRequest& request, const HeaderInfo* header, const WriteRules& rules) {
  if (request.key().empty()) return Outcome{key_missing(), {}};
  Execution execution(*state_, header, rules);
  return execution.finish(execution.erase(request, false));
}

Result<Outcome> Keyspace::txn(const TxnRequest& request, const HeaderInfo* header, const WriteRules& rules) {
  Status engine;
  VisitBudget budget(*state_, rules.limits_visits);
  const Decision decision = decide(*state_, request, budget, engine);
  RALLY_RETURN_IF_ERROR(engine);
  if (Status status = budget.status(); !status.is_ok()) return Outcome{status, {}};
  if (Status status = check(*state_, request, decision, rules); !status.is_ok()) return Outcome{status, {}};
  if (rules.check_puts) {
    std::vector<const PutRequest*> puts;
    collect_puts(request, decision, puts);
    if (Status status = rules.check_puts(puts); !status.is_ok()) return Outcome{status, {}};
  }
  ++state_->counts.txns;
  Execution execution(*state_, header, rules);
  return execution.finish(execution.run(request, decision));
}

bool Keyspace::is_read_only(const TxnRequest& request) { return reads_only(request.success()) && reads_only(request.failure()); }

Result<Outcome> Keyspace::read_txn(const TxnRequest& request, const HeaderInfo& header) const {
  RALLY_CHECK(is_read_only(request), "operations", request.success_size());
  // Reads alone change nothing, so the state stays what it is.
  return const_cast<Keyspace*>(this)->txn(request, &header);
}

}  // namespace rallypoint::mvcc
