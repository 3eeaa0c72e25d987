// Arithmetic on numbers that clients choose freely, such as reported steps. A result that enters the
// replicated state must not depend on the compiler. These wrap around, as those of released binaries do.
#pragma once

#include <cstdint>

namespace rallypoint {

[[nodiscard]] constexpr int64_t wrapping_add(int64_t left, int64_t right) {
  return static_cast<int64_t>(static_cast<uint64_t>(left) + static_cast<uint64_t>(right));
}

[[nodiscard]] constexpr int64_t wrapping_subtract(int64_t left, int64_t right) {
  return static_cast<int64_t>(static_cast<uint64_t>(left) - static_cast<uint64_t>(right));
}

}  // namespace rallypoint
