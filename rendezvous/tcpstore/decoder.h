// The TCPStore protocol of PyTorch, as bytes: what clients of every version send.
//
// There is no framing and no error answer. A message begins with one byte that says what it is, and its fields follow: numbers
// of 8 bytes, little-endian; a key or a value is its length and that many bytes; a list is a count and so many keys. So what
// is not known cannot be skipped, and everything wrong ends the connection.
//
//   dialect      operation byte          first bytes
//   classic      up to torch 2.0         none of its own
//   2.1          torch 2.1               none of its own; 7 and 8 mean something else
//   strict       torch 2.2 and later     00 CE F7 85 3C
//
// Example, strict, ADD "/n" 5:   04  02 00 00 00 00 00 00 00  2f 6e  05 00 00 00 00 00 00 00
//
// Pure. Takes bytes in any pieces; a piece costs no more than its own length.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::tcpstore {

enum class Op : uint8_t {
  kSet, kCompareSet, kGet, kAdd, kCheck, kWait, kNumKeys, kDelete, kAppend, kMultiGet, kMultiSet, kCancelWait, kPing,
  kQueuePush, kQueuePop, kQueueLength, kListKeys, kBarrier,
};
const char* op_name(Op op);

enum class Dialect : uint8_t { kAuto, kClassic, kTwoOne, kStrict };

struct Message {
  Op op = Op::kPing;
  std::vector<std::string> keys;
  std::vector<std::string> values;
  int64_t number = 0;  ///< of add and barrier; of ping: the four bytes
};

/// A read whose keys have not been copied.
struct ReadView {
  Op op = Op::kWait;
  std::vector<std::string_view> keys;
};

/// Bounds of a message, as torch's own server has them; the last is ours.
struct DecoderLimits {
  uint64_t key_bytes_max = 8 << 10;
  uint64_t value_bytes_max = 8 << 20;
  uint64_t keys_max = 131'072;
  uint64_t message_bytes_max = 32 << 20;
};

class Decoder {
 public:
  explicit Decoder(Dialect dialect, const DecoderLimits& limits = {}) : dialect_(dialect), limits_(limits) {}

  void put(std::string_view bytes);
  enum class Got : uint8_t {
    kMore,       ///< nothing complete: put() what comes next
    kMessage,
    kUndecided,  ///< complete, unless more follows soon: settle() if nothing does
    kBroken,     ///< error() says why; nothing can be read any more
  };
  Got next(Message& out);
  /// True if all that is buffered is one WAIT or MULTI_GET of several keys, in the strict dialect. The message stays for
  /// next(), unless skip_peeked() follows. The keys are valid until put().
  bool peek_list_read(ReadView& out) const;
  void skip_peeked() { used_ = input_.size(); }
  /// Nothing has followed: the message is complete as it is.
  void settle() { settled_ = true; }

  [[nodiscard]] bool in_message() const { return fields_ != nullptr || buffered() != 0; }
  /// Bytes that have been put and not been used.
  [[nodiscard]] size_t buffered() const { return input_.size() - used_; }
  /// The same with the fields of the message that is being read.
  [[nodiscard]] size_t held_bytes() const { return buffered() + (fields_ == nullptr ? 0 : bytes_ - (length_known_ ? length_ : 0)); }
  /// As it is known by now; kAuto = not yet.
  [[nodiscard]] Dialect dialect() const { return dialect_; }
  [[nodiscard]] const std::string& error() const { return error_; }
  /// What to send before a broken connection is closed: an alert for a TLS client, so that it fails at once; else nothing.
  [[nodiscard]] std::string_view error_reply() const { return error_reply_; }

 private:
  Got broken(std::string why);
  bool number(uint64_t& out, size_t bytes);
  /// A length, then that many bytes. kMessage = read.
  Got text(std::vector<std::string>& out, uint64_t bytes_max, const char* what);
  Got begin();
  Got field();
  [[nodiscard]] std::string_view rest() const { return std::string_view(input_).substr(used_); }

  Dialect dialect_;
  bool validated_ = false;      ///< the first bytes of a strict one have come
  bool guessed_ = false;        ///< classic by its first byte, so 2.1 as well
  DecoderLimits limits_;
  std::string input_;
  size_t used_ = 0;
  std::string error_;
  std::string_view error_reply_;
  bool started_ = false;  ///< the first byte of the connection has been looked at

  // The message that is being read.
  Message message_;
  const char* fields_ = nullptr;  ///< what is still to come; nullptr = no message has begun
  uint64_t left_ = 0;             ///< of a list
  bool counted_ = false;          ///< ... whose count is known
  bool value_next_ = false;       ///< ... of pairs
  uint64_t length_ = 0;           ///< of a text whose bytes are not all there
  bool length_known_ = false;
  uint64_t bytes_ = 0;            ///< of the message so far
  bool settled_ = false;
};

}  // namespace rallypoint::tcpstore
