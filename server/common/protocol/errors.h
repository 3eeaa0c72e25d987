// The errors of etcd's v3 API: code and text. Clients look the text up in tables of their own, so each must match byte for
// byte. Only what this folder itself says is here: what the state
// machine finds comes from there with code and text.
#pragma once

#include <string>
#include <string_view>

#include "raft/base/reason.h"
#include "raft/base/status.h"

namespace rallypoint::server::v3 {

/// An error that always reads the same.
struct FixedError {
  Code code;
  std::string_view text;
  operator Status() const { return {code, std::string(text)}; }  // NOLINT: a constant that is a Status wherever one is asked for
};

/// The same for an error whose code and text are in the table of reasons.
struct ReasonedError {
  Reason reason;
  operator Status() const { return Status::of(reason); }  // NOLINT
};

inline constexpr FixedError kEmptyKey{Code::kInvalidArgument, "etcdserver: key is not provided"};
inline constexpr FixedError kKeyNotFound{Code::kInvalidArgument, "etcdserver: key not found"};  // also of an empty RequestOp
inline constexpr FixedError kValueProvided{Code::kInvalidArgument, "etcdserver: value is provided"};
inline constexpr FixedError kLeaseProvided{Code::kInvalidArgument, "etcdserver: lease is provided"};
inline constexpr ReasonedError kTooManyOps{Reason::kTooManyOperations};
inline constexpr FixedError kDuplicateKey{Code::kInvalidArgument, "etcdserver: duplicate key given in txn request"};
inline constexpr FixedError kInvalidSortOption{Code::kInvalidArgument, "etcdserver: invalid sort option"};
inline constexpr FixedError kMemberBadUrls{Code::kInvalidArgument, "etcdserver: given member URLs are invalid"};
inline constexpr ReasonedError kRequestTooLarge{Reason::kRequestTooLarge};
inline constexpr ReasonedError kUserEmpty{Reason::kUserEmpty};
inline constexpr ReasonedError kAuthFailed{Reason::kAuthFailed};
inline constexpr ReasonedError kInvalidAuthManagement{Reason::kInvalidAuthManagement};
inline constexpr ReasonedError kWrongDowngradeFormat{Reason::kWrongDowngradeFormat};
inline constexpr ReasonedError kInvalidDowngradeTarget{Reason::kInvalidDowngradeTarget};
inline constexpr FixedError kLeaseTtlTooLarge{Code::kOutOfRange, "etcdserver: too large lease TTL"};
inline constexpr ReasonedError kTooManyRequests{Reason::kTooManyRequests};
inline constexpr ReasonedError kLeaseNotFound{Reason::kLeaseNotFound};
inline constexpr ReasonedError kMemberNotFound{Reason::kMemberNotFound};
inline constexpr ReasonedError kMemberExists{Reason::kMemberExists};
inline constexpr ReasonedError kPeerUrlExists{Reason::kPeerUrlExists};
inline constexpr ReasonedError kUserNotFound{Reason::kUserNotFound};
inline constexpr ReasonedError kRoleNotFound{Reason::kRoleNotFound};
inline constexpr ReasonedError kAuthNotEnabled{Reason::kAuthNotEnabled};
inline constexpr FixedError kNotLeader{Code::kFailedPrecondition, "etcdserver: not leader"};
inline constexpr FixedError kBadTransferee{Code::kFailedPrecondition, "etcdserver: bad leader transferee"};
inline constexpr FixedError kNoDowngrade{Code::kFailedPrecondition, "etcdserver: no inflight downgrade job"};
inline constexpr ReasonedError kPermissionDenied{Reason::kPermissionDenied};
inline constexpr ReasonedError kInvalidAuthToken{Reason::kInvalidAuthToken};
inline constexpr ReasonedError kNoLeader{Reason::kNoLeader};
inline constexpr FixedError kTimeout{Code::kUnavailable, "etcdserver: request timed out"};
inline constexpr FixedError kWatchCanceled{Code::kCancelled, "etcdserver: watch canceled"};

// Without a code of their own in etcd, hence Unknown: its clients know the texts.
inline constexpr FixedError kElectionNoLeader{Code::kUnknown, "election: no leader"};
inline constexpr FixedError kElectionNotLeader{Code::kUnknown, "election: not leader"};
inline constexpr FixedError kMissingLeaderKey{Code::kUnknown, "\"leader\" field must be provided"};
inline constexpr FixedError kSessionExpired{Code::kUnknown, "mutex: session is expired"};
inline constexpr FixedError kElectionSessionExpired{Code::kUnknown, "election: session is expired"};

// Ours: etcd has no such request, or no check.
inline constexpr FixedError kKeyOfIdempotencyTooLong{Code::kInvalidArgument, "rallypoint-idempotency-key: at most 128 bytes"};
inline constexpr FixedError kUnknownAlarm{Code::kInvalidArgument, "etcdserver: unknown alarm type or action"};
inline constexpr FixedError kUnknownDowngradeAction{Code::kInvalidArgument, "etcdserver: unknown downgrade action"};
inline constexpr FixedError kStreamSortUnsupported{Code::kUnimplemented, "etcdserver: RangeStream has no sort order but the keys' own"};
inline constexpr FixedError kStreamFilterUnsupported{Code::kUnimplemented, "etcdserver: RangeStream has no revision bounds"};

inline constexpr const char* kNoClusterDataText = "rallypoint: this member has not received the cluster's data yet; ask another member";
inline constexpr const char* kWaitsForRoomText = "this member waits for room on its disk";

/// The call was not executed, and another member may serve it.
inline Status waiting_for_room_error() {
  return {Code::kUnavailable, std::string("rallypoint: ") + kWaitsForRoomText + "; 'rallypoint status' says how much it needs", Reason::kDiskFull};
}

}  // namespace rallypoint::server::v3
