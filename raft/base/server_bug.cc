#include "raft/base/server_bug.h"

namespace rallypoint {

ServerBug active_server_bug = ServerBug::kNone;

namespace {
constexpr ServerBugInfo kServerBugs[] = {
    {ServerBug::kReadUnconfirmed, "read-unconfirmed", "a linearizable read is answered without asking the leader"},
    {ServerBug::kServeBeforeApplied, "serve-before-applied", "a read is served before its index is applied"},
    {ServerBug::kLogNotSynced, "log-not-synced", "the log loop says that writes are durable without a sync"},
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
};
}  // namespace

std::span<const ServerBugInfo> server_bugs() { return kServerBugs; }

}  // namespace rallypoint
