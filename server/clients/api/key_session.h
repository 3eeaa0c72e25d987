// What a client says of the session that its idempotency key belongs to (client/channel.h sends it), from the
// metadata of a call.
#pragma once

#include <algorithm>
#include <charconv>
#include <string_view>

#include "server/clients/rpc/rpc.h"
#include "server/common/protocol/api.h"

namespace rallypoint::server {

/// Numbers that can't be read count as 0: then the key is like any other.
inline KeySession key_session(const Rpc& rpc) {
  const auto number = [&](std::string_view name) {
    const std::string_view text = rpc.metadata(name);
    uint64_t value = 0;
    const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value);
    return error == std::errc() && end == text.data() + text.size() ? value : 0;
  };
  constexpr uint64_t kLongestMs = uint64_t{1} << 40;  // 35 years
  return {
      number("rallypoint-answered-below"),
      Duration::millis(static_cast<int64_t>(std::min(number("rallypoint-first-sent-ms-ago"), kLongestMs)))};
}

}  // namespace rallypoint::server
