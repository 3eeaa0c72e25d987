// Planted bugs of the layers above Raft: known wrong versions of single rules, to prove that the simulation of whole members
// would notice (tests/sim/node). As raft/planted_bug.h: each is a switch at the line that it breaks; in a product build
// RALLY_SERVER_BUG(...) is the constant false.
#pragma once

#include <span>

namespace rallypoint {

enum class ServerBug : int {
  kNone = 0,
  kReadUnconfirmed,
  kServeBeforeApplied,
  kLogNotSynced,
  kSyncErrorIgnored,
  kFullDiskIgnored,
  kCachedLogTrusted,
  kCachedPointerTrusted,
  kWallClockCounts,
  kChangeConfirmedEarly,
  kPendingChangeRefused,
  kLearnerFlagLost,
  kDuplicatesApplied,
  kProgressOvertakes,
  kCatchUpSkips,
  kFutureWatchHearsAll,
  kResyncForgotten,
  kCompactedWatchGoesOn,
  kRenewalForgotten,
  kPromoteCutsShort,
  kExpiryOfAnyTerm,
  kExpiryKeepsKeys,
  kCheckpointsComeLate,
  kQuestionIdsRepeat,
  kLeadersLoseTime,
  kUnappliedStampsIgnored,
  kSnapshotKeepsClock,
  kOldMarkCounts,
  kSnapshotRetriedLate,
  kDeadlinesForgotten,
  kUnknownIsUnavailable,
  kTakeOverKeepsNode,
  kSeatClaimsNews,
  kRankTwice,
  kDeadAgentsStay,
  kLostAnswersRepeat,
  kWritesUnchecked,
  kNestedTxnUnchecked,
  kReadsCheckedEarly,
  kStaleRefusal,
  kRevokedWatchGoesOn,
  kLimitBeforeSort,
  kDeleteIgnoresEnd,
  kCanceledWatcherStays,
  kVanishedClientStays,
  kOldDumpShared,
  kQuotaUnchecked,
  kNestedPutIgnoresAlarm,
  kV2CompareUnconfirmed,
  kV2WatchSkipsSnapshot,
  kHeldCallsSkipSnapshot,
  kRepeatedPopOnlyReads,
  kCacheLeaseIgnored,
  kJobWritesRepeat,
  kSpareStaysSpare,
  kBudgetOffByOne,
  kFlappingNodeSeated,
  kPromiseIgnored,
  kHealthEndsEarly,
  kServesBeforeReplay,
  kServesWithoutData,
  kDeleteCostByPrefix,
  kSnapshotNeverExpires,
  kReceivedFilesUnchecked,
  kFullMemberKeepsClients,
  kProgressCountsAsCurrent,
  // These need the operator as a fault.
  kFoundsWithoutPeers,
  kIdFromOptions,
  kRivalUnreported,
  kRollbackIgnored,
  kCloneGoesOn,
  kRestoredHashesIgnored,
  kRestoredFoundsAlone,
  kOldClusterRevives,
  kSpareReplacesStopped,
  kServingClusterYields,
  kAsideWithoutLeader,
  kRecoversWithoutAgreement,
  kFirstBackupWins,
  kCount,
};

struct ServerBugInfo {
  ServerBug bug;
  const char* name;         ///< as on the simulator's command line
  const char* description;  ///< what the code then does wrong
};

/// All of them but kNone, in the order of the enum.
[[nodiscard]] std::span<const ServerBugInfo> server_bugs();

/// The bug that is switched on now; only read by the macro below, only set by tests, before they run anything.
extern ServerBug active_server_bug;

}  // namespace rallypoint

#if defined(RALLY_SERVER_BUGS) && RALLY_SERVER_BUGS
#define RALLY_SERVER_BUG(name) (::rallypoint::active_server_bug == ::rallypoint::ServerBug::name)
#else
#define RALLY_SERVER_BUG(name) false
#endif
