#include "rendezvous/store/store_request.h"

namespace rallypoint::rendezvous {
namespace {

using Limits = StoreRequestLimits;

constexpr int kAny = -1;
constexpr int kSome = -2;    ///< at least one
constexpr int kAsKeys = -3;  ///< as many values as keys

struct Shape {
  int keys, values;
};

/// nullptr = no such operation.
const Shape* shape_of(v1::StoreOperation operation) {
  static constexpr Shape kShapes[] = {
      {0, 0},                                                           // unspecified
      {kSome, kAsKeys}, {kAny, 0}, {kAny, 0}, {1, 0}, {1, 2}, {kAny, 0},  // set get wait add compare_set check
      {1, 0}, {1, 1}, {0, 0},                                             // delete append count
      {1, kSome}, {1, 0}, {1, 0},                                         // queues: push pop length
      {0, 0}, {0, 0}, {1, 0}, {0, 0},                                     // list clear barrier attempt
      {1, 0}, {kSome, 0}, {1, 1}, {1, 1}, {1, 1},                         // cache fetch attach renew detach
  };
  const auto index = static_cast<size_t>(operation);
  return operation > v1::STORE_OPERATION_UNSPECIFIED && index < std::size(kShapes) ? &kShapes[index]
                                                                                   : nullptr;
}

bool fits(int wanted, int count, int keys) {
  if (wanted == kAny) return true;
  if (wanted == kSome) return count >= 1;
  return count == (wanted == kAsKeys ? keys : wanted);
}
std::string wanted_count_text(int wanted) {
  if (wanted == kSome) return "at least one";
  if (wanted == kAsKeys) return "as many as keys";
  return std::to_string(wanted);
}

}  // namespace

std::string printable(std::string_view key) {
  constexpr size_t kShown = 64;
  constexpr char kDigits[] = "0123456789abcdef";
  std::string text;
  for (const char c : key.substr(0, kShown)) {
    const auto byte = static_cast<uint8_t>(c);
    if (byte >= 0x20 && byte < 0x7f && c != '\\')
      text.push_back(c);
    else
      text += {'\\', 'x', kDigits[byte >> 4], kDigits[byte & 15]};
  }
  if (key.size() > kShown) text += "...(" + std::to_string(key.size()) + " bytes)";
  return text;
}

Status unknown_operation(v1::StoreOperation operation) {
  return Status::invalid_argument("operation: " + std::to_string(operation) +
                                  " is none that this server knows (store.proto, StoreOperation)");
}

Status validate(const v1::StoreRequest& request) {
  if (request.run().empty() || request.run().size() > Limits::kRunBytesMax)
    return Status::invalid_argument("run: has " + std::to_string(request.run().size()) + " bytes; 1 to " +
                                    std::to_string(Limits::kRunBytesMax) + " are allowed");
  const Shape* shape = shape_of(request.operation());
  if (shape == nullptr) return unknown_operation(request.operation());
  const std::string name = v1::StoreOperation_Name(request.operation());
  if (!fits(shape->keys, request.keys_size(), 0))
    return Status::invalid_argument("keys: " + std::to_string(request.keys_size()) + " given; " + name +
                                    " takes " + wanted_count_text(shape->keys));
  if (!fits(shape->values, request.values_size(), request.keys_size()))
    return Status::invalid_argument("values: " + std::to_string(request.values_size()) + " given; " + name +
                                    " takes " + wanted_count_text(shape->values));
  for (const int count : {request.keys_size(), request.values_size()})
    if (count > Limits::kKeysMax)
      return Status::invalid_argument(name + ": " + std::to_string(count) + " keys or values; at most " +
                                      std::to_string(Limits::kKeysMax) + " in a request");
  for (const std::string& key : request.keys())
    if (key.size() > Limits::kKeyBytesMax)
      return Status::invalid_argument("keys: '" + printable(key) + "' is longer than the " +
                                      std::to_string(Limits::kKeyBytesMax) + " bytes that are allowed");
  for (const std::string& value : request.values())
    if (value.size() > Limits::kValueBytesMax)
      return Status::invalid_argument("values: one has " + std::to_string(value.size()) + " bytes; at most " +
                                      std::to_string(Limits::kValueBytesMax) + " are allowed");
  if (request.operation() == v1::STORE_BARRIER && request.amount() < 1)
    return Status::invalid_argument("amount: " + std::to_string(request.amount()) +
                                    "; a barrier needs at least 1 party");
  if (is_port_operation(request.operation()) &&
      (request.attempt() != 0 || request.keys(0).empty() ||
       request.keys(0).size() + request.values(0).size() > Limits::kPortNameBytesMax))
    return Status::invalid_argument(name + " takes attempt 0 and names of 1 to " + std::to_string(Limits::kPortNameBytesMax) + " bytes");
  return Status::ok();
}

bool must_log(const v1::StoreRequest& request) {
  switch (request.operation()) {
    case v1::STORE_SET:
    case v1::STORE_COMPARE_SET:
    case v1::STORE_DELETE:
    case v1::STORE_APPEND:
    case v1::STORE_QUEUE_PUSH:
    case v1::STORE_CLEAR:
    case v1::STORE_BARRIER:
      return true;
    case v1::STORE_ADD:
      return request.amount() != 0;
    default:
      return false;
  }
}

bool may_be_held(const v1::StoreRequest& request) {
  return request.operation() == v1::STORE_QUEUE_POP || request.operation() == v1::STORE_BARRIER;
}

bool only_reads(const v1::StoreRequest& request) {
  switch (request.operation()) {
    case v1::STORE_GET:
    case v1::STORE_WAIT:
    case v1::STORE_CHECK:
    case v1::STORE_COUNT:
    case v1::STORE_QUEUE_LENGTH:
    case v1::STORE_LIST:
    case v1::STORE_ATTEMPT:
    case v1::STORE_FETCH:
      return true;
    default:
      return false;
  }
}

}  // namespace rallypoint::rendezvous
