#include "raft/base/server_bug.h"

namespace rallypoint {

ServerBug active_server_bug = ServerBug::kNone;

namespace {
constexpr ServerBugInfo kServerBugs[] = {
    {ServerBug::kReadUnconfirmed, "read-unconfirmed", "a linearizable read is answered without asking the leader"},
    {ServerBug::kServeBeforeApplied, "serve-before-applied", "a read is served before its index is applied"},
    {ServerBug::kLogNotSynced, "log-not-synced", "the log loop says that writes are durable without a sync"},
    {ServerBug::kSyncErrorIgnored, "sync-error-ignored", "writes count as durable although their sync failed"},
    {ServerBug::kFullDiskIgnored, "full-disk-ignored", "writes count as durable although the disk had no room for them"},
    {ServerBug::kCachedLogTrusted, "cached-log-trusted", "a restart relies on log frames whose sync had failed"},
    {ServerBug::kCachedPointerTrusted, "cached-pointer-trusted", "a restart removes the old state before the pointer to the new one is durable"},
    {ServerBug::kWallClockCounts, "wall-clock-counts", "the cluster time follows the leader's wall clock"},
    {ServerBug::kChangeConfirmedEarly, "change-confirmed-early", "a member change is confirmed when any other one is applied"},
    {ServerBug::kPendingChangeRefused, "pending-change-refused", "a member change is called refused while another copy of it is open"},
    {ServerBug::kLearnerFlagLost, "learner-flag-lost", "a member that is added as a learner becomes a voter"},
    {ServerBug::kDuplicatesApplied, "duplicates-applied", "a command proposed twice is applied twice"},
    {ServerBug::kProgressOvertakes, "progress-overtakes", "a progress note does not wait for watchers that are behind"},
    {ServerBug::kCatchUpSkips, "catch-up-skips", "catching up loses a revision between two slices"},
    {ServerBug::kFutureWatchHearsAll, "future-watch-hears-all", "a watch of a future revision hears what comes before it"},
    {ServerBug::kResyncForgotten, "resync-forgotten", "watchers go on from a snapshot as if nothing lay between"},
    {ServerBug::kCompactedWatchGoesOn, "compacted-watch-goes-on", "a watcher that compaction has overtaken is not canceled"},
    {ServerBug::kRenewalForgotten, "renewal-forgotten", "a lease is said to be renewed, but its time goes on"},
    {ServerBug::kPromoteCutsShort, "promote-cuts-short", "a new leader gives leases a second"},
    {ServerBug::kExpiryOfAnyTerm, "expiry-of-any-term", "a deposed leader's word that a lease ran out counts"},
    {ServerBug::kExpiryKeepsKeys, "expiry-keeps-keys", "keys stay when their lease runs out"},
    {ServerBug::kCheckpointsComeLate, "checkpoints-come-late", "what was left of a lease is proposed again, behind its renewal"},
    {ServerBug::kQuestionIdsRepeat, "question-ids-repeat", "a member that restarts takes the answer to an old question for its own"},
    {ServerBug::kLeadersLoseTime, "leaders-lose-time", "a leader counts half of the time that passes"},
    {ServerBug::kUnappliedStampsIgnored, "unapplied-stamps-ignored", "a new leader counts on from a stamp that is not the last in its log"},
    {ServerBug::kSnapshotKeepsClock, "snapshot-keeps-clock", "a new leader counts on from a stamp that is older than its snapshot"},
    {ServerBug::kOldMarkCounts, "old-mark-counts", "a restarted member counts on from its own time mark, although others have led since"},
    {ServerBug::kSnapshotRetriedLate, "snapshot-retried-late", "a snapshot that could not be made is tried again only after 5 s"},
    {ServerBug::kDeadlinesForgotten, "deadlines-forgotten", "a call that gets no answer in time gets none at all"},
    {ServerBug::kUnknownIsUnavailable, "unknown-is-unavailable", "a write that may still be executed is said not to be"},
    {ServerBug::kTakeOverKeepsNode, "take-over-keeps-node", "an agent that takes a name over enters as a node that its run has just forgotten"},
    {ServerBug::kSeatClaimsNews, "seat-claims-news", "a seat's answer claims the news that came behind it"},
    {ServerBug::kRankTwice, "rank-twice", "two members of a round are given one rank"},
    {ServerBug::kDeadAgentsStay, "dead-agents-stay", "nobody is told of an agent that is gone"},
    {ServerBug::kLostAnswersRepeat, "lost-answers-repeat", "a write that is sent again after its answer was dropped is executed again"},
    {ServerBug::kWritesUnchecked, "writes-unchecked", "permissions are not checked when a write is applied"},
    {ServerBug::kNestedTxnUnchecked, "nested-txn-unchecked", "permissions are not checked inside a nested transaction"},
    {ServerBug::kReadsCheckedEarly, "reads-checked-early", "a read is checked when it arrives, but not when it executes"},
    {ServerBug::kStaleRefusal, "stale-refusal", "a member that is behind refuses a right that was just granted"},
    {ServerBug::kRevokedWatchGoesOn, "revoked-watch-goes-on", "a watch continues after its permission was revoked"},
    {ServerBug::kLimitBeforeSort, "limit-before-sort", "a range is cut to its limit before it is sorted"},
    {ServerBug::kDeleteIgnoresEnd, "delete-ignores-end", "a range delete removes only its first key"},
    {ServerBug::kCanceledWatcherStays, "canceled-watcher-stays", "a watcher goes on after its client has canceled it"},
    {ServerBug::kVanishedClientStays, "vanished-client-stays", "the watchers of a client that has gone are not released"},
    {ServerBug::kOldDumpShared, "old-dump-shared", "a client gets a dump that was made before it asked"},
    {ServerBug::kQuotaUnchecked, "quota-unchecked", "writes are accepted beyond the quota"},
    {ServerBug::kNestedPutIgnoresAlarm, "nested-put-ignores-alarm", "a put in a nested transaction is executed despite the alarm NOSPACE"},
    {ServerBug::kV2CompareUnconfirmed, "v2-compare-unconfirmed", "a v2 compare fails by the state of a member that is behind"},
    {ServerBug::kV2WatchSkipsSnapshot, "v2-watch-skips-snapshot", "a v2 watch goes on after a snapshot and misses its events"},
    {ServerBug::kHeldCallsSkipSnapshot, "held-calls-skip-snapshot", "held calls are not evaluated again after a snapshot"},
    {ServerBug::kRepeatedPopOnlyReads, "repeated-pop-only-reads", "a repeated pop reports an empty queue although an earlier try takes an item"},
    {ServerBug::kCacheLeaseIgnored, "cache-lease-ignored", "a change of the worker store is shown while agents may still use their caches"},
    {ServerBug::kJobWritesRepeat, "job-writes-repeat", "the idempotency key of a write to a job is dropped"},
    {ServerBug::kSpareStaysSpare, "spare-stays-spare", "a spare does not ask for a seat when there is room"},
    {ServerBug::kBudgetOffByOne, "budget-off-by-one", "a run survives one failure more than its restart budget"},
    {ServerBug::kFlappingNodeSeated, "flapping-node-seated", "a node gets a seat during its cool-down"},
    {ServerBug::kPromiseIgnored, "promise-ignored", "a resize does not wait for an announced checkpoint"},
    {ServerBug::kHealthEndsEarly, "health-ends-early", "a health report holds for a tenth of its time"},
    {ServerBug::kServesBeforeReplay, "serves-before-replay", "a restarted member answers before it has applied its own log"},
    {ServerBug::kServesWithoutData, "serves-without-data", "a wiped or joining member answers from its empty state"},
};
}  // namespace

std::span<const ServerBugInfo> server_bugs() { return kServerBugs; }

}  // namespace rallypoint
