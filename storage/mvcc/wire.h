// The few bits of protobuf's wire format with which answers are put together from rows as they lie, without parsing and
// encoding them again (protobuf's encoding guide: varints, tags, length-delimited fields).
#pragma once

#include <bit>
#include <cstdint>
#include <string>
#include <string_view>

namespace rallypoint::mvcc::wire {

inline constexpr size_t kVarintBytesMax = 10;

/// Returns the end of what it has written.
inline char* write_varint(char* out, uint64_t number) {
  for (; number >= 0x80; number >>= 7) *out++ = static_cast<char>(number | 0x80);
  *out++ = static_cast<char>(number);
  return out;
}
inline void append_varint(std::string& out, uint64_t number) {
  for (; number >= 0x80; number >>= 7) out.push_back(static_cast<char>(number | 0x80));
  out.push_back(static_cast<char>(number));
}
/// Removes a varint from the front of `bytes`. False = there is none.
inline bool take_varint(std::string_view& bytes, uint64_t& number) {
  uint64_t sum = 0;
  for (size_t i = 0; i < kVarintBytesMax && i < bytes.size(); ++i) {
    const auto byte = static_cast<uint8_t>(bytes[i]);
    sum |= static_cast<uint64_t>(byte & 0x7f) << 7 * i;
    if (byte >= 0x80) continue;
    bytes.remove_prefix(i + 1);
    number = sum;
    return true;
  }
  return false;
}
inline size_t varint_size(uint64_t number) { return (static_cast<size_t>(std::bit_width(number | 1)) + 6) / 7; }
/// Of a message field with its tag and length.
inline size_t message_size(uint32_t field, size_t size) { return varint_size(field << 3) + varint_size(size) + size; }
/// A varint field; zero is the default and is left out, as proto3 has it.
inline void append_number(std::string& out, uint32_t field, int64_t number) {
  if (number == 0) return;
  append_varint(out, field << 3);
  append_varint(out, static_cast<uint64_t>(number));
}
inline void append_bool(std::string& out, uint32_t field, bool value) {
  if (value) append_number(out, field, 1);
}
/// A bytes or message field, also if it is empty.
inline void append_message(std::string& out, uint32_t field, std::string_view message) {
  append_varint(out, field << 3 | 2);
  append_varint(out, message.size());
  out.append(message);
}
/// What stands before the bytes of a message field of this size.
inline std::string message_prefix(uint32_t field, size_t size) {
  std::string prefix;
  append_varint(prefix, field << 3 | 2);
  append_varint(prefix, size);
  return prefix;
}
/// A bytes field; an empty one is left out.
inline void append_bytes(std::string& out, uint32_t field, std::string_view bytes) {
  if (!bytes.empty()) append_message(out, field, bytes);
}

}  // namespace rallypoint::mvcc::wire
