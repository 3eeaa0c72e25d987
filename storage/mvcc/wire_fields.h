// Looks into an encoded protobuf message without copying its values. Pure.
#pragma once

#include <cstdint>
#include <string_view>

#include "storage/mvcc/wire.h"

namespace rallypoint::mvcc::wire {

struct Field {
  uint64_t id = 0;
  uint64_t number = 0;  ///< of a varint
  std::string_view bytes;
};

/// True if `matches` accepts one of the message's own fields. It ends at a field that is malformed, or that
/// is neither a varint nor bytes. So the result is only good as a hint.
template <class Matches>
bool any_field(std::string_view message, const Matches& matches) {
  for (uint64_t tag = 0, number = 0; take_varint(message, tag) && take_varint(message, number);) {
    const bool has_bytes = (tag & 7) == 2 && number <= message.size();
    if (!has_bytes && (tag & 7) != 0) return false;
    const Field field{tag >> 3, has_bytes ? 0 : number, message.substr(0, has_bytes ? number : 0)};
    if (matches(field)) return true;
    message.remove_prefix(field.bytes.size());
  }
  return false;
}

/// The first field with this id, or an empty one.
inline Field field_of(std::string_view message, uint64_t id) {
  Field found;
  return any_field(message, [&](const Field& field) { return (found = field).id == id; }) ? found : Field{};
}

}  // namespace rallypoint::mvcc::wire
