#include "server/common/obs/slow_log.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "server/common/obs/logging.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

using testing::AllOf;
using testing::EndsWith;
using testing::HasSubstr;
using testing::Not;

TEST(SlowLog, NoBeginningOfARequestShowsItsValue) {
  etcdserverpb::TxnRequest txn;
  txn.add_compare()->set_value("secret");
  etcdserverpb::PutRequest& put =
      *txn.add_success()->mutable_request_txn()->add_failure()->mutable_request_put();
  put.set_key("key");
  put.set_value("secret");
  const std::string bytes = txn.SerializeAsString();
  for (size_t size = 0; size <= bytes.size(); ++size)
    EXPECT_THAT(RequestSubject::of_message(*txn.GetDescriptor(), bytes.substr(0, size)).key,
                testing::AnyOf("", "...", "k...", "ke...", "key"));
  EXPECT_EQ(RequestSubject::of_message(*txn.GetDescriptor(), bytes).key, "key");
}

TEST(SlowLog, LinesAreBoundedAndBugReportsHaveNoKeys) {
  ASSERT_TRUE(init_logging("info", {}, "a").is_ok());
  SlowLog log(Duration::millis(100), Duration::millis(300));
  const Instant start = Instant() + Duration::seconds(100);
  const auto add_at = [&](int64_t seconds, int count) {
    for (int i = 0; i < count; ++i)
      log.on_call_ended(start + Duration::seconds(seconds), Duration::millis(301), {},
                        [] { return SlowRequest{"Put", {"canary", "canary"}, 7, "canary", "canary", "OK"}; });
    log.tick(start + Duration::seconds(seconds));
    return recent_log_lines();
  };
  EXPECT_EQ(add_at(0, 25).size(), 10U);
  EXPECT_THAT(add_at(1, 4).back(),
              AllOf(HasSubstr("time_spent=301.000ms"), EndsWith("left_out=15"), Not(HasSubstr("canary"))));
  EXPECT_EQ(add_at(2, 0).size(), 11U);
  EXPECT_THAT(add_at(3, 0).back(), AllOf(HasSubstr("more requests took too long"), EndsWith("left_out=3")));
  EXPECT_EQ(add_at(60, 25).size(), 22U);
  shutdown_logging();
}

}  // namespace
}  // namespace rallypoint::server
