// World: what every part of one simulated run shares. Owned by Cluster; one thread, virtual time.
#pragma once

#include <memory>
#include <vector>

#include "raft/base/random.h"
#include "raft/core.h"
#include "tests/sim/node/counters.h"
#include "tests/sim/node/profile.h"
#include "tests/sim/scheduler.h"
#include "tests/sim/trace.h"
#include "tests/sim/violation.h"

namespace rallypoint::node_sim {

using sim::operator+;

class Network;
class DiskFaults;
class MemberChanges;
class SimNode;
class ClientPort;
class History;
class LeaseBookkeeping;
class ClusterTime;

struct World {
  const Profile& profile;
  Random& random;
  sim::Scheduler& scheduler;
  sim::Trace& trace;
  Counters& counters;
  Network* network = nullptr;
  DiskFaults* disk_faults = nullptr;
  MemberChanges* members = nullptr;
  ClientPort* port = nullptr;
  History* history = nullptr;
  LeaseBookkeeping* leases = nullptr;
  ClusterTime* cluster_time = nullptr;
  std::vector<std::unique_ptr<SimNode>>* nodes = nullptr;  ///< the machines
  bool calm = false;      ///< no more trouble
  bool stopping = false;  ///< clients begin nothing new
  std::function<void(SimNode& sender, raft::Message&)> on_send = nullptr;  ///< may change the message

  [[nodiscard]] SimNode& node(size_t i) const { return *(*nodes)[i]; }
  [[nodiscard]] size_t size() const { return nodes->size(); }
  [[nodiscard]] Instant now() const { return scheduler.now(); }
  [[nodiscard]] Duration between(Duration low, Duration high) const {
    return Duration::micros(static_cast<int64_t>(random.between(static_cast<uint64_t>(low.us), static_cast<uint64_t>(high.us))));
  }
  void run_for(Duration time) const {
    const Instant end = now() + time;
    while (scheduler.run_one(end)) {
    }
  }
  /// Runs the scheduler until the condition holds. It is a violation if that takes longer than `time`.
  void until(const char* what, Duration time, const std::function<bool()>& condition) const;
};

template <class... Words>
[[noreturn, gnu::noinline, gnu::cold]] void broken(const char* property, const Words&... words) {
  std::ostringstream out;
  ((out << words << ' '), ...);
  throw sim::Violation(property, out.str());
}

/// What this simulation adds to sim::property.
namespace property {
inline constexpr const char* kOneHistory = "one history on all members";
inline constexpr const char* kMembers = "members change as was asked and answered";
inline constexpr const char* kAcked = "acknowledged writes stay, as they were answered";
inline constexpr const char* kOnce = "a write is made at most once";
inline constexpr const char* kRefused = "what was refused was not done";
inline constexpr const char* kRealTime = "linearizability: no operation sees less than what ended before it began";
inline constexpr const char* kReads = "reads show the newest writes at their revision";
inline constexpr const char* kTxn = "transactions compare the state that they change";
inline constexpr const char* kWatch = "watch: ordered, unique, atomic, reliable, filtered";
inline constexpr const char* kPrevKv = "watch: prev_kv is the pair before";
inline constexpr const char* kBookmark = "watch: a progress note vouches for all before it";
inline constexpr const char* kCompacted = "watch: canceled only when its history is gone";
inline constexpr const char* kWatchLive = "watch: everything arrives in the end";
inline constexpr const char* kLeaseEarly = "a lease lives as long as was promised";
inline constexpr const char* kClusterTime = "the cluster time runs no faster than real time";
inline constexpr const char* kLeaseEnds = "a lease that nobody renews ends";
inline constexpr const char* kLeaseKeys = "keys go with their lease";
inline constexpr const char* kDigest = "replicas are equal at equal index";
inline constexpr const char* kRound = "one decision per round, the same for all";
inline constexpr const char* kRank = "a rank has one holder, inside the world";
inline constexpr const char* kJoin = "every join ends or is explained";
inline constexpr const char* kStore = "worker store: every call counts once";
inline constexpr const char* kTxnModel = "transactions, ranges and deletes follow their model";
inline constexpr const char* kStoreModel = "the worker store follows its model";
inline constexpr const char* kJobModel = "jobs follow their model";
inline constexpr const char* kRunModel = "runs follow their model";
inline constexpr const char* kV2Model = "the v2 tree follows its model";
inline constexpr const char* kV2Watch = "v2 watch: every event once, in order";
inline constexpr const char* kAlarms = "an alarm stops puts until it is cleared";
inline constexpr const char* kQuota = "the quota limits the keyspace, and its alarm follows it";
inline constexpr const char* kSavedSnapshot = "a saved snapshot is a whole and recent state";
inline constexpr const char* kReleased = "members release what a client leaves behind";
inline constexpr const char* kPermissions = "calls follow the permissions of their time";
inline constexpr const char* kAnswers = "every call has one answer";
inline constexpr const char* kStops = "a node stops only for a fault of its disk";
inline constexpr const char* kRoom = "clients alone make no member fail for lack of room";
inline constexpr const char* kDisksFreed = "deletes and compactions free full disks";
inline constexpr const char* kOthersGoOn = "one follower does not stop the writes of the others";
inline constexpr const char* kSentAway = "a follower that lacks old writes sends its clients away, and keeps their leases";
inline constexpr const char* kOwnState = "a damaged snapshot does not cost a follower its state";
inline constexpr const char* kCatchUp = "members begin to catch up soon after healing";
inline constexpr const char* kProgress = "progress after healing";
}  // namespace property

inline void World::until(const char* what, Duration time, const std::function<bool()>& condition) const {
  const Instant end = now() + time;
  while (!condition())
    if (!scheduler.run_one(end)) broken(property::kProgress, "in vain waited for:", what);
}

}  // namespace rallypoint::node_sim

/// NODE_REQUIRE(condition, property::kX, words ...): throws a Violation unless the condition holds.
#define NODE_REQUIRE(condition, property, ...)                                      \
  do {                                                                              \
    if (!(condition)) [[unlikely]]                                                  \
      ::rallypoint::node_sim::broken(property __VA_OPT__(, ) __VA_ARGS__);          \
  } while (false)
