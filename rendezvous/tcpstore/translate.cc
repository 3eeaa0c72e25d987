#include "rendezvous/tcpstore/translate.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "raft/base/reason.h"

namespace rallypoint::tcpstore {
namespace {

v1::StoreOperation operation_of(Op op) {
  switch (op) {
    case Op::kSet:
    case Op::kMultiSet: return v1::STORE_SET;
    case Op::kCompareSet: return v1::STORE_COMPARE_SET;
    case Op::kGet:
    case Op::kMultiGet: return v1::STORE_GET;
    case Op::kAdd: return v1::STORE_ADD;
    case Op::kCheck: return v1::STORE_CHECK;
    case Op::kWait: return v1::STORE_WAIT;
    case Op::kNumKeys: return v1::STORE_COUNT;
    case Op::kDelete: return v1::STORE_DELETE;
    case Op::kAppend: return v1::STORE_APPEND;
    case Op::kQueuePush: return v1::STORE_QUEUE_PUSH;
    case Op::kQueuePop: return v1::STORE_QUEUE_POP;
    case Op::kQueueLength: return v1::STORE_QUEUE_LENGTH;
    case Op::kListKeys: return v1::STORE_LIST;
    case Op::kBarrier: return v1::STORE_BARRIER;
    case Op::kPing:
    case Op::kCancelWait: break;
  }
  RALLY_CHECK(false, "not the store's:", op_name(op));
  return v1::STORE_OPERATION_UNSPECIFIED;
}

}  // namespace

void append_number(std::string& out, uint64_t number, size_t bytes) {
  char encoded[sizeof number];
  store_little_endian(encoded, number);
  out.append(encoded, std::min(bytes, sizeof number));
}

std::string explain_refusal(const Status& status) {
  if (status.reason() != Reason::kStoreFull) return status.message();
  return status.message() +
         "; delete keys that are no longer needed, set GLOO_ENABLE_RANK_AS_SEQUENCE_NUMBER=1 for large gloo groups, or "
         "empty a run without rounds with 'rallypoint store clear RUN'";
}

void append_text(std::string& out, std::string_view text) {
  append_number(out, text.size());
  out += text;
}

void forget_restarts(std::string& key) {
  constexpr std::string_view kPrefix = "/worker/attempt_";
  const size_t slashes = std::min(key.find_first_not_of('/'), key.size());
  if (slashes == 0 || key.compare(slashes - 1, kPrefix.size(), kPrefix) != 0) return;
  const size_t begin = slashes - 1 + kPrefix.size();
  const size_t end = key.find_first_not_of("0123456789", begin);
  if (end != std::string::npos && end > begin && key[end] == '/') key.replace(begin, end - begin, "0");
}

void forget_restarts(v1::StoreRequest& request) {
  for (std::string& key : *request.mutable_keys()) forget_restarts(key);
}

v1::StoreRequest to_request(Message&& message) {
  v1::StoreRequest request;
  request.set_operation(operation_of(message.op));
  for (std::string& key : message.keys) request.add_keys(std::move(key));
  for (std::string& value : message.values) request.add_values(std::move(value));
  if (message.op == Op::kAdd || message.op == Op::kBarrier) request.set_amount(message.number);
  // All waiting is in WAIT and BARRIER; clients send WAIT before they GET.
  request.set_no_wait(message.op == Op::kGet || message.op == Op::kMultiGet || message.op == Op::kQueuePop);
  return request;
}

void WaitedValue::asked(v1::StoreRequest& request) {
  asked_ = request.operation() == v1::STORE_WAIT && request.keys_size() == 1;
  has_ = false;
  if (!asked_) return;
  request.set_with_value(true);
  key_ = request.keys(0);
}

void WaitedValue::answered(Op op, const v1::StoreResponse& response, Instant now) {
  has_ = asked_ && op == Op::kWait && response.found() && response.values_size() == 1;
  asked_ = false;
  if (has_) value_ = response.values(0);
  at_ = now;
}

bool WaitedValue::answers(const Message& message, Instant now, std::string& out) {
  const bool had = std::exchange(has_, false);
  if (!had || message.op != Op::kGet || message.keys.size() != 1 || message.keys[0] != key_ || now - at_ > kFresh) return false;
  append_text(out, value_);
  return true;
}

void append_answer(std::string& out, Op op, const v1::StoreResponse& response) {
  switch (op) {
    case Op::kSet:
    case Op::kMultiSet:
    case Op::kAppend:
    case Op::kQueuePush: return;
    case Op::kGet:
    case Op::kMultiGet:
    case Op::kCompareSet:
      for (const std::string& value : response.values()) append_text(out, value);
      return;
    case Op::kAdd:
    case Op::kNumKeys:
    case Op::kQueueLength: return append_number(out, static_cast<uint64_t>(response.number()));
    case Op::kDelete: return append_number(out, response.found() ? 1 : 0);
    case Op::kCheck:
    case Op::kWait:
    case Op::kBarrier: return out.push_back(response.found() ? '\0' : '\1');
    case Op::kQueuePop:
    case Op::kListKeys:
      append_number(out, op == Op::kQueuePop ? static_cast<uint64_t>(response.number()) : static_cast<uint64_t>(response.values_size()));
      for (const std::string& value : response.values()) append_text(out, value);
      return;
    case Op::kPing:
    case Op::kCancelWait: break;
  }
  RALLY_CHECK(false, "not the store's:", op_name(op));
}

}  // namespace rallypoint::tcpstore
