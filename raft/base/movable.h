// The metadata with which our client allows a member that is not current to end a call. The client sends it
// only if it knows another member, and can go on there whatever became of the call.
#pragma once

#include <string_view>

namespace rallypoint {

inline constexpr std::string_view kMovableMetadata = "rallypoint-movable";
/// Its value if the client has just tried all other members in vain. Any other value is the ordinary case.
inline constexpr std::string_view kMovableReturned = "returned";

}  // namespace rallypoint
