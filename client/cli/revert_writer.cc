#include "client/cli/revert_writer.h"

#include <fmt/format.h>

#include <algorithm>
#include <deque>
#include <set>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/reason.h"

namespace rallypoint::client::cli {
namespace {

/// The default limit is 128 operations, of which a nested transaction takes one.
constexpr size_t kRevertBatchKeysMax = 127;
constexpr size_t kRevertBatchBytesMax = 512 << 10;
/// An upper bound for the encoding of one write, without its key and value.
constexpr size_t kRevertWriteOverheadBytes = 80;
/// Batches that are sent together share the members' disk syncs.
constexpr size_t kRevertOpenBatchesMax = 8;
/// After this many answers "too many requests" in a row, the command fails.
constexpr int kRevertBusyAnswersMax = 25;

class RevertWriter {
 public:
  RevertWriter(Session& session, const RevertPlan& plan) : session_(session), plan_(plan) {
    for (const RevertWrite& write : plan.writes) waiting_.push_back(&write);
  }

  RevertResult run(ProgressLine& progress) {
    session_.catch_signals();
    while (!waiting_.empty() && result_.status.is_ok()) {
      send_batches();
      progress.show(fmt::format("Written {} of {} keys", result_.done, plan_.writes.size()));
      if (session_.interrupted() && !waiting_.empty()) fail({Code::kCancelled, "interrupted"});
    }
    session_.forget_signal();
    return std::move(result_);
  }

 private:
  using Batch = std::vector<const RevertWrite*>;

  static size_t bytes_of(const RevertWrite& write) {
    return 3 * write.key.size() + write.value.bytes + kRevertWriteOverheadBytes;
  }

  void fail(const Status& status) {
    if (result_.status.is_ok()) result_.status = status;
  }

  Batch take_batch() {
    Batch batch;
    for (size_t bytes = 0; !waiting_.empty() && batch.size() < batch_keys_max_; waiting_.pop_front()) {
      bytes += bytes_of(*waiting_.front());
      if (bytes > batch_bytes_max_ && !batch.empty()) break;
      batch.push_back(waiting_.front());
    }
    return batch;
  }

  Status encode(const RevertWrite& write, pb::TxnRequest& txn) const {
    pb::Compare& compare = *txn.add_compare();
    compare.set_key(write.key);
    compare.set_target(pb::Compare::MOD);
    compare.set_mod_revision(write.seen_revision);
    txn.add_failure()->mutable_request_range()->set_key(write.key);
    if (write.fate == KeyFate::kDelete) {
      txn.add_success()->mutable_request_delete_range()->set_key(write.key);
      return Status::ok();
    }
    auto value = plan_.values.read(write.value);
    if (!value.is_ok()) return value.status();
    pb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(write.key);
    put.set_value(std::move(*value));
    put.set_lease(write.lease);
    return Status::ok();
  }

  void send_batches() {
    std::vector<Batch> batches;
    std::vector<pb::TxnRequest> requests;
    while (!waiting_.empty() && batches.size() < open_batches_max_) {
      const Batch& batch = batches.emplace_back(take_batch());
      pb::TxnRequest& txn = requests.emplace_back();
      // A single write is not nested, so that it passes even a limit of one operation.
      for (const RevertWrite* write : batch)
        if (Status encoded =
                encode(*write, batch.size() == 1 ? txn : *txn.add_success()->mutable_request_txn());
            !encoded.is_ok())
          return fail(encoded);
    }
    const auto answers = session_.call_all(kTxn, requests);
    open_batches_max_ = std::min(2 * open_batches_max_, kRevertOpenBatchesMax);
    Batch again;
    for (size_t i = 0; i < batches.size(); ++i) {
      if (answers[i].is_ok()) {
        count(batches[i], requests[i], *answers[i]);
        continue;
      }
      open_batches_max_ = 1;
      fail(adapt_to(answers[i].status(), batches[i]));
      again.insert(again.end(), batches[i].begin(), batches[i].end());
    }
    waiting_.insert(waiting_.begin(), again.begin(), again.end());
  }

  void count(const Batch& batch, const pb::TxnRequest& request, const pb::TxnResponse& response) {
    busy_answers_ = 0;
    if (batch.size() == 1) return count(*batch[0], request, response);
    if (response.responses_size() != request.success_size())
      return fail(Status::internal("the answer to a transaction is incomplete"));
    for (int i = 0; i < response.responses_size(); ++i)
      count(*batch[static_cast<size_t>(i)], request.success(i).request_txn(),
            response.responses(i).response_txn());
  }

  void count(const RevertWrite& write, const pb::TxnRequest& request, const pb::TxnResponse& response) {
    if (response.succeeded() || is_as_wanted(request.success(0), response))
      ++result_.done;
    else
      result_.changed_meanwhile.add(write.key);
  }

  /// The other change may be the same write: by a second `revert`, or by a retry that etcd has executed
  /// twice.
  static bool is_as_wanted(const pb::RequestOp& write, const pb::TxnResponse& refusal) {
    if (refusal.responses().empty()) return false;
    const auto& found = refusal.responses(0).response_range().kvs();
    if (write.has_request_delete_range()) return found.empty();
    return !found.empty() && found[0].value() == write.request_put().value() &&
           found[0].lease() == write.request_put().lease();
  }

  /// Prepares another attempt, and removes the writes that can never succeed. Returns the error if nothing
  /// helps.
  Status adapt_to(const Status& error, Batch& batch) {
    const Reason reason = error.reason();
    if (reason == Reason::kTooManyOperations && batch.size() > 1) {
      batch_keys_max_ = std::min(batch_keys_max_, batch.size() / 2);
    } else if (reason == Reason::kRequestTooLarge) {
      shrink_or_drop(batch);
    } else if (reason == Reason::kLeaseNotFound) {
      return drop_ended_leases(error, batch);
    } else if (reason == Reason::kTooManyRequests && ++busy_answers_ < kRevertBusyAnswersMax) {
      session_.pause(kReopenPause);
    } else {
      return error;
    }
    return Status::ok();
  }

  void shrink_or_drop(Batch& batch) {
    if (batch.size() == 1) {
      result_.too_large.add(batch[0]->key);
      batch.clear();
      return;
    }
    size_t bytes = 0;
    for (const RevertWrite* write : batch) bytes += bytes_of(*write);
    batch_bytes_max_ = std::min(batch_bytes_max_, bytes / 2);
  }

  Status drop_ended_leases(const Status& error, Batch& batch) {
    std::set<int64_t> leases;
    for (const RevertWrite* write : batch)
      if (write->lease != 0) leases.insert(write->lease);
    const auto ended = find_ended_leases(session_, leases);
    if (!ended.is_ok()) return ended.status();
    for (const RevertWrite* write : batch)
      if (ended->contains(write->lease)) result_.lease_ended.add(write->key);
    std::erase_if(batch, [&](const RevertWrite* write) { return ended->contains(write->lease); });
    return ended->empty() ? error : Status::ok();
  }

  Session& session_;
  const RevertPlan& plan_;
  std::deque<const RevertWrite*> waiting_;
  size_t batch_keys_max_ = kRevertBatchKeysMax;
  size_t batch_bytes_max_ = kRevertBatchBytesMax;
  size_t open_batches_max_ = 1;  ///< It grows while the members accept the batches.
  int busy_answers_ = 0;
  RevertResult result_;
};

}  // namespace

RevertResult apply_revert(Session& session, const RevertPlan& plan, ProgressLine& progress) {
  return RevertWriter(session, plan).run(progress);
}

}  // namespace rallypoint::client::cli
