// Reads sizes and numbers as people type them.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace rallypoint::client::cli {

/// Takes 2000000, 2,000,000, 2_000_000, 2e6, 2MB, "1.5 GiB", 500m and 64Ki, in any case. k, M, G and T are
/// powers of 1000, and Ki, Mi, Gi and Ti are powers of 1024. Fractions are rounded. Returns nullopt for
/// anything else, such as a negative number, "1,5", or more than 2^62.
std::optional<int64_t> to_size(std::string_view text);

}  // namespace rallypoint::client::cli
