// Session: the rules of one TCPStore connection. A member's port and an agent's proxy derive from it, and add
// the socket, the clock and the store. It belongs to the thread of their loop.
//
// A message is served when the store has answered the one before: a SET has no reply, but what follows must
// see it. Complete messages are served even after the end of the input. A wait has no timeout here. The next
// message ends it, because old clients give up silently. The protocol has no errors, so each failure ends the
// connection. A reset would abort old clients' processes, so the end takes two steps:
//
//   serving --end()--> ending --all is sent--> lingering --the input ends, or a timeout--> closed
#pragma once

#include <algorithm>
#include <optional>
#include <utility>

#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::tcpstore {

class Session {
 protected:
  /// With this much unserved input, reading pauses. With this much unsent output, serving pauses.
  static constexpr size_t kAheadBytesMax = 1 << 20;
  /// So many merged writes behind the open one have their place in the port's WriteOrder. Further ones stay
  /// in the decoder, because another worker's call may have to wait a commit for each.
  static constexpr size_t kLaterWritesMax = 16;
  /// For the rest of a message. Torch's own test pauses for a second in the middle of one.
  static constexpr Duration kRestTimeout = Duration::seconds(60);
  /// A client of 2.1 sends an APPEND's value along with its key, but perhaps in another packet.
  static constexpr Duration kValueTimeout = Duration::millis(50);
  enum class Expected : uint8_t { kNothing, kRest, kValue };

  Session(Dialect dialect, const DecoderLimits& limits) : decoder_(dialect, limits) {}
  virtual ~Session() = default;

  [[nodiscard]] virtual Instant now() const = 0;
  /// Decodes the next message, or returns nothing to pause serving.
  virtual std::optional<Decoder::Got> next(Message& message) = 0;
  /// Arranges on_input_timeout() for `expected_`, in place of the timeout before.
  virtual void set_input_timer() = 0;
  /// Appends the reply, or passes begin_call() to the store and its answer to finish_call().
  virtual void ask_store(Message&& message) = 0;
  virtual void cancel_in_store() = 0;
  /// Returns how much the socket took. With 0, it closes or sets `write_waiting_` until there is room.
  virtual size_t send(std::string_view bytes) = 0;
  virtual void on_end(const std::string& why) = 0;
  /// Ends the output, and closes if the input has ended.
  virtual void linger() = 0;

  static bool has_no_reply(Op op) {
    return op == Op::kSet || op == Op::kMultiSet || op == Op::kAppend || op == Op::kQueuePush;
  }
  /// True while the next message must wait for an answer of the store.
  [[nodiscard]] bool busy() const { return calling_ && !waiting_; }
  [[nodiscard]] bool is_wait() const { return op_ == Op::kWait || op_ == Op::kBarrier; }
  [[nodiscard]] std::string_view unsent() const { return std::string_view(output_).substr(written_); }
  [[nodiscard]] bool is_output_full() const { return unsent().size() >= kAheadBytesMax; }

  /// Serves what has been received, up to something that must be waited for.
  void serve() {
    using enum Decoder::Got;
    while (!busy() && !ending_) {
      if (is_output_full()) flush();
      Message message;
      const auto got = is_output_full() ? std::nullopt : next(message);
      if (!got) return;
      if (got == kMessage) {
        take(std::move(message));
      } else if (got == kBroken) {
        output_ += decoder_.error_reply();
        end(decoder_.error());
      } else if (got == kUndecided) {
        if (!input_ended_) return expect(Expected::kValue);
        decoder_.settle();
      } else {
        if (!input_ended_) return expect(decoder_.in_message() ? Expected::kRest : Expected::kNothing);
        end("");
      }
    }
  }

  void on_input_timeout() {
    if (expected_ == Expected::kValue) return decoder_.settle();
    end("the rest of a message has not come within 60 s");
  }

  v1::StoreRequest begin_call(Message&& message) {
    calling_ = true;
    waiting_ = is_wait();
    v1::StoreRequest request = to_request(std::move(message));
    waited_.asked(request);
    return request;
  }

  void finish_call(const v1::StoreResponse& response) {
    calling_ = waiting_ = false;
    waited_.answered(op_, response, now());
    append_answer(output_, op_, response);
  }

  void cancel_call() {
    cancel_in_store();
    calling_ = waiting_ = false;
  }

  void flush() {
    if (write_waiting_) return;
    for (size_t bytes = 1; bytes != 0 && !unsent().empty(); written_ += bytes) bytes = send(unsent());
    if (unsent().empty()) {
      output_.clear();
      written_ = 0;
      if (ending_ && !std::exchange(lingering_, true)) linger();
    } else if (written_ >= std::max(unsent().size(), kAheadBytesMax)) {
      output_ = output_.substr(std::exchange(written_, 0));  // A slow reader may never take all of it.
    }
  }

  /// Stops serving. `why` is empty unless something failed.
  void end(const std::string& why) {
    if (std::exchange(ending_, true)) return;
    cancel_call();
    expect(Expected::kNothing);
    on_end(why);
  }

  Decoder decoder_;
  Expected expected_ = Expected::kNothing;
  Op op_ = Op::kPing;  ///< of the message that was served last
  WaitedValue waited_;
  std::string output_;
  size_t written_ = 0;    ///< of `output_`
  bool calling_ = false;  ///< The store has a call.
  bool waiting_ = false;  ///< The next message ends that call.
  bool write_waiting_ = false, input_ended_ = false, ending_ = false, lingering_ = false;

 private:
  void expect(Expected input) {
    if (std::exchange(expected_, input) != input || input == Expected::kValue) set_input_timer();
  }

  void take(Message&& message) {
    expect(Expected::kNothing);
    cancel_call();  // Only a wait can be under way.
    op_ = message.op;
    if (op_ == Op::kCancelWait) return output_.push_back('\1');
    if (op_ == Op::kPing) return append_number(output_, static_cast<uint64_t>(message.number), 4);
    if (op_ == Op::kMultiSet && message.keys.empty()) return;
    if (!waited_.answers(message, now(), output_)) ask_store(std::move(message));
  }
};

}  // namespace rallypoint::tcpstore
