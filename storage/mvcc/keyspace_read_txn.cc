// Read-only transactions in slices, and the estimates that tell short reads from long ones.
#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/mvcc/keyspace_state.h"
#include "storage/mvcc/row_lookahead.h"

namespace rallypoint::mvcc {
namespace {

using etcdserverpb::Compare;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::ResponseOp;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

/// Adds up what a read would visit, until it has passed a number of keys.
struct CostEstimate {
  const Keyspace::State& state;
  size_t keys_max;
  Keyspace::Cost cost = {};

  void add(std::string_view key, std::string_view range_end, int64_t revision, bool reads_rows) {
    const size_t before = cost.keys;
    if (before > keys_max) return;
    state.index.visit(key, range_end, [&](std::string_view, const KeyEntry& entry) {
      if (const Version* version = reads_rows ? entry.at(revision) : nullptr) {
        cost.bytes += version->row_bytes;
        cost.is_cached = cost.is_cached && state.cache.has(version->revision(), version->place);
      }
      return ++cost.keys <= keys_max;
    });
    cost.keys = std::max(cost.keys, before + 1);
  }
  void add(const RangeRequest& range) {
    add(range.key(), range.range_end(), state.read_revision(range.revision()), !range.count_only());
  }
  void add(const TxnRequest& txn) {
    ++cost.keys;
    for (const Compare& compare : txn.compare())
      add(compare.key(), compare.range_end(), state.revision, compare.target() == Compare::VALUE);
    for (const auto* branch : {&txn.success(), &txn.failure()}) {
      for (const RequestOp& operation : *branch) {
        if (cost.keys > keys_max) return;
        operation.has_request_txn() ? add(operation.request_txn()) : add(operation.request_range());
      }
    }
  }
};

int64_t oldest_revision_read(const Keyspace::State& state, const TxnRequest& txn) {
  int64_t oldest = state.revision;
  for (const auto* branch : {&txn.success(), &txn.failure()}) {
    for (const RequestOp& operation : *branch) {
      oldest = std::min(oldest, operation.has_request_txn()
                                    ? oldest_revision_read(state, operation.request_txn())
                                    : state.read_revision(operation.request_range().revision()));
    }
  }
  return std::max(oldest, state.compacted);
}

/// Gives the bytes that Keyspace::read_txn() would have given when the reader was opened.
class TxnReader final : public Reader {
 public:
  TxnReader(const Keyspace::State& state, const TxnRequest& request, const HeaderInfo& header)
      : state_(state),
        revision_(state.revision),
        compacted_(state.compacted),
        pin_(state, oldest_revision_read(state, request)),
        levels_{{&request}} {
    append_header(header_, header, revision_);
  }

  Result<bool> next(Pieces& out) override {
    out.add(std::exchange(header_, {}));
    Level& level = levels_.back();
    if (range_ != nullptr) {
      RALLY_RETURN_IF_ERROR(read_range(out));
    } else if (level.branch == nullptr) {
      RALLY_RETURN_IF_ERROR(decide(level, out));
    } else if (level.next_operation < level.branch->size()) {
      RALLY_RETURN_IF_ERROR(begin_operation(level.branch->Get(level.next_operation++), out));
    } else {
      levels_.pop_back();
      if (!levels_.empty()) end_operation(ResponseOp::kResponseTxnFieldNumber, out);
    }
    return !levels_.empty();
  }
  [[nodiscard]] int64_t pinned_revision() const override { return pin_.revision(); }
  [[nodiscard]] size_t bytes_held() const override { return range_ != nullptr ? range_->bytes_held() : 0; }

 private:
  /// The transaction, or one nested in it.
  struct Level {
    const TxnRequest* request;
    int next_compare = 0;
    const google::protobuf::RepeatedPtrField<RequestOp>* branch = nullptr;  ///< null until it is decided
    int next_operation = 0;
    size_t gap = 0;          ///< for the tags and lengths of the present operation
    size_t size_before = 0;  ///< of the answer before that operation
  };

  Status decide(Level& level, Pieces& out) {
    const TxnRequest& request = *level.request;
    RALLY_RETURN_IF_ERROR(check_txn_size(state_, request));
    if (level.next_compare == request.compare_size()) {
      level.branch = &request.success();
      std::string succeeded;
      wire::append_bool(succeeded, TxnResponse::kSucceededFieldNumber, true);
      out.add(std::move(succeeded));
      return Status::ok();
    }
    Status engine;
    if (!compare_slice(request.compare(level.next_compare), out, engine)) level.branch = &request.failure();
    if (next_key_.empty()) ++level.next_compare;
    return engine;
  }

  /// Returns false if the compare fails. Sets next_key_ if it has more keys to visit.
  bool compare_slice(const Compare& compare, Pieces& out, Status& engine) {
    const std::string from = std::exchange(next_key_, {});
    if (from.empty()) has_compared_ = false;
    size_t work = 0;
    bool holds = true;
    const auto inspected =
        compare.target() == Compare::VALUE ? RowLookahead::Rows::kAll : RowLookahead::Rows::kOlder;
    const auto visit = [&](std::string_view key, const KeyEntry& entry) {
      if (work++ >= kSliceWork || lookahead_.asks(inspected, key, entry, compare.range_end(), out)) {
        next_key_ = key;
        return false;
      }
      const Version* version = entry.at(revision_);
      if (version == nullptr) return true;
      has_compared_ = true;
      const bool is_newest = version == &entry.newest;
      if (!is_newest || compare.target() == Compare::VALUE) work += row_work(*version);
      holds =
          is_newest ? holds_for(state_, compare, &entry, engine) : holds_for_older(compare, *version, engine);
      return holds;
    };
    state_.index.visit(from.empty() ? compare.key() : from, compare.range_end(), visit);
    return has_compared_ || !next_key_.empty() ? holds : holds_for(state_, compare, nullptr, engine);
  }

  /// The key was written after the reader was opened, so only the row has the numbers to compare.
  bool holds_for_older(const Compare& compare, const Version& version, Status& engine) const {
    const auto row = state_.row(version);
    const auto pair = row.is_ok() ? parse_pair(row->view()) : std::nullopt;
    if (!pair) {
      engine = row.is_ok() ? Status::data_loss("a row of the keyspace is malformed") : row.status();
      return false;
    }
    const KeyEntry entry{version, pair->create_revision, pair->version, pair->lease, nullptr};
    return holds_for(state_, compare, &entry, engine);
  }

  Status begin_operation(const RequestOp& operation, Pieces& out) {
    levels_.back().gap = out.add_gap();
    levels_.back().size_before = out.size();
    if (operation.has_request_txn()) {
      append_header(header_, {}, 0);  // empty, as in etcd
      levels_.push_back({&operation.request_txn()});
      return Status::ok();
    }
    const RangeRequest& range = operation.request_range();
    if (range.key().empty()) return key_missing();
    if (range.revision() > revision_) return future_error();
    if (range.revision() > 0 && range.revision() < compacted_) return compacted_error();
    if (state_.gaps.find(range.revision()) != nullptr) return compacted_error();
    append_header(header_, {}, revision_);
    range_ = make_cursor(state_, range, end_of_revision(revision_));
    return Status::ok();
  }

  Status read_range(Pieces& out) {
    const auto more = range_->next(Keyspace::kSliceBytes, out);
    if (!more.is_ok()) return more.status();
    if (!*more) {
      out.add(range_->totals());
      range_.reset();
      end_operation(ResponseOp::kResponseRangeFieldNumber, out);
    }
    return Status::ok();
  }

  void end_operation(uint32_t field, Pieces& out) const {
    out.fill(levels_.back().gap, operation_prefix(field, out.size() - levels_.back().size_before));
  }

  const Keyspace::State& state_;
  const int64_t revision_, compacted_;  ///< when the reader was opened
  const RevisionPin pin_;
  RowLookahead lookahead_{state_, end_of_revision(revision_)};
  std::vector<Level> levels_;  ///< the innermost last
  std::string header_;         ///< of the answer or operation that the next slice begins
  std::unique_ptr<Keyspace::Cursor> range_;
  std::string next_key_;       ///< where the present compare continues
  bool has_compared_ = false;  ///< the present compare has found a key
};

}  // namespace

std::string operation_prefix(uint32_t kind, size_t response_bytes) {
  const std::string inner = wire::message_prefix(kind, response_bytes);
  return wire::message_prefix(TxnResponse::kResponsesFieldNumber, inner.size() + response_bytes) + inner;
}

Keyspace::Cost Keyspace::cost_of(const RangeRequest& request, size_t keys_max) const {
  CostEstimate estimate{*state_, keys_max};
  estimate.add(request);
  return estimate.cost;
}

Keyspace::Cost Keyspace::cost_of(const TxnRequest& request, size_t keys_max) const {
  CostEstimate estimate{*state_, keys_max};
  estimate.add(request);
  return estimate.cost;
}

std::unique_ptr<Reader> Keyspace::open_txn(const TxnRequest& request, const HeaderInfo& header) const {
  RALLY_CHECK(is_read_only(request), "operations", request.success_size());
  ++state_->counts.txns;
  return std::make_unique<TxnReader>(*state_, request, header);
}

}  // namespace rallypoint::mvcc
