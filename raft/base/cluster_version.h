// ClusterVersion: the rules by which the members of one cluster write replicated state. The members agree on
// it in the log: it is the highest version that all of them know. One entry raises it (server/state/entry.h),
// and from that entry on every member applies by the new rules; a replay of the log finds the same versions
// at the same entries.
//
// A change of rows, digests, answers that are kept, or messages between members takes effect only from its
// version on:
//
//     if (version >= ClusterVersion::k2) { /* the new rule */ }
//     else { /* what release 0.1.0 writes, to the byte */ }
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace rallypoint {

enum class ClusterVersion : uint32_t {
  k1 = 1,  ///< release 0.1.0 (data format 1). Its members do not state a version when they register.
  k2 = 2,  ///< lease renewals in the log, answers kept per client, digests without texts
  k3 = 3,  ///< rules for runs, jobs and worker stores that keep healthy jobs running
  k4 = 4,  ///< users, roles and permissions
  k5 = 5,  ///< quotas, limits on what is kept, verdicts, Lighthouses, backups in etcd's format
  k6 = 6,  ///< rows without unknown fields, a limit for the nodes of a run, keys that outlast their job
};

inline constexpr ClusterVersion kNewestClusterVersion = ClusterVersion::k6;
/// Of any release: members name sets of versions by bits.
inline constexpr uint32_t kClusterVersionsMax = 31;

/// "2.0", as it is named in calls of etcd's API, where versions have a dot.
inline std::string text_of(ClusterVersion version) {
  return std::to_string(static_cast<uint32_t>(version)) + ".0";
}
/// Of "2.0" or "2.0.0"; nothing if this build does not know it.
inline std::optional<ClusterVersion> cluster_version_of(std::string_view text) {
  for (uint32_t number = 1; number <= static_cast<uint32_t>(kNewestClusterVersion); ++number) {
    const auto version = static_cast<ClusterVersion>(number);
    if (text == text_of(version) || text == text_of(version) + ".0") return version;
  }
  return std::nullopt;
}

}  // namespace rallypoint
