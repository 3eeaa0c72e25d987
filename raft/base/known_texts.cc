#include "raft/base/known_texts.h"

#include <algorithm>
#include <cerrno>
#include <span>
#include <system_error>
#include <utility>

#include "raft/base/reason.h"

namespace rallypoint::known_texts {
namespace {

/// A pattern must match the whole text. '#' stands for a number, and '*' for any text.
struct KnownText {
  Reason reason;
  std::string_view pattern;
};

#define RALLY_ETCD_TEXT(value, name, code, text) {Reason::value, text},
constexpr KnownText kEtcdTexts[] = {RALLY_ETCD_REASONS(RALLY_ETCD_TEXT)};
#undef RALLY_ETCD_TEXT

constexpr KnownText kErrorTexts[] = {
    {Reason::kAuthFailed, "etcdserver: authentication failed*"},
    {Reason::kPermissionDenied, "etcdserver: permission denied: *"},
    {Reason::kTooManyOperations, "etcdserver: too many operations in txn request: *"},
    {Reason::kRequestTooLarge, "grpc: received message larger than max (*"},
    {Reason::kNoSpace, "rallypoint: database space exceeded: *"},
    {Reason::kPrefixQuota, "rallypoint: the quota of the prefix '*"},
    {Reason::kNoClusterData, "rallypoint: this member has not received the cluster's data yet*"},
    {Reason::kClusterVersionTooLow, "/rallypoint.* needs cluster version #.#, and this cluster has #.#; *"},
    {Reason::kClusterVersionTooLow, "keep needs cluster version #.#*"},
    {Reason::kClusterVersionTooLow, "stall_ms needs cluster version #.#*"},
    {Reason::kClusterVersionTooLow, "a Lighthouse needs cluster version #.#*"},
    {Reason::kClusterVersionTooLow, "the diagnosis of hangs needs cluster version #.#*"},
    {Reason::kClusterVersionTooLow, "rallypoint: revoking tokens needs cluster version #.#*"},
    {Reason::kClusterVersionTooLow, "rallypoint: users and roles need cluster version #.#*"},
    {Reason::kStoreFull, "the worker store of run '*', attempt #, is full: # * of at most #"},
    {Reason::kStoreFull, "the worker stores of this cluster are full: # bytes of at most #"},
    {Reason::kAllStoresFull, "the worker stores of this cluster are full: # bytes of at most #; *"},
};

/// Errors with other codes begin alike, and may end with a user's text.
constexpr KnownText kFailedPreconditionTexts[] = {
    {Reason::kRunClosed, "run \"*\" was closed*; reopen it, or use another run id"},
    {Reason::kRunClosed, "run \"*\" was closed*..."},  // A long cause was cut.
    {Reason::kRunClosed, "node \"*\" of run \"*\" was there when the run was closed"},
    {Reason::kRoundOver, "round # of run \"*\" is over for that node"},
    {Reason::kRoundOver, "round # of run \"*\" is over; the newest is #"},
    {Reason::kAttemptOver, "attempt # of *' is over: attempt # is under way"},
    {Reason::kAttemptOver,
     "attempt # of run '*' is over, or has never begun: no attempt of that run is under way"},
    {Reason::kAttemptOver, "attempt # of job '*' is over, or has never begun: none is under way"},
};

/// The first match counts.
constexpr KnownText kConditionTexts[] = {
    {Reason::kNoLeader, "etcdserver: no leader"},
    {Reason::kUnregistered, "not registered with a leader yet"},
    {Reason::kUnregisteredWithoutVote, "not registered with a leader yet; this member does not vote yet"},
    {Reason::kCatchingUpUnregistered, "catching up, and not registered with a leader yet"},
    {Reason::kCatchingUp, "catching up with the leader*"},
    {Reason::kRivalCluster, "two clusters take writes: *"},
    {Reason::kPeerCertificateOutOfDate, "no leader: a certificate *"},
    {Reason::kPeersMoved, "no leader: # of # voting members answer and have the data*; a new peer URL at *"},
    {Reason::kAwaitsLeader, "no leader: *"},
    {Reason::kRestoreConflict,
     "the first start waits, because * is a member of cluster *; stop it and restore the same file there, *"},
    {Reason::kAwaitsFounders, "the first start waits *"},
    {Reason::kDiskFull, "the disk of * is full: # MB are free, *"},
};

constexpr KnownText kStateTexts[] = {
    {Reason::kWaitingRestored,
     "the first start waits until *. To go on alone, without them, run 'rallypoint recover' here"},
    {Reason::kWaitingRestored,
     "the first start waits, because *; stop it and restore the same file there, *"},
    {Reason::kHeldRetired, "this member was retired from cluster *. It keeps its data, *"},
    {Reason::kHeldSuperseded, "cluster * had lost its quorum, * keeps its data*"},
    {Reason::kHeld, "this member keeps its data, and joins cluster *"},
    // The member's own note comes first. No client can put a text into a condition.
    {Reason::kHeld, "*. This member keeps its data until a leader replaces it*"},
};

/// Returns how many bytes at the start of `text` match a pattern without '*', or npos.
size_t match_start(std::string_view text, std::string_view pattern) {
  size_t at = 0;
  for (const char wanted : pattern) {
    const size_t before = at;
    if (wanted == '#')
      at = std::min(text.find_first_not_of("0123456789", at), text.size());
    else if (at < text.size() && text[at] == wanted)
      ++at;
    if (at == before) return std::string_view::npos;
  }
  return at;
}

/// Each part between two stars takes its first match, so there is no backtracking.
bool matches(std::string_view text, std::string_view pattern) {
  for (bool may_skip = false;;) {
    const size_t star = pattern.find('*');
    const size_t size = match_start(text, pattern.substr(0, star));
    if (star == std::string_view::npos && size == text.size()) return true;
    if (star != std::string_view::npos && size != std::string_view::npos) {
      text.remove_prefix(size);
      pattern.remove_prefix(star + 1);
      may_skip = true;
    } else if (may_skip && !text.empty()) {
      text.remove_prefix(1);
    } else {
      return false;
    }
  }
}

Reason look_up(std::span<const KnownText> table, std::string_view text) {
  for (const KnownText& row : table)
    if (matches(text, row.pattern)) return row.reason;
  return Reason::kNone;
}

Reason reason_of_error(Code code, std::string_view text) {
  if (code == Code::kOk) return Reason::kNone;
  // etcd's lock and election services send these with the code Unknown.
  if (const Reason reason = look_up(kEtcdTexts, text); reason != Reason::kNone) return reason;
  if (const Reason reason = look_up(kErrorTexts, text); reason != Reason::kNone) return reason;
  return code == Code::kFailedPrecondition ? look_up(kFailedPreconditionTexts, text) : Reason::kNone;
}

bool is_move_with_outcome(std::string_view cause, std::string_view outcome) {
  // After these words comes a user's text, which may end in any way.
  for (const char* other : {"a worker on node *", "the workers hang: *", "the job has ended: *",
                            "node * left: *", "*; meanwhile *", "*; nothing was saved: *"})
    if (matches(cause, other)) return false;
  return cause.ends_with(outcome);
}

}  // namespace

Status received_error(Code code, std::string text, std::string_view reason) {
  const Reason value = reason.empty() ? reason_of_error(code, text) : reason_named(reason);
  return {code, std::move(text), value};
}

Status watch_refusal(const std::string& cancel_reason) {
  for (const Code code : {Code::kPermissionDenied, Code::kUnauthenticated, Code::kInvalidArgument}) {
    const std::string start = std::string("rpc error: code = ") + code_name(code) + " desc = ";
    if (cancel_reason.starts_with(start))
      return {code, cancel_reason, reason_of_error(code, cancel_reason.substr(start.size()))};
  }
  if (cancel_reason == "mvcc: watcher range is empty") return Status::invalid_argument(cancel_reason);
  const Reason reason = reason_of_error(Code::kCancelled, cancel_reason);
  const bool is_denied = reason == Reason::kPermissionDenied || reason == Reason::kInvalidAuthToken;
  return {is_denied ? Status::of(reason).code() : Code::kCancelled, cancel_reason, reason};
}

bool is_etcd_error(const Status& status) {
  return status.message().starts_with("etcdserver: ");
}

bool names_server(const Status& status) {
  return is_etcd_error(status) || status.message().starts_with("rallypoint: ");
}

bool is_connection_limit(std::string_view body) {
  return body.starts_with("too many connections: ");
}

std::string_view version_needed_by_rpc(std::string_view text) {
  if (!text.starts_with('/') || look_up(kErrorTexts, text) != Reason::kClusterVersionTooLow) return {};
  text.remove_prefix(text.find(' '));
  return text.substr(0, text.find(';'));
}

Reason condition(std::string_view text, std::string_view reason) {
  return reason.empty() ? look_up(kConditionTexts, text) : reason_named(reason);
}

Reason state_in(std::string_view text) {
  return look_up(kStateTexts, text);
}

bool is_about_slowness(std::string_view log_line) {
  return log_line.find(" took too long") != std::string_view::npos || log_line == "request stats";
}

bool matters_to_restore(std::string_view warning) {
  return warning.starts_with("the environment variable") || warning.starts_with("--data-dir") ||
         warning.starts_with("--name");
}

bool is_move_after_save(std::string_view cause) {
  return is_move_with_outcome(cause, "; all workers saved first");
}

bool is_move_after_unconfirmed_save(std::string_view cause) {
  return is_move_with_outcome(cause,
                              "; the save is not confirmed, because a worker did not call job.saved()") ||
         is_move_with_outcome(cause, "; the save is assumed, because a worker did not call job.saved()");
}

bool is_end_of_round(std::string_view save_failure) {
  return save_failure == "the round has ended";
}

bool is_plain_cancellation(std::string_view cause) {
  return cause == "cancelled";
}

bool names_stall_limit(std::string_view cause) {
  return cause.find("no progress for ") != std::string_view::npos;
}

std::string_view worker_error_in(std::string_view cause, const std::string& reporter,
                                 const std::string& culprit) {
  const std::string prefix = "a worker on node " + (reporter.empty() ? culprit : reporter) + " failed: ";
  const size_t start = cause.rfind(prefix, reporter.empty() ? 0 : std::string_view::npos);
  return start == std::string_view::npos ? std::string_view() : cause.substr(start + prefix.size());
}

bool is_leave_after_signal(std::string_view reason) {
  return reason == "its agent was stopped";
}

bool has_left_after_signal(std::string_view cause) {
  return cause.find(" left: its agent was stopped") != std::string_view::npos;
}

}  // namespace rallypoint::known_texts
