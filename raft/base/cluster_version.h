// ClusterVersion: the rules by which the members of one cluster write replicated state. The members agree on
// it in the log: it is the highest version that all of them know. One entry raises it (server/state/entry.h),
// and from that entry on every member applies by the new rules; a replay of the log finds the same versions
// at the same entries.
//
// A change of rows, digests, answers that are kept, or messages between members takes effect only from its
// version on. It gets a name in the table `since`, because no other file may name a version above 1:
//
//     if (version >= since::kQuotas) { /* the new rule */ }
//     else { /* what the earlier versions write, to the byte */ }
#pragma once

#include <array>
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
  k7 = 7,  ///< a member's --compat in its commands, full and damaged disks, holds, interrupted rounds
  k8 = 8,  ///< runs that stay while they hold a round back, renewals that the leader answers, assumed saves
  k9 = 9,  ///< gaps in the revisions, a marker that nobody can copy, jobs that are their command
};

inline constexpr ClusterVersion kNewestClusterVersion = ClusterVersion::k9;
/// Of any release: members name sets of versions by bits.
inline constexpr uint32_t kClusterVersionsMax = 31;

/// Each rule, with the version from which on it holds. The version of a released rule never changes.
namespace since {

// Leases
/// Renewals are log entries, and leases expire by the cluster time.
inline constexpr ClusterVersion kLeaseTimeInLog = ClusterVersion::k2;
/// A lease records the user who owns it.
inline constexpr ClusterVersion kLeaseOwners = ClusterVersion::k4;
/// A change of the version keeps the deadlines of leases.
inline constexpr ClusterVersion kLeaseDeadlinesKept = ClusterVersion::k4;
/// A lease records when it was granted, and to which address.
inline constexpr ClusterVersion kLeaseOrigins = ClusterVersion::k5;
/// A member that is not current has the leader answer the renewals of its clients.
inline constexpr ClusterVersion kRelayedRenewals = ClusterVersion::k8;

// Answers that are kept for retries
/// They are kept per client, until it confirms them.
inline constexpr ClusterVersion kAnswersPerClient = ClusterVersion::k2;
/// A join needs none, because its agent's incarnation identifies it.
inline constexpr ClusterVersion kJoinsByIncarnation = ClusterVersion::k2;
/// An answer records the user who may repeat its request.
inline constexpr ClusterVersion kAnswerOwners = ClusterVersion::k4;
/// Equal keys of different users name different answers.
inline constexpr ClusterVersion kAnswersPerUser = ClusterVersion::k5;

// The state and its copies
/// Digests and counted sizes leave out texts for people.
inline constexpr ClusterVersion kDigestsWithoutTexts = ClusterVersion::k2;
/// All members know the request to lower the version.
inline constexpr ClusterVersion kDowngrades = ClusterVersion::k2;
/// Runs and jobs change to another such version without a reload.
inline constexpr ClusterVersion kStableRunRows = ClusterVersion::k3;
/// A transaction visits a limited number of keys, and defers large reads.
inline constexpr ClusterVersion kBoundedTransactions = ClusterVersion::k4;
/// Stored causes and error texts are shortened.
inline constexpr ClusterVersion kBoundedTexts = ClusterVersion::k5;
/// Ended jobs and the v2 history are limited by their bytes.
inline constexpr ClusterVersion kRetentionLimits = ClusterVersion::k5;
/// Backups have etcd's format.
inline constexpr ClusterVersion kEtcdBackups = ClusterVersion::k5;
/// Each member answers the doctor's pings and questions.
inline constexpr ClusterVersion kDoctorReports = ClusterVersion::k5;
/// Rows keep no unknown fields of a request.
inline constexpr ClusterVersion kNoUnknownFields = ClusterVersion::k6;
/// HashKV and the deletions in backups equal etcd's.
inline constexpr ClusterVersion kEtcdHashes = ClusterVersion::k6;
/// A follower chooses the format of its snapshot.
inline constexpr ClusterVersion kSnapshotFormats = ClusterVersion::k6;
/// The engine compresses its blob files with LZ4. A build of an earlier release may lack that codec.
inline constexpr ClusterVersion kCompressedBlobs = ClusterVersion::k8;
/// A transaction that writes cannot read a revision that a restore or a recovery has skipped.
inline constexpr ClusterVersion kRevisionJumps = ClusterVersion::k9;

// Users and quotas
/// There are users, roles and permissions.
inline constexpr ClusterVersion kAuthentication = ClusterVersion::k4;
/// A change of a v2 permission applies only the bits that it grants or revokes.
inline constexpr ClusterVersion kPermissionBits = ClusterVersion::k5;
/// A user without a password cannot be given one.
inline constexpr ClusterVersion kCertificateUsers = ClusterVersion::k5;
/// Run tokens end with their job, or when they are revoked.
inline constexpr ClusterVersion kEndingRunTokens = ClusterVersion::k5;
/// The state machine checks quotas and the space limit.
inline constexpr ClusterVersion kQuotas = ClusterVersion::k5;
/// A downgrade suspends the quotas instead of deleting them.
inline constexpr ClusterVersion kSuspendedQuotas = ClusterVersion::k6;

// Rounds
/// A new leader waits longer for a silent agent.
inline constexpr ClusterVersion kLongGrace = ClusterVersion::k3;
/// A newcomer must stay for a while before a running round ends for it.
inline constexpr ClusterVersion kDelayedGrowth = ClusterVersion::k3;
/// A run without seated agents starts afresh, with their configuration.
inline constexpr ClusterVersion kNewLaunches = ClusterVersion::k3;
/// The wait for a lost node shortens the last call.
inline constexpr ClusterVersion kQuickReplacement = ClusterVersion::k5;
/// An agent reports when the workers of an ended round have stopped.
inline constexpr ClusterVersion kStoppedWorkers = ClusterVersion::k5;
/// A node that is parked when a round begins becomes a spare.
inline constexpr ClusterVersion kParkedSpares = ClusterVersion::k5;
/// The cause of a resize names the new nodes.
inline constexpr ClusterVersion kNamedNewcomers = ClusterVersion::k5;
/// A run keeps what agents report about their machines.
inline constexpr ClusterVersion kNodeFacts = ClusterVersion::k5;
/// A failed node check may create its run.
inline constexpr ClusterVersion kEarlyHealthReports = ClusterVersion::k5;
/// The nodes of a run have a limit in bytes.
inline constexpr ClusterVersion kRunBytesLimit = ClusterVersion::k6;
/// There are drains, notices and saves that all ranks agree on.
inline constexpr ClusterVersion kPlannedMoves = ClusterVersion::k6;
/// Causes name the setting that ended a wait, in full sentences.
inline constexpr ClusterVersion kPlainTexts = ClusterVersion::k6;
/// An agent can hold the next round back while its workers live.
inline constexpr ClusterVersion kHolds = ClusterVersion::k7;
/// A round leaves an agent of the last one out only when that must have frozen its workers.
inline constexpr ClusterVersion kFencedRejoin = ClusterVersion::k7;
/// A seated agent whose member does not report gets liveness::unreported_limit_ms(). A challenger waits too.
inline constexpr ClusterVersion kFencedLoss = ClusterVersion::k7;
/// A round goes on if all its agents return after they have lost contact.
inline constexpr ClusterVersion kInterruptions = ClusterVersion::k7;
/// A run keeps the traits of agents, and a drain also matches their address and host.
inline constexpr ClusterVersion kAgentTraits = ClusterVersion::k7;
/// A recovery or a restore ends the rounds whose tokens it makes invalid.
inline constexpr ClusterVersion kRefoundedRounds = ClusterVersion::k7;
/// A run records that a save is only assumed, and repeats it if it was not agreed on for the move that
/// follows.
inline constexpr ClusterVersion kAssumedSaves = ClusterVersion::k8;
/// Only a confirmed save counts as saved, and agents report whether their workers can save.
inline constexpr ClusterVersion kConfirmedSaves = ClusterVersion::k9;
/// A run keeps the key of its command, and shows no key. After a success, that command must fill the run.
inline constexpr ClusterVersion kCommandKeys = ClusterVersion::k9;
/// Neither the closing of a run nor the loss of a round with on_lost=peers hands a rank on.
inline constexpr ClusterVersion kKeptRanks = ClusterVersion::k9;
/// A node may be ranked by another text than its name.
inline constexpr ClusterVersion kSortNames = ClusterVersion::k9;

// Causes and blame
/// A round records how it ended, and later reports may correct that.
inline constexpr ClusterVersion kProvisionalCauses = ClusterVersion::k3;
/// A healthy round refills the restart budget.
inline constexpr ClusterVersion kBudgetRefill = ClusterVersion::k3;
/// Failures are weighed, and hangs are diagnosed from evidence.
inline constexpr ClusterVersion kVerdicts = ClusterVersion::k5;
/// A run counts blames, and replaces or parks suspects.
inline constexpr ClusterVersion kBlame = ClusterVersion::k5;
/// A node that finishes too early is the culprit.
inline constexpr ClusterVersion kEarlyExitVerdicts = ClusterVersion::k6;
/// Verdicts allow for waits that the workers cannot show.
inline constexpr ClusterVersion kNcclVerdicts = ClusterVersion::k6;
/// A process that outlasts the end of all scripts is named, and no round follows it.
inline constexpr ClusterVersion kEndedScripts = ClusterVersion::k9;
/// A run ends after too many rounds without a step.
inline constexpr ClusterVersion kRoundsWithoutStep = ClusterVersion::k6;
/// The state machine refuses a worker's failure without a round.
inline constexpr ClusterVersion kFailureNeedsRound = ClusterVersion::k6;

// Jobs
/// A worker's report cannot replace a newer one.
inline constexpr ClusterVersion kNumberedReports = ClusterVersion::k2;
/// The workers of a finished node are no stragglers.
inline constexpr ClusterVersion kFinishedWorkers = ClusterVersion::k3;
/// Only open barriers count for the limit, and old ones are dropped.
inline constexpr ClusterVersion kEndedBarriers = ClusterVersion::k3;
/// A job records its rounds and their goodput.
inline constexpr ClusterVersion kRoundRecords = ClusterVersion::k5;
/// A queued job ends if no agent comes.
inline constexpr ClusterVersion kQueueDeadlines = ClusterVersion::k5;
/// Each closed run has a job, and is forgotten with it.
inline constexpr ClusterVersion kJobsOfAllRuns = ClusterVersion::k5;
/// Only a straggler's first lag and its recovery are events.
inline constexpr ClusterVersion kStragglerEvents = ClusterVersion::k5;
/// The cluster is a Lighthouse for torchft.
inline constexpr ClusterVersion kLighthouses = ClusterVersion::k5;
/// Agents count steps, and a job accounts for pauses and outages.
inline constexpr ClusterVersion kCountedSteps = ClusterVersion::k6;
/// A job and its run are not forgotten while the run must hold a later round back.
inline constexpr ClusterVersion kKeptPromises = ClusterVersion::k8;
/// Agents send samples of their steps, and a round records the rank that the others wait for.
inline constexpr ClusterVersion kSlowRanks = ClusterVersion::k8;
/// A job keeps the diagnosis of a suspected hang however that round ends, and not only after a failure.
inline constexpr ClusterVersion kKeptHangs = ClusterVersion::k8;

// Worker stores
/// There are cache patterns, and keys that end with the clients of a port.
inline constexpr ClusterVersion kStorePorts = ClusterVersion::k3;
/// The limits in bytes are higher.
inline constexpr ClusterVersion kLargeStores = ClusterVersion::k3;
/// Keys end with their job unless they are marked as kept.
inline constexpr ClusterVersion kStoreLifetimes = ClusterVersion::k5;
/// Keys outlast their job until their room is needed.
inline constexpr ClusterVersion kLeftoverKeys = ClusterVersion::k6;
/// A member may mark the keys of a request as kept.
inline constexpr ClusterVersion kKeepForOldClients = ClusterVersion::k6;
/// An append writes only what it adds, and one row ends many keys of a store or makes them leftovers.
inline constexpr ClusterVersion kIncrementalStores = ClusterVersion::k7;

// Programs for earlier releases
/// A member with --compat=0.2 marks its writes. A job that such a write ends leaves no keys.
inline constexpr ClusterVersion kCompatWrites = ClusterVersion::k7;
/// A marked write marks its run, which then leaves no keys, and stays open if a node finishes too early.
inline constexpr ClusterVersion kCompatRuns = ClusterVersion::k7;

// Full and damaged disks
/// A follower verifies the files of a snapshot, so the leader need not read them twice.
inline constexpr ClusterVersion kVerifiedSnapshots = ClusterVersion::k7;
/// A LeaseExpiry ends overdue leases out of turn, while others wait for room on the disks.
inline constexpr ClusterVersion kPartialExpiry = ClusterVersion::k7;
/// The leader logs a refusal in the place of a write for which the disks have no room.
inline constexpr ClusterVersion kLoggedRefusals = ClusterVersion::k7;
/// During the alarm NOSPACE, the history of v2 events keeps few bytes, so that deleted values leave the
/// disks.
inline constexpr ClusterVersion kShortV2History = ClusterVersion::k7;
/// A data directory has the marker that stops etcd. Older releases take that for a folder of etcd.
inline constexpr ClusterVersion kEtcdMarker = ClusterVersion::k7;
/// The marker is a file, as start scripts for etcd expect. Release 0.4.0 takes that for a damaged database.
inline constexpr ClusterVersion kMarkerFile = ClusterVersion::k8;
/// The marker is a link to a file that nobody can read. Release 0.5.0 takes that for an overwritten marker.
inline constexpr ClusterVersion kMarkerLink = ClusterVersion::k9;

}  // namespace since

/// The newest version that is known to keep the rule of the same name in `since`.
namespace until {
inline constexpr ClusterVersion kStableRunRows = ClusterVersion::k9;
}  // namespace until

struct ReleaseVersion {
  std::string_view release;
  ClusterVersion version;  ///< the newest one that the release knows
};
/// docs/reference/compatibility.md shows this table.
/// Commit 88545e8 also calls itself 0.1.0, and knows version 4.
inline constexpr std::array<ReleaseVersion, 5> kReleaseVersions{{
    {"0.1.0", ClusterVersion::k1},
    {"0.2.0", ClusterVersion::k5},
    {"0.3.0", ClusterVersion::k6},
    {"0.4.0", ClusterVersion::k7},
    {"0.5.0", ClusterVersion::k8},
}};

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
/// Of "0.2.0", "v0.2.0" or "0.2"; nothing if there is no such release.
inline std::optional<ClusterVersion> cluster_version_of_release(std::string_view text) {
  if (text.starts_with('v')) text.remove_prefix(1);
  for (const auto& [release, version] : kReleaseVersions)
    if (release == text || release == std::string(text) + ".0") return version;
  return std::nullopt;
}

}  // namespace rallypoint
