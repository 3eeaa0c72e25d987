// The settings of a simulated member, as the profile of the run chooses them.
// LocalMember adds the member's identity.
#pragma once

#include "server/node/node_settings.h"
#include "storage/wal/wal.h"
#include "tests/sim/node/world.h"

namespace rallypoint::node_sim {

inline constexpr uint64_t kClusterId = 77;

[[nodiscard]] storage::WalOptions log_settings(const Profile& profile);
[[nodiscard]] server::StateSettings state_settings(const Profile& profile);
/// For a process that starts now.
[[nodiscard]] server::NodeSettings loop_settings(const World& world);

}  // namespace rallypoint::node_sim
