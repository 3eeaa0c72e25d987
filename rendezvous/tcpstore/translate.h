// TCPStore messages as requests to the worker store, and its answers as bytes. Where torch's two servers differ, the answers are
// those of the newer one, but a key that exists always wakes who waits for it.
//
// Pure.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/units.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/tcpstore/decoder.h"

namespace rallypoint::tcpstore {

/// Of everything but ping and cancel_wait, which are not the store's. Run and attempt are the caller's to set.
v1::StoreRequest to_request(Message&& message);
/// For a table that ends with its attempt. torch's workers put /worker/attempt_N/ before their keys, where N counts the restarts
/// that their own agent has made; agents that came at different times would look for each other's keys in vain. Here N is 0 for all.
void forget_restarts(v1::StoreRequest& request);
void forget_restarts(std::string& key);
/// Nothing for what is not answered: set, multi_set, append, queue_push.
void append_answer(std::string& out, Op op, const v1::StoreResponse& response);
/// Torch's get() is a WAIT and then at once a GET of the same key. The value comes along with the wait's answer, and the GET
/// behind it is answered with that: it is as of a moment within the client's get(). Whatever comes in between, or too much
/// time, ends that, so that who sends a GET alone is told what is there then.
class WaitedValue {
 public:
  static constexpr Duration kFresh = Duration::millis(5);

  /// The request of a message that has just been translated; asks for the value if it is such a wait.
  void asked(v1::StoreRequest& request);
  /// Its answer.
  void answered(Op op, const v1::StoreResponse& response, Instant now);
  /// The next message: true if it is answered by this, at `out`.
  bool answers(const Message& message, Instant now, std::string& out);

 private:
  std::string key_, value_;
  Instant at_;
  bool asked_ = false, has_ = false;
};

/// The store's error for a log, with what to do about it. The error itself is replicated, so its text can't change.
std::string explain_refusal(const Status& status);

/// A number as it goes over the wire.
void append_number(std::string& out, uint64_t number, size_t bytes = 8);
/// A key or a value as it goes over the wire.
void append_text(std::string& out, std::string_view text);

}  // namespace rallypoint::tcpstore
