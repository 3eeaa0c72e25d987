// The table of reasons. A reason says which error, or which condition of a member, a text describes. Programs
// decide by the reason, and people read the text. Most errors have none, because their code says enough.
//
// A reason travels by its name, so a released name never changes. A client takes an unknown name for no
// reason. The numbers of the enum are never sent or stored, and replicated rules must not read a reason.
// raft/base/known_texts.h finds the reason for senders that name none.
#pragma once

#include <cstdint>
#include <string_view>

// clang-format off

/// Errors of etcd's API: value, name, code and text. etcd's clients compare these texts byte for byte.
#define RALLY_ETCD_REASONS(ROW) \
  ROW(kNoLeader, "NO_LEADER", kUnavailable, "etcdserver: no leader") \
  ROW(kUnhealthyCluster, "UNHEALTHY_CLUSTER", kUnavailable, "etcdserver: unhealthy cluster") \
  ROW(kTooManyRequests, "TOO_MANY_REQUESTS", kResourceExhausted, "etcdserver: too many requests") \
  ROW(kTooManyOperations, "TOO_MANY_OPERATIONS", kInvalidArgument, "etcdserver: too many operations in txn request") \
  ROW(kRequestTooLarge, "REQUEST_TOO_LARGE", kInvalidArgument, "etcdserver: request is too large") \
  ROW(kNoSpace, "NO_SPACE", kResourceExhausted, "etcdserver: mvcc: database space exceeded") \
  ROW(kCompacted, "COMPACTED", kOutOfRange, "etcdserver: mvcc: required revision has been compacted") \
  ROW(kFutureRevision, "FUTURE_REVISION", kOutOfRange, "etcdserver: mvcc: required revision is a future revision") \
  ROW(kLeaseNotFound, "LEASE_NOT_FOUND", kNotFound, "etcdserver: requested lease not found") \
  ROW(kMemberNotFound, "MEMBER_NOT_FOUND", kNotFound, "etcdserver: member not found") \
  ROW(kMemberExists, "MEMBER_EXISTS", kFailedPrecondition, "etcdserver: member ID already exist") \
  ROW(kPeerUrlExists, "PEER_URL_EXISTS", kFailedPrecondition, "etcdserver: Peer URLs already exists") \
  ROW(kDowngradeInProgress, "DOWNGRADE_IN_PROGRESS", kFailedPrecondition, "etcdserver: cluster has a downgrade job in progress") \
  ROW(kInvalidDowngradeTarget, "INVALID_DOWNGRADE_TARGET", kInvalidArgument, "etcdserver: invalid downgrade target version") \
  ROW(kWrongDowngradeFormat, "WRONG_DOWNGRADE_FORMAT", kInvalidArgument, "etcdserver: wrong downgrade target version format") \
  ROW(kUserEmpty, "USER_EMPTY", kInvalidArgument, "etcdserver: user name is empty") \
  ROW(kAuthFailed, "AUTH_FAILED", kInvalidArgument, "etcdserver: authentication failed, invalid user ID or password") \
  ROW(kAuthNotEnabled, "AUTH_NOT_ENABLED", kFailedPrecondition, "etcdserver: authentication is not enabled") \
  ROW(kInvalidAuthToken, "INVALID_AUTH_TOKEN", kUnauthenticated, "etcdserver: invalid auth token") \
  ROW(kOldAuthRevision, "OLD_AUTH_REVISION", kInvalidArgument, "etcdserver: revision of auth store is old") \
  ROW(kPermissionDenied, "PERMISSION_DENIED", kPermissionDenied, "etcdserver: permission denied") \
  ROW(kInvalidAuthManagement, "INVALID_AUTH_MANAGEMENT", kInvalidArgument, "etcdserver: invalid auth management") \
  ROW(kNoRootUser, "NO_ROOT_USER", kFailedPrecondition, "etcdserver: root user does not exist") \
  ROW(kNoRootRole, "NO_ROOT_ROLE", kFailedPrecondition, "etcdserver: root user does not have root role") \
  ROW(kUserNotFound, "USER_NOT_FOUND", kFailedPrecondition, "etcdserver: user name not found") \
  ROW(kUserExists, "USER_EXISTS", kFailedPrecondition, "etcdserver: user name already exists") \
  ROW(kRoleNotFound, "ROLE_NOT_FOUND", kFailedPrecondition, "etcdserver: role name not found") \
  ROW(kRoleExists, "ROLE_EXISTS", kFailedPrecondition, "etcdserver: role name already exists") \
  ROW(kRoleNotGranted, "ROLE_NOT_GRANTED", kFailedPrecondition, "etcdserver: role is not granted to the user") \
  ROW(kPermissionNotGranted, "PERMISSION_NOT_GRANTED", kFailedPrecondition, "etcdserver: permission is not granted to the role")

/// All reasons. Those with varying texts have value, name and meaning.
#define RALLY_REASONS(ROW) \
  RALLY_ETCD_REASONS(ROW) \
  /* Errors of members. */ \
  ROW(kOverloaded, "OVERLOADED", "More writes wait than the cluster can apply in time. This one was not executed.") \
  ROW(kPrefixQuota, "PREFIX_QUOTA", "The quota of a prefix is full.") \
  ROW(kNoClusterData, "NO_CLUSTER_DATA", "The member has not received the cluster's data yet.") \
  ROW(kNotCurrent, "NOT_CURRENT", "The member lacks recent writes or a leader, so another member should get the call.") \
  ROW(kClusterVersionTooLow, "CLUSTER_VERSION_TOO_LOW", "The method or a field needs a newer cluster version.") \
  ROW(kRunClosed, "RUN_CLOSED", "The run was closed.") \
  ROW(kOtherJob, "OTHER_JOB", "The run belongs to a job with another key.") \
  ROW(kJobTokenNeeded, "JOB_TOKEN_NEEDED", "The member is embedded in a job, and the call lacks that job's token.") \
  ROW(kRoundOver, "ROUND_OVER", "The round has ended, or the node has no seat in it.") \
  ROW(kAttemptOver, "ATTEMPT_OVER", "The attempt has ended, or none is under way.") \
  ROW(kStoreFull, "STORE_FULL", "The worker store has no room for the write.") \
  ROW(kAllStoresFull, "ALL_STORES_FULL", "The worker stores together are full, and unused ones can be cleared.") \
  /* Errors that the client finds. */ \
  ROW(kTooManyConnections, "TOO_MANY_CONNECTIONS", "The member is at its limit of connections.") \
  ROW(kLoginUnavailable, "LOGIN_UNAVAILABLE", "The call was not sent, because the login has not succeeded yet.") \
  ROW(kBadCertificate, "BAD_CERTIFICATE", "A certificate is missing, unreadable or not trusted.") \
  ROW(kCertificateExpired, "CERTIFICATE_EXPIRED", "The other side's certificate has expired.") \
  ROW(kAuthorityExpired, "AUTHORITY_EXPIRED", "The CA of the other side's certificate has expired.") \
  ROW(kCertificateNotYetValid, "CERTIFICATE_NOT_YET_VALID", "The other side's chain is not valid yet.") \
  ROW(kOwnCertificateRefused, "OWN_CERTIFICATE_REFUSED", "The other side has refused our certificate.") \
  ROW(kOwnCertificateExpired, "OWN_CERTIFICATE_EXPIRED", "The other side says that our chain has expired.") \
  /* Conditions that a member reports. */ \
  ROW(kAwaitsFounders, "AWAITS_FOUNDERS", "The first start waits for other founders.") \
  ROW(kRestoreConflict, "RESTORE_CONFLICT", "One founder waits with a restored backup or with data of etcd, but another is in a cluster.") \
  ROW(kUnregistered, "UNREGISTERED", "No leader has registered it since its start.") \
  ROW(kUnregisteredWithoutVote, "UNREGISTERED_WITHOUT_VOTE", "It is not registered, and cannot help to elect a leader.") \
  ROW(kCatchingUpUnregistered, "CATCHING_UP_UNREGISTERED", "It follows a leader, but is not registered yet.") \
  ROW(kCatchingUp, "CATCHING_UP", "It gets its vote when it has caught up with the leader.") \
  ROW(kAwaitsLeader, "AWAITS_LEADER", "It has no leader. The text says what the other members answer.") \
  ROW(kPeersMoved, "PEERS_MOVED", "It has no leader, and members answer at new peer URLs.") \
  ROW(kPeerCertificateOutOfDate, "PEER_CERTIFICATE_OUT_OF_DATE", "It has no leader, and a peer certificate is out of date.") \
  ROW(kRivalCluster, "RIVAL_CLUSTER", "Two clusters that were one both take writes.") \
  ROW(kDiskFull, "DISK_FULL", "Its disk is full.") \
  /* States of a process that is in no cluster (server/lifecycle/startup/lifecycle.h). */ \
  ROW(kWaitingEmpty, "WAITING_EMPTY", "Its data directory is empty.") \
  ROW(kWaitingRestored, "WAITING_RESTORED", "It has restored a backup.") \
  ROW(kWaitingWithEtcdData, "WAITING_WITH_ETCD_DATA", "It has data of etcd to import.") \
  ROW(kHeld, "HELD", "It keeps its data and does not vote. The cause is not known.") \
  ROW(kHeldRemoved, "HELD_REMOVED", "It was removed from its cluster.") \
  ROW(kHeldSuperseded, "HELD_SUPERSEDED", "A recovery has replaced its cluster.") \
  ROW(kHeldRetired, "HELD_RETIRED", "An operator has retired it.") \
  ROW(kHeldOlderCopy, "HELD_OLDER_COPY", "Its data directory was rolled back.") \
  ROW(kHeldDiffers, "HELD_DIFFERS", "Its data differs from the cluster's.")

// clang-format on

namespace rallypoint {

#define RALLY_REASON_VALUE(value, ...) value,
enum class Reason : uint8_t { kNone, RALLY_REASONS(RALLY_REASON_VALUE) };
#undef RALLY_REASON_VALUE

/// The gRPC trailer, or the header of the JSON gateway, that has the name of an error's reason.
inline constexpr std::string_view kReasonTrailer = "rallypoint-reason";

/// Returns a constant such as "NO_LEADER", or "" for kNone.
const char* reason_name(Reason reason);
/// Returns kNone for an unknown name.
Reason reason_named(std::string_view name);

/// True if a TLS connection has failed because of a certificate of either side.
bool is_about_certificate(Reason reason);
/// True if the condition of a member ends as soon as it has a leader.
bool ends_with_leader(Reason reason);

}  // namespace rallypoint
