// How reasons are named, and found for senders that name none.
#include "raft/base/known_texts.h"

#include <gtest/gtest.h>

#include "raft/base/reason.h"

namespace rallypoint::known_texts {
namespace {

static_assert(sizeof(Status) == sizeof(int64_t) + sizeof(std::string), "the reason must take no space");

TEST(KnownTexts, EachReasonHasItsOwnName) {
#define RALLY_LISTED_REASON(value, ...) Reason::value,
  for (const Reason reason : {RALLY_REASONS(RALLY_LISTED_REASON)})
    EXPECT_EQ(reason_named(reason_name(reason)), reason);
  for (const Reason reason : {RALLY_ETCD_REASONS(RALLY_LISTED_REASON)})
    EXPECT_EQ(received_error(Code::kUnknown, Status::of(reason).message()).reason(), reason);
#undef RALLY_LISTED_REASON
}

TEST(KnownTexts, ANamedReasonOverrulesTheText) {
  EXPECT_EQ(received_error(Code::kUnavailable, "etcdserver: no leader", "NO_SPACE").reason(),
            Reason::kNoSpace);
  EXPECT_EQ(received_error(Code::kUnavailable, "etcdserver: no leader", "LATER").reason(), Reason::kNone);
}

TEST(KnownTexts, AStoredErrorEqualsTheOriginal) {
  EXPECT_EQ(Status::of(Reason::kNoLeader), Status::unavailable("etcdserver: no leader"));
}

TEST(KnownTexts, AUsersTextGivesNoReason) {
  for (const char* text :
       {"there is no job 'etcdserver: permission denied'", "run \"was closed\" has other settings",
        "job 'j' has ended: FAILED, round 1 of run \"j\" is over for that node",
        "attempt 2 of run 'x' is over: attempt 1' has not begun: attempt 1 is under way", "round ", ""})
    EXPECT_EQ(received_error(Code::kFailedPrecondition, text).reason(), Reason::kNone) << text;
  EXPECT_EQ(received_error(Code::kResourceExhausted, "rallypoint: the quota of the prefix '/certificates/'")
                .reason(),
            Reason::kPrefixQuota);
  EXPECT_EQ(condition("the disk of /does not vote yet is full: 1 MB are free, and it needs 2 MB"),
            Reason::kDiskFull);
  EXPECT_FALSE(is_move_after_save("a worker on node a failed: x; all workers saved first"));
  EXPECT_FALSE(is_move_after_unconfirmed_save("node a is drained; all workers saved first"));
  EXPECT_FALSE(is_move_after_save(
      "node a is drained; the save is assumed, because a worker did not call job.saved()"));
}

TEST(KnownTexts, TheRefusalOfAWatchHasACodeAndAReason) {
  for (const char* text : {"rpc error: code = PermissionDenied desc = etcdserver: permission denied",
                           "etcdserver: permission denied"}) {
    EXPECT_EQ(watch_refusal(text), Status(Code::kPermissionDenied, text));
    EXPECT_EQ(watch_refusal(text).reason(), Reason::kPermissionDenied);
  }
  EXPECT_EQ(watch_refusal("mvcc: watcher range is empty").code(), Code::kInvalidArgument);
  EXPECT_EQ(watch_refusal("").code(), Code::kCancelled);
}

}  // namespace
}  // namespace rallypoint::known_texts
