#include "server/node/requests/write_facts.h"

#include <variant>

namespace rallypoint::server {
namespace {

bool makes_data_grow(const V3Write& write, const StateMachine& /*machine*/) {
  if (write.kind != V3WriteKind::kTxn)
    return write.kind == V3WriteKind::kPut || write.kind == V3WriteKind::kLeaseGrant;
  etcdserverpb::TxnRequest txn;
  return txn.ParseFromArray(write.message.data(), static_cast<int>(write.message.size())) &&
         V3State::puts_something(txn);
}

bool makes_data_grow(const V2Write& write, const StateMachine& machine) {
  int64_t bytes = 0;
  machine.tree().visit_growth(write.request,
                              [&](std::string_view, const SpaceUse& change) { bytes += change.bytes; });
  return bytes > 0 && !machine.tree().would_fail(write.request);
}

bool makes_data_grow(const RallyCall& call, const StateMachine& machine) {
  return machine.service().adds_data(call.kind, call.message.view());
}

bool makes_data_grow(const auto& /*other*/, const StateMachine& /*machine*/) {
  return false;
}

template <class AnyRequest>
bool may_repeat_a_try(const AnyRequest& write, [[maybe_unused]] const StateMachine& machine) {
  if constexpr (requires { write.idempotency_key; }) {
    if (write.idempotency_key.empty()) return false;
    const uint64_t owner = machine.auth().policy().owner_of(write.call.caller);
    return write.session.first_sent.us != 0 || machine.v3().kept_answers().has(write.idempotency_key, owner);
  }
  return false;
}

}  // namespace

bool WriteFacts::adds_data() const {
  if (!adds_data_)
    adds_data_ = std::visit([&](const auto& any) { return makes_data_grow(any, machine_); }, request_);
  return *adds_data_;
}

bool WriteFacts::may_be_retry() const {
  if (!may_be_retry_)
    may_be_retry_ = std::visit([&](const auto& any) { return may_repeat_a_try(any, machine_); }, request_);
  return *may_be_retry_;
}

}  // namespace rallypoint::server
