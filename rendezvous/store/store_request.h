// What may be asked of the worker store: the rules of each operation, the same for the service, the TCPStore
// wire and the log.
//
// Pure.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/status.h"
#include "rendezvous/methods.h"

namespace rallypoint::rendezvous {

/// Bounds of one request, as torch's own server has them; names of runs are ours.
struct StoreRequestLimits {
  static constexpr size_t kRunBytesMax = 256;
  static constexpr size_t kKeyBytesMax = 8 << 10;
  static constexpr size_t kValueBytesMax = 8 << 20;
  static constexpr int kKeysMax = 131'072;
  /// Of the values in one answer: a key may be named often.
  static constexpr size_t kAnswerBytesMax = 64 << 20;
  /// Of an encoded request: the largest message of a TCPStore client (DecoderLimits) and what is around it.
  static constexpr size_t kRequestBytesMax = 33 << 20;
  /// Of the names of a port and of its process together.
  static constexpr size_t kPortNameBytesMax = 1024;
};

inline bool is_port_operation(v1::StoreOperation operation) {
  return operation == v1::STORE_ATTACH || operation == v1::STORE_RENEW || operation == v1::STORE_DETACH;
}
/// The answer of every release to an operation of a later one.
Status unknown_operation(v1::StoreOperation operation);

/// Whether it changes something for certain. What is not known before it is looked at (the operand 0, a queue
/// that may be empty) begins as a question.
bool must_log(const v1::StoreRequest& request);
/// True if it is a write that may wait for other clients.
bool may_be_held(const v1::StoreRequest& request);
/// True if the right to read the run is enough for it.
bool only_reads(const v1::StoreRequest& request);
/// A key as text for a message: what is not printable escaped, the rest of a long one left out.
std::string printable(std::string_view key);

}  // namespace rallypoint::rendezvous
