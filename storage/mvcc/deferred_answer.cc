// Builds the large answer of a write in slices, after the write was applied.
//
// Every change has a sub-revision, so the history has the keyspace as each operation of a transaction saw it.
// The previous pairs of a put or a delete are a range over its keys just before the operation.
#include <google/protobuf/io/coded_stream.h>

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {
namespace {

using etcdserverpb::DeleteRangeRequest;
using etcdserverpb::RangeRequest;
using etcdserverpb::RequestOp;
using etcdserverpb::ResponseOp;
using etcdserverpb::TxnRequest;
using etcdserverpb::TxnResponse;

/// The response to the whole request or to one of its operations.
struct PlannedResponse {
  uint32_t kind = 0;                    ///< its field number in ResponseOp
  size_t depth = 0;                     ///< the number of transactions around it
  std::string head;                     ///< the encoded fields before its pairs or operations
  std::unique_ptr<RangeRequest> pairs;  ///< null if it has none
  Revision view;                        ///< the pairs are those before this change
};

/// Follows a request and its WriteTrace, and lists the responses in the order of their encoding.
class AnswerPlanner {
 public:
  AnswerPlanner(const std::string& trace, const HeaderInfo& header)
      : trace_(reinterpret_cast<const uint8_t*>(trace.data()), static_cast<int>(trace.size())),
        header_(header),
        revision_before_(next_number()),
        revision_after_(next_number()),
        oldest_revision_(revision_before_) {}

  void add(const TxnRequest& txn, size_t depth) {
    const bool succeeded = next_number() != 0;
    PlannedResponse& response = add_response(ResponseOp::kResponseTxnFieldNumber, depth, 0);
    wire::append_bool(response.head, TxnResponse::kSucceededFieldNumber, succeeded);
    for (const RequestOp& operation : succeeded ? txn.success() : txn.failure()) {
      if (operation.has_request_range()) add(operation.request_range(), depth + 1);
      if (operation.has_request_put()) add(operation.request_put(), depth + 1);
      if (operation.has_request_delete_range()) add(operation.request_delete_range(), depth + 1);
      if (operation.has_request_txn()) add(operation.request_txn(), depth + 1);
    }
  }

  void add(const DeleteRangeRequest& request, size_t depth) {
    const int64_t deleted = next_number();
    PlannedResponse& response = add_response(ResponseOp::kResponseDeleteRangeFieldNumber, depth, deleted);
    wire::append_number(response.head, etcdserverpb::DeleteRangeResponse::kDeletedFieldNumber, deleted);
    if (request.prev_kv() && deleted > 0) response.pairs = range_over(request.key(), request.range_end());
  }

  [[nodiscard]] int64_t oldest_revision() const { return oldest_revision_; }
  std::vector<PlannedResponse> take() { return std::move(responses_); }

 private:
  void add(const etcdserverpb::PutRequest& put, size_t depth) {
    PlannedResponse& response = add_response(ResponseOp::kResponsePutFieldNumber, depth, 1);
    if (put.prev_kv()) response.pairs = range_over(put.key(), {});
  }

  void add(const RangeRequest& range, size_t depth) {
    add_response(ResponseOp::kResponseRangeFieldNumber, depth, 0).pairs =
        std::make_unique<RangeRequest>(range);
    if (range.revision() > 0) oldest_revision_ = std::min(oldest_revision_, range.revision());
  }

  PlannedResponse& add_response(uint32_t kind, size_t depth, int64_t changes) {
    PlannedResponse response{kind, depth, {}, nullptr, {revision_before_ + 1, changes_}};
    changes_ += changes;
    if (depth == 0) {
      append_header(response.head, header_, revision_after_);
    } else if (kind == ResponseOp::kResponseTxnFieldNumber) {
      append_header(response.head, {}, 0);  // empty, as in etcd
    } else {
      append_header(response.head, {}, changes_ > 0 ? revision_after_ : revision_before_);
    }
    return responses_.emplace_back(std::move(response));
  }

  static std::unique_ptr<RangeRequest> range_over(const std::string& key, const std::string& range_end) {
    auto range = std::make_unique<RangeRequest>();
    range->set_key(key);
    range->set_range_end(range_end);
    return range;
  }

  /// Returns 0 past the end. That needs a retry whose request differs from the first one but has the same
  /// hash.
  int64_t next_number() {
    uint64_t number = 0;
    return trace_.ReadVarint64(&number) ? static_cast<int64_t>(number) : 0;
  }

  google::protobuf::io::CodedInputStream trace_;
  const HeaderInfo header_;
  const int64_t revision_before_, revision_after_;
  int64_t oldest_revision_;
  int64_t changes_ = 0;
  std::vector<PlannedResponse> responses_;
};

class DeferredAnswer final : public Reader {
 public:
  DeferredAnswer(const Keyspace::State& state, AnswerPlanner& planner)
      : state_(state), pin_(state, planner.oldest_revision()), plan_(planner.take()) {
    for (const PlannedResponse& response : plan_)
      plan_bytes_ +=
          sizeof response + (response.pairs ? sizeof(RangeRequest) + response.pairs->ByteSizeLong() : 0);
  }

  Result<bool> next(Pieces& out) override {
    if (cursor_ == nullptr) begin_response(out);
    if (cursor_ != nullptr) {
      const auto more = cursor_->next(Keyspace::kSliceBytes, out);
      if (!more.is_ok()) return more.status();
      if (!*more && plan_[current_].kind == ResponseOp::kResponseRangeFieldNumber) out.add(cursor_->totals());
      if (*more) return true;
      cursor_.reset();
    }
    const bool has_next = ++current_ < plan_.size();
    const size_t stay_open = has_next ? plan_[current_].depth - 1 : 0;
    for (; open_.size() > stay_open; open_.pop_back())
      out.fill(open_.back().gap, operation_prefix(open_.back().kind, out.size() - open_.back().size_before));
    return has_next;
  }
  [[nodiscard]] int64_t pinned_revision() const override { return pin_.revision(); }
  [[nodiscard]] size_t bytes_held() const override {
    return plan_bytes_ + (cursor_ ? cursor_->bytes_held() : 0);
  }

 private:
  /// An operation whose length is not known yet.
  struct OpenOperation {
    uint32_t kind;
    size_t gap, size_before;
  };

  void begin_response(Pieces& out) {
    PlannedResponse& response = plan_[current_];
    if (response.depth > 0) open_.push_back({response.kind, out.add_gap(), out.size()});
    out.add(std::move(response.head));
    if (response.pairs == nullptr) return;
    static_assert(etcdserverpb::PutResponse::kPrevKvFieldNumber == kRangePairsField);
    const bool is_delete = response.kind == ResponseOp::kResponseDeleteRangeFieldNumber;
    const uint32_t field =
        is_delete ? uint32_t{etcdserverpb::DeleteRangeResponse::kPrevKvsFieldNumber} : kRangePairsField;
    cursor_ = make_cursor(state_, *response.pairs, response.view, field);
  }

  const Keyspace::State& state_;
  const RevisionPin pin_;
  std::vector<PlannedResponse> plan_;
  size_t plan_bytes_ = 0;
  size_t current_ = 0;
  std::vector<OpenOperation> open_;           ///< the innermost last
  std::unique_ptr<Keyspace::Cursor> cursor_;  ///< for the pairs of the current response
};

template <class Request>
Outcome open_deferred_answer(const Keyspace::State& state, const Request& request, const Outcome& deferred,
                             const HeaderInfo& header) {
  AnswerPlanner planner(deferred.response, header);
  planner.add(request, 0);
  if (planner.oldest_revision() < state.compacted) return {deferred.status, {}};
  return {Status::ok(), {}, std::make_shared<DeferredAnswer>(state, planner)};
}

}  // namespace

Status answer_lost(const std::string& reason) {
  return {Code::kDeadlineExceeded,
          "rallypoint: the write was executed, but its large answer is not available: " + reason};
}

Outcome Keyspace::open_answer(const TxnRequest& request, const Outcome& deferred,
                              const HeaderInfo& header) const {
  return open_deferred_answer(*state_, request, deferred, header);
}

Outcome Keyspace::open_answer(const DeleteRangeRequest& request, const Outcome& deferred,
                              const HeaderInfo& header) const {
  return open_deferred_answer(*state_, request, deferred, header);
}

}  // namespace rallypoint::mvcc
