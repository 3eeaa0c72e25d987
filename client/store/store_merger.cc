#include "client/store/store_merger.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <optional>
#include <string_view>
#include <unordered_set>
#include <utility>

namespace rallypoint::client {
namespace {

/// A larger call goes alone, and a larger value does not come with the answer to a wait.
constexpr size_t kMergedCallBytesMax = 4096;
/// A longer line is sent as several batches at once.
constexpr size_t kBatchCallsMax = 256;
/// An ADD of more goes alone, so that no total overflows.
constexpr int64_t kMergedAmountMax = int64_t{1} << 48;
constexpr const char* kSetLine = "set";

/// Returns an empty name if the request can't be merged.
std::string line_name_of(const v1::StoreRequest& request) {
  if (request.keys_size() == 0 || request.ByteSizeLong() > kMergedCallBytesMax) return "";
  if (request.operation() == v1::STORE_SET)
    return request.keys_size() == request.values_size() ? kSetLine : "";
  if (request.keys_size() != 1 || request.values_size() != 0) return "";
  const int64_t amount = request.amount();
  switch (request.operation()) {
    case v1::STORE_GET:
      return request.no_wait() ? "read" : "";
    case v1::STORE_WAIT:
      return request.no_wait() ? "" : "read";
    case v1::STORE_ADD:
      // A total of mixed signs would hide a count that completes a barrier, and a total of 0 only reads.
      if (amount > kMergedAmountMax || amount < -kMergedAmountMax) return "";
      return (amount > 0 ? "+" : amount < 0 ? "-" : "0") + request.keys(0);
    case v1::STORE_BARRIER:
      return amount < 1 ? "" : "barrier " + std::to_string(amount) + " " + request.keys(0);
    default:
      return "";
  }
}

const v1::StoreRequest& first_request(const StoreCalls& calls) {
  return calls.begin()->second->request;
}

/// Returns the values that came with the answer to a lookup, by key.
std::unordered_map<std::string_view, const std::string*> values_by_key(const v1::StoreRequest& lookup,
                                                                       const v1::StoreResponse& answer) {
  std::unordered_map<std::string_view, const std::string*> values;
  if (lookup.keys_size() == 1 && answer.found() && answer.values_size() == 1)
    values.emplace(lookup.keys(0), &answer.values(0));
  const int keys = std::min(lookup.keys_size(), answer.present_size());
  for (int key = 0, value = 0; key < keys && value < answer.values_size(); ++key)
    if (answer.present(key)) values.emplace(lookup.keys(key), &answer.values(value++));
  return values;
}

}  // namespace

// ---- lines ----

void StoreMerger::add(const StoreCallPtr& call) {
  std::string name = line_name_of(call->request);
  if (name.empty()) {
    if (!is_store_read(call->request.operation())) send_waiting_sets();
    return pass_on_(call);
  }
  const auto [it, is_new] = lines_.try_emplace(name);
  Line& line = it->second;
  if (is_new) line.name = std::move(name);
  line.waiting.emplace_hint(line.waiting.end(), call->id, call);
  call->withdraw = [&line, id = call->id] { line.waiting.erase(id); };
  if (line.in_flight == 0) make_due(line);
}

bool StoreMerger::take_back(const StoreCall& call) {
  const auto line = lines_.find(line_name_of(call.request));
  return line != lines_.end() && line->second.waiting.erase(call.id) != 0;
}

void StoreMerger::make_due(Line& line) {
  if (std::exchange(line.is_due, true)) return;
  due_.push_back(&line);
  if (due_.size() != 1) return;
  boost::asio::post(loop_, [this, alive = std::weak_ptr<bool>(alive_)] {
    if (!alive.expired()) send_due_lines();
  });
}

void StoreMerger::send_due_lines() {
  for (Line* line : std::exchange(due_, {})) {
    line->is_due = false;
    if (line->in_flight != 0) continue;
    if (line->waiting.empty()) {
      lines_.erase(lines_.find(line->name));
      continue;
    }
    if (!is_store_read(first_request(line->waiting).operation())) send_waiting_sets();
    send_line(*line);
  }
}

void StoreMerger::send_waiting_sets() {
  if (const auto it = lines_.find(kSetLine); it != lines_.end()) send_line(it->second);
}

void StoreMerger::send_line(Line& line) {
  while (!line.waiting.empty()) {
    StoreCalls calls;
    while (!line.waiting.empty() && calls.size() < kBatchCallsMax)
      calls.insert(calls.end(), line.waiting.extract(line.waiting.begin()));
    const BatchPtr batch = make_batch(std::move(calls), &line);
    switch (first_request(batch->calls).operation()) {
      case v1::STORE_ADD:
        send_adds(batch);
        break;
      case v1::STORE_BARRIER:
        send_barriers(batch);
        break;
      case v1::STORE_SET:
        send_sets(batch);
        break;
      default:
        send_reads(batch);
    }
  }
}

// ---- batches ----

StoreMerger::BatchPtr StoreMerger::make_batch(StoreCalls calls, Line* line) {
  auto batch = std::make_shared<Batch>(Batch{std::move(calls), line, {}});
  if (line != nullptr) ++line->in_flight;
  for (const auto& [id, call] : batch->calls)
    call->withdraw = [this, batch, id = id] {
      batch->calls.erase(id);
      if (batch->calls.empty()) close(*batch);
    };
  return batch;
}

StoreCallPtr StoreMerger::add_part(Batch& batch, v1::StoreRequest request, StoreDone done) {
  auto part = std::make_shared<StoreCall>();
  part->request = std::move(request);
  part->finish = [part = part.get(), done = std::move(done)](Result<v1::StoreResponse> answer) {
    part->withdraw = nullptr;
    done(std::move(answer));
  };
  batch.parts.push_back(part);
  return part;
}

void StoreMerger::release_line(Batch& batch) {
  Line* line = std::exchange(batch.line, nullptr);
  if (line != nullptr && --line->in_flight == 0) make_due(*line);
}

StoreCalls StoreMerger::close(Batch& batch) {
  for (const StoreCallPtr& part : std::exchange(batch.parts, {}))
    if (const auto withdraw = std::exchange(part->withdraw, nullptr)) withdraw();
  release_line(batch);
  return std::exchange(batch.calls, {});
}

StoreDone StoreMerger::finish_all(const BatchPtr& batch) {
  return [this, batch](const Result<v1::StoreResponse>& answer) {
    for (const auto& [id, call] : close(*batch)) call->finish(answer);
  };
}

// ---- writes ----

void StoreMerger::send_adds(const BatchPtr& batch) {
  v1::StoreRequest request = first_request(batch->calls);
  // A call that is withdrawn from now on still counts.
  std::vector<std::pair<CallId, int64_t>> subtotals;
  subtotals.reserve(batch->calls.size());
  int64_t total = 0;
  for (const auto& [id, call] : batch->calls) subtotals.emplace_back(id, total += call->request.amount());
  request.set_amount(total);
  auto done = [this, batch, total,
               subtotals = std::move(subtotals)](const Result<v1::StoreResponse>& answer) {
    // No error depends on the amount, so each call would have got it alone too.
    if (!answer.is_ok()) return finish_all(batch)(answer);
    auto subtotal = subtotals.begin();
    for (const auto& [id, call] : close(*batch)) {
      while (subtotal->first != id) ++subtotal;
      v1::StoreResponse own;  // The sums wrap, as those of the store do.
      own.set_number(static_cast<int64_t>(static_cast<uint64_t>(answer->number()) -
                                          static_cast<uint64_t>(total - subtotal->second)));
      call->finish(std::move(own));
    }
  };
  pass_on_(add_part(*batch, std::move(request), std::move(done)));
}

void StoreMerger::send_barriers(const BatchPtr& batch) {
  const v1::StoreRequest barrier = first_request(batch->calls);
  if (batch->calls.size() == 1) {
    release_line(*batch);  // Nothing tells when the cluster has counted this arrival.
    return send_(add_part(*batch, barrier, finish_all(batch)));
  }
  // Both parts leave in one turn, the count first. So a barrier is complete either at the count, or when the
  // BARRIER already waits for it. The answers may come in any order.
  const auto completion = std::make_shared<std::optional<v1::StoreResponse>>();
  auto on_counted = [this, batch, completion, parties = barrier.amount(),
                     last = batch->calls.rbegin()->first](Result<v1::StoreResponse> answer) {
    release_line(*batch);
    if (!answer.is_ok()) return finish_all(batch)(answer);
    if (completion->has_value()) return finish_all(batch)(**completion);
    if (answer->number() < parties) return;
    answer->set_found(true);
    answer->clear_values();
    while (!batch->calls.empty() && batch->calls.begin()->first != last)
      batch->calls.extract(batch->calls.begin()).mapped()->finish(answer);
    if (batch->calls.empty()) close(*batch);
  };
  auto on_complete = [this, batch, completion](const Result<v1::StoreResponse>& answer) {
    const bool is_counted = batch->line == nullptr;
    if (!answer.is_ok() || is_counted) return finish_all(batch)(answer);
    *completion = *answer;
  };
  v1::StoreRequest count = barrier;
  count.set_operation(v1::STORE_ADD);
  count.set_amount(std::ssize(batch->calls) - 1);
  send_(add_part(*batch, std::move(count), std::move(on_counted)));
  send_(add_part(*batch, barrier, std::move(on_complete)));
}

void StoreMerger::send_sets(const BatchPtr& batch) {
  v1::StoreRequest request;
  for (const auto& [id, call] : batch->calls) request.MergeFrom(call->request);
  auto done = [this, batch, is_merged = batch->calls.size() > 1](const Result<v1::StoreResponse>& answer) {
    // These refusals write nothing, and may be due to some of the calls only.
    const Code code = answer.status().code();
    if (!is_merged || (code != Code::kResourceExhausted && code != Code::kInvalidArgument))
      return finish_all(batch)(answer);
    for (const auto& [id, call] : close(*batch)) pass_on_(call);
  };
  pass_on_(add_part(*batch, std::move(request), std::move(done)));
}

// ---- reads ----

void StoreMerger::send_reads(const BatchPtr& batch) {
  v1::StoreRequest lookup;
  std::unordered_set<std::string_view> keys;
  bool has_get = false;
  for (const auto& [id, call] : batch->calls) {
    if (keys.insert(call->request.keys(0)).second) lookup.add_keys(call->request.keys(0));
    has_get |= call->request.operation() == v1::STORE_GET;
  }
  // A GET of many keys could bring more than an answer may hold, and can't tell empty from missing.
  lookup.set_operation(has_get && keys.size() == 1 ? v1::STORE_GET : v1::STORE_WAIT);
  // A large value may take long, and a wait behind it could miss a key that is deleted again.
  if (lookup.operation() == v1::STORE_GET) release_line(*batch);
  lookup.set_no_wait(true);
  lookup.set_with_value(lookup.operation() == v1::STORE_WAIT);
  send_(add_part(*batch, lookup, [this, batch, lookup](const Result<v1::StoreResponse>& answer) {
    const StoreCalls calls = close(*batch);
    if (answer.is_ok()) return on_looked_up(calls, lookup, *answer);
    for (const auto& [id, call] : calls) pass_on_(call);  // Each gets its own error, or none.
  }));
}

void StoreMerger::on_looked_up(const StoreCalls& calls, const v1::StoreRequest& lookup,
                               const v1::StoreResponse& answer) {
  const auto values = values_by_key(lookup, answer);
  std::unordered_map<std::string_view, StoreCalls> open_gets;  // by key
  for (const auto& [id, call] : calls) {
    const v1::StoreRequest& request = call->request;
    const bool is_get = request.operation() == v1::STORE_GET;
    const auto value = values.find(request.keys(0));
    if (is_get && lookup.operation() == v1::STORE_GET) {
      call->finish(answer);
    } else if (value != values.end() || (!is_get && answer.found())) {
      v1::StoreResponse own;
      own.set_found(true);
      if (value != values.end() &&
          (is_get || (request.with_value() && value->second->size() <= kMergedCallBytesMax)))
        own.add_values(*value->second);
      call->finish(std::move(own));
    } else if (is_get) {
      open_gets[request.keys(0)].emplace(id, call);
    } else {
      pass_on_(call);
    }
  }
  for (auto& [key, gets] : open_gets) {
    const BatchPtr batch = make_batch(std::move(gets), nullptr);
    send_(add_part(*batch, first_request(batch->calls), finish_all(batch)));
  }
}

}  // namespace rallypoint::client
