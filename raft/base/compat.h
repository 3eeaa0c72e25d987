// Compat: the value of --compat and RALLYPOINT_COMPAT, in the command line and in a member. It names the
// release that the user's scripts were written for, and restores what later releases have changed for them.
// docs/reference/compatibility.md lists those changes.
//
// The values are ordered, because an older release includes the later ones:
//
//     if (compat <= Compat::k0_2) { /* what release 0.2.0 did */ }
#pragma once

#include <cstdint>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint {

/// The numbers are neither stored nor sent.
enum class Compat : uint8_t {
  k0_2,
  k0_3,
  k0_4,
  kNone,  ///< the behaviour of this release
};

/// Reads "0.2", "0.2.0" or "v0.2". An empty text and "none" mean kNone.
/// Fails with InvalidArgument, whose message lists the allowed values.
Result<Compat> parse_compat(std::string_view text);
/// Returns "0.2", or "" for kNone.
const char* compat_name(Compat compat);

}  // namespace rallypoint
