#include "rendezvous/tcpstore/decoder.h"

#include <array>
#include <cstring>
#include <optional>
#include <utility>

#include "raft/base/byte_order.h"

namespace rallypoint::tcpstore {
namespace {

constexpr std::string_view kMagic("\0\xCE\xF7\x85\x3C", 5);
/// Of a list's items memory is taken as they come, and not as its count says.
constexpr uint64_t kReserved = 128;
/// The first byte of a ClientHello, and the fatal alert protocol_version (RFC 8446, 5.1 and 6).
constexpr char kTlsHandshake = 0x16;
constexpr std::string_view kTlsAlert("\x15\x03\x03\x00\x02\x02\x46", 7);

/// K key, V value, N number, L list of keys, P list of pairs, U four bytes, ? a value if anything follows.
const char* fields_of(Op op) {
  switch (op) {
    case Op::kSet:
    case Op::kAppend:
    case Op::kQueuePush: return "KV";
    case Op::kCompareSet: return "KVV";
    case Op::kGet:
    case Op::kDelete:
    case Op::kQueuePop:
    case Op::kQueueLength: return "K";
    case Op::kAdd:
    case Op::kBarrier: return "KN";
    case Op::kCheck:
    case Op::kWait:
    case Op::kMultiGet: return "L";
    case Op::kMultiSet: return "P";
    case Op::kPing: return "U";
    case Op::kNumKeys:
    case Op::kCancelWait:
    case Op::kListKeys: return "";
  }
  return "";
}

/// By the byte that begins a message. 0 of the strict dialect comes once and first, so it is none here.
std::optional<Op> op_of(Dialect dialect, uint8_t byte) {
  using enum Op;
  static constexpr std::array<Op, 7> kOld{kSet, kCompareSet, kGet, kAdd, kCheck, kWait, kNumKeys};
  static constexpr std::array<Op, 18> kNew{kSet,      kCompareSet, kGet,        kAdd,  kCheck,     kWait,     kNumKeys,     kDelete,   kAppend,
                                           kMultiGet, kMultiSet,   kCancelWait, kPing, kQueuePush, kQueuePop, kQueueLength, kListKeys, kBarrier};
  if (dialect == Dialect::kStrict) return byte >= 1 && byte <= kNew.size() ? std::optional(kNew[byte - 1]) : std::nullopt;
  if (byte < kOld.size()) return kOld[byte];
  // 7 was WATCH_KEY up to 2.0, but nothing in Python could send it.
  if (byte == 7) return kDelete;
  if (byte == 8) return dialect == Dialect::kClassic ? kDelete : kAppend;
  if (dialect == Dialect::kClassic) return std::nullopt;
  if (byte == 9) return kMultiGet;
  if (byte == 10) return kMultiSet;
  if (byte == 11) return kCancelWait;
  return std::nullopt;
}

}  // namespace

const char* op_name(Op op) {
  static constexpr std::array<const char*, 18> kNames{"SET",         "COMPARE_SET", "GET",       "ADD",         "CHECK", "WAIT",
                                                      "GETNUMKEYS",  "DELETE_KEY",  "APPEND",    "MULTI_GET",   "MULTI_SET",
                                                      "CANCEL_WAIT", "PING",        "QUEUE_PUSH", "QUEUE_POP",  "QUEUE_LEN",
                                                      "LIST_KEYS",   "BARRIER"};
  return kNames[static_cast<size_t>(op)];
}

void Decoder::put(std::string_view bytes) {
  if (used_ == input_.size()) input_.clear(), used_ = 0;
  // What has been used is moved away once it is the larger part, so that moving costs no more than reading.
  if (used_ > 4096 && used_ > input_.size() / 2) input_.erase(0, used_), used_ = 0;
  input_ += bytes;
}

Decoder::Got Decoder::broken(std::string why) {
  error_ = std::move(why);
  return Got::kBroken;
}

bool Decoder::number(uint64_t& out, size_t bytes) {
  const std::string_view in = rest();
  if (in.size() < bytes) return false;
  std::array<char, sizeof(uint64_t)> padded{};
  in.copy(padded.data(), bytes);
  out = little_endian_at<uint64_t>({padded.data(), padded.size()});
  used_ += bytes;
  return true;
}

Decoder::Got Decoder::text(std::vector<std::string>& out, uint64_t bytes_max, const char* what) {
  if (!length_known_) {
    if (!number(length_, 8)) return Got::kMore;
    if (length_ > bytes_max)
      return broken(std::string(op_name(message_.op)) + ": a " + what + " of " + std::to_string(length_) + " bytes; at most " + std::to_string(bytes_max) + " are allowed, as by PyTorch's own server; use smaller ones");
    bytes_ += 8 + length_;
    if (bytes_ > limits_.message_bytes_max)
      return broken(std::string(op_name(message_.op)) + ": more than " + std::to_string(limits_.message_bytes_max) + " bytes in one message; send fewer keys at once");
    length_known_ = true;
  }
  if (buffered() < length_) return Got::kMore;
  out.emplace_back(rest().substr(0, length_));
  used_ += length_;
  // An idle connection does not keep the buffer of a large value.
  if (length_ > std::max<size_t>(64 << 10, buffered())) input_.erase(0, std::exchange(used_, 0)).shrink_to_fit();
  length_known_ = false;
  return Got::kMessage;
}

/// The first byte of a message; of a connection, what tells its dialect.
Decoder::Got Decoder::begin() {
  if (buffered() != 0 && !std::exchange(started_, true) && rest().front() == kTlsHandshake) {
    error_reply_ = kTlsAlert;
    return broken("the client uses TLS and this port does not; unset the client's TORCH_TCPSTORE_TLS_* variables");
  }
  if (!validated_ && !guessed_ && (dialect_ == Dialect::kAuto || dialect_ == Dialect::kStrict)) {
    const std::string_view in = rest();
    if (in.empty()) return Got::kMore;
    const size_t common = std::min(in.size(), kMagic.size());
    if (in.substr(0, common) == kMagic.substr(0, common)) {
      if (common < kMagic.size()) return Got::kMore;
      used_ += kMagic.size();
      dialect_ = Dialect::kStrict;
      validated_ = true;
    } else if (dialect_ == Dialect::kStrict) {
      return broken("it does not begin as torch 2.2 and later do (VALIDATE)");
    } else {
      guessed_ = true;
    }
  }
  if (buffered() == 0) return Got::kMore;
  const auto byte = static_cast<uint8_t>(rest().front());
  const auto op = op_of(dialect_, byte);
  if (!op) return broken("byte " + std::to_string(byte) + " begins no message of this dialect");
  ++used_;
  message_ = {};
  message_.op = *op;
  fields_ = dialect_ == Dialect::kAuto && byte == 8 ? "K?" : fields_of(*op);
  bytes_ = 1;
  counted_ = value_next_ = settled_ = false;
  return Got::kMessage;
}

/// The next field of the message; kMessage = it is complete.
Decoder::Got Decoder::field() {
  switch (*fields_) {
    case 'K': return text(message_.keys, limits_.key_bytes_max, "key");
    case 'V': return text(message_.values, limits_.value_bytes_max, "value");
    case 'N':
    case 'U': {
      uint64_t value = 0;
      if (!number(value, *fields_ == 'N' ? 8 : 4)) return Got::kMore;
      message_.number = static_cast<int64_t>(value);
      return Got::kMessage;
    }
    case '?':
      // DELETE of old clients, which wait for an answer now, or APPEND of 2.1, whose value comes along.
      if (buffered() == 0 && !length_known_ && !settled_) return Got::kUndecided;
      if (buffered() == 0 && !length_known_) {
        message_.op = Op::kDelete;
        return Got::kMessage;
      }
      message_.op = Op::kAppend;
      settled_ = false;
      return text(message_.values, limits_.value_bytes_max, "value");
    default: break;
  }
  const bool pairs = *fields_ == 'P';
  if (!counted_) {
    if (!number(left_, 8)) return Got::kMore;
    if (left_ > limits_.keys_max)
      return broken(std::string(op_name(message_.op)) + ": " + std::to_string(left_) + " keys; at most " + std::to_string(limits_.keys_max) + " are allowed");
    counted_ = true;
    message_.keys.reserve(std::min(left_, kReserved));
  }
  while (left_ > 0) {
    if (!value_next_) {
      if (const Got got = text(message_.keys, limits_.key_bytes_max, "key"); got != Got::kMessage) return got;
      value_next_ = pairs;
    }
    if (value_next_) {
      if (const Got got = text(message_.values, limits_.value_bytes_max, "value"); got != Got::kMessage) return got;
      value_next_ = false;
    }
    --left_;
  }
  return Got::kMessage;
}

bool Decoder::peek_list_read(ReadView& out) const {
  std::string_view in = rest();
  if (!validated_ || fields_ != nullptr || !error_.empty() || in.empty() || in.size() > limits_.message_bytes_max) return false;
  const auto op = op_of(dialect_, static_cast<uint8_t>(in.front()));
  if (op != Op::kWait && op != Op::kMultiGet) return false;
  in.remove_prefix(1);
  const auto cut = [&in](uint64_t& value) {
    if (in.size() < sizeof value) return false;
    value = little_endian_at<uint64_t>(in);
    in.remove_prefix(sizeof value);
    return true;
  };
  uint64_t count = 0;
  if (!cut(count) || count < 2 || count > limits_.keys_max) return false;
  out.op = *op;
  out.keys.clear();
  for (uint64_t length = 0; count > 0; --count) {
    if (!cut(length) || length > limits_.key_bytes_max || length > in.size()) return false;
    out.keys.push_back(in.substr(0, length));
    in.remove_prefix(length);
  }
  return in.empty();
}

Decoder::Got Decoder::next(Message& out) {
  if (!error_.empty()) return Got::kBroken;
  if (fields_ == nullptr)
    if (const Got got = begin(); got != Got::kMessage) return got;
  for (; *fields_ != '\0'; ++fields_)
    if (const Got got = field(); got != Got::kMessage) return got;
  fields_ = nullptr;
  out = std::move(message_);
  return Got::kMessage;
}

}  // namespace rallypoint::tcpstore
