// The payload of a command entry: everything that one drain of the leader's mailbox proposed, with the time.
//
//   payload = version:u8 cluster_time_us:i64 wall_unix_ns:i64 (bytes:u32 Command)*      little-endian
//
// `version` is 1, except in the entry that raises the cluster version (raft/base/cluster_version.h): there it is the new
// one, in force from this entry on. A member whose build does not know that version can't decode the entry, so it stops there
// and never applies what follows by old rules.
//
// The leader stamps the time, so that every replica expires the same keys before the same commands. Commands are
// encoded once, by the node that a client spoke to, and are copied into the entry as they are.
#pragma once

#include <string_view>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/cluster_version.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::server {

struct EntryTime {
  Instant cluster_time;      ///< never runs backwards in the state; drives every deadline
  int64_t wall_unix_ns = 0;  ///< for display only
};

/// An entry is closed once its commands are this large, so that a follower's append stays bounded.
inline constexpr size_t kEntryBytesTarget = 512 << 10;

/// `raise_to`: the version that the cluster has from this entry on; k1 = it stays as it is.
Bytes encode_entry(const EntryTime& time, const std::vector<Bytes>& commands, ClusterVersion raise_to = ClusterVersion::k1);

struct DecodedEntry {
  ClusterVersion version = ClusterVersion::k1;  ///< the cluster has at least this one from here on
  EntryTime time;
  std::vector<std::string_view> commands;  ///< views into the payload
};
/// DataLoss if the payload is malformed or of a version above `newest`: then the node must stop.
Result<DecodedEntry> decode_entry(const Bytes& payload, ClusterVersion newest = kNewestClusterVersion);

/// Reads only the cluster time of an entry. Returns 0 if the payload is too short; decode_entry() reports that.
Instant stamp_of(const Bytes& payload);

/// The same list of commands without a time, as one node forwards it to the leader.
Bytes encode_commands(const std::vector<Bytes>& commands);
/// InvalidArgument if malformed: it came from a peer. The parts share the payload's memory.
Result<std::vector<Bytes>> decode_commands(const Bytes& payload);

}  // namespace rallypoint::server
