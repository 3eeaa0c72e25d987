// Requests that once stopped a cluster, as they stand in logs of cluster version 5, and what a run may store.
#include "server/training/state/training_state.h"
#include "tests/server/state/quota_support.h"

namespace rallypoint::server::quota_test {
namespace {

/// An unknown field that is nested as deeply as protobuf allows in a part of a request.
void add_nested_groups(google::protobuf::Message& part) {
  auto* group = part.GetReflection()->MutableUnknownFields(&part);
  for (int depth = 1; depth < 100; ++depth) group = group->AddGroup(1000);
}

pb::Command join_with_nested_groups(uint64_t incarnation) {
  pb::Command command = join("job", "a");
  v1::JoinRequest request;
  EXPECT_TRUE(request.ParseFromString(command.rally_write().request()));
  request.mutable_node()->set_incarnation(incarnation);
  add_nested_groups(*request.mutable_node());
  add_nested_groups(*request.mutable_config());
  request.mutable_config()->set_max_nodes(incarnation);
  request.mutable_config()->set_last_call_ms(0);
  command.mutable_rally_write()->set_request(request.SerializeAsString());
  return command;
}

bool is_description_readable(const StateReplica& replica) {
  const auto answer =
      rally_of(*replica.machine).ask(Kind::kDescribe, encoded<v1::DescribeRequest>("run: 'job'"));
  v1::RunResponse response;
  return response.ParseFromString(answer.response) && response.newest().seats_size() == 1;
}

void expect_same_state_after_restart(StateReplica& replica) {
  const uint64_t digest = replica.machine->digest();
  replica.reopen();
  EXPECT_EQ(replica.machine->digest(), digest);
}

TEST(StoredRequests, AFailureBeforeTheFirstRoundIsRefusedAndAPlainReportStillPasses) {
  for (const ClusterVersion version : {ClusterVersion::k5, ClusterVersion::k6}) {
    StateReplica replica({}, version);
    ASSERT_EQ(replica.write(rally<v1::JoinRequest>(
                  Kind::kJoin,
                  "run: 'job' config {min_nodes: 2} node {name: 'a' incarnation: 1 local_world_size: 1}")),
              Status::ok());
    EXPECT_EQ(replica.write(rally<v1::FailRequest>(Kind::kFail, "run: 'job' node: 'a' failure {}")),
              Status::failed_precondition("node \"a\" had no seat in round 0"));
    EXPECT_EQ(replica.write(rally<v1::FailRequest>(Kind::kFail, "run: 'job' node: 'a'")), Status::ok());
    EXPECT_EQ(rally_of(*replica.machine).runs().find("job")->row().failures(), 0U);
  }
}

TEST(StoredRequests, UnknownFieldsOfEarlierVersionsLoadAndTheUpgradeRemovesThem) {
  for (const ClusterVersion version : {ClusterVersion::k1, ClusterVersion::k5}) {
    StateReplica replica({}, version);
    for (const uint64_t agent : {1, 2})
      ASSERT_EQ(replica.write(join_with_nested_groups(agent)), Status::ok());
    expect_same_state_after_restart(replica);
    EXPECT_FALSE(is_description_readable(replica)) << "older members store these fields too";
    replica.apply({}, ClusterVersion::k6);
    EXPECT_TRUE(is_description_readable(replica));
    expect_same_state_after_restart(replica);
    EXPECT_TRUE(is_description_readable(replica));
  }
}

TEST(StoredRequests, FromVersion6OnAnUnknownFieldChangesNothing) {
  StateReplica with({}, ClusterVersion::k6), without({}, ClusterVersion::k6);
  pb::Command command = join_with_nested_groups(1);
  ASSERT_EQ(with.write(command), Status::ok());
  v1::JoinRequest request;
  ASSERT_TRUE(request.ParseFromString(command.rally_write().request()));
  request.DiscardUnknownFields();
  command.mutable_rally_write()->set_request(request.SerializeAsString());
  ASSERT_EQ(without.write(command), Status::ok());
  EXPECT_EQ(with.machine->digest(), without.machine->digest());
}

TEST(StoredRequests, TheNodesOfARunStayBelowWhatOneRowOfASnapshotHolds) {
  StateReplica replica({}, ClusterVersion::k6);
  v1::JoinRequest request;
  ASSERT_TRUE(request.ParseFromString(encoded<v1::JoinRequest>(
      "run: 'job' config {min_nodes: 100} node {incarnation: 1 local_world_size: 1}")));
  request.mutable_node()->mutable_address()->assign(32 << 20, 'a');
  const auto join_as = [&](int node) {
    request.mutable_node()->set_name(std::to_string(node));
    pb::Command command;
    command.mutable_rally_write()->set_kind(static_cast<uint32_t>(Kind::kJoin));
    command.mutable_rally_write()->set_request(request.SerializeAsString());
    return replica.write(std::move(command)).code();
  };
  for (int node = 0; node < 16; ++node) ASSERT_EQ(join_as(node), Code::kOk);
  EXPECT_EQ(join_as(16), Code::kResourceExhausted);
  EXPECT_EQ(join_as(0), Code::kOk);
}

}  // namespace
}  // namespace rallypoint::server::quota_test
