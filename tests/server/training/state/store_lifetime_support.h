// Jobs, runs and ports that use the worker store of attempt 0, in cluster version 5 unless a test changes it.
#pragma once

#include "tests/rendezvous/store/store_support.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {

using rendezvous::store_request;

class StoreLifetime : public RallyStateTest {
 protected:
  static constexpr Duration kMoreThanAWeek = Duration::seconds(int64_t{8} * 24 * 3600);
  static constexpr int kStoresMax = 20'000;

  void SetUp() override { change_version(ClusterVersion::k5); }

  Answer send(v1::StoreRequest request, const std::string& run = "job", bool keep = false) {
    request.set_run(run);
    request.set_keep(keep);
    return apply(Kind::kStoreCall, request);
  }
  Status set(const std::string& key, const std::string& run = "job", bool keep = false) {
    return send(store_request(v1::STORE_SET, {key}, {"v"}), run, keep).status;
  }
  void write(const std::string& key, const std::string& run = "job", bool keep = false) {
    ASSERT_EQ(set(key, run, keep), Status::ok());
  }
  std::string keys(const std::string& run = "job") {
    return rendezvous::text_of(send(store_request(v1::STORE_LIST), run));
  }
  std::string queue_length(const std::string& name) {
    return rendezvous::text_of(send(store_request(v1::STORE_QUEUE_LENGTH, {name})));
  }
  void submit(const std::string& job = "job") {
    v1::SubmitRequest request;
    request.set_job(job);
    ASSERT_EQ(apply(Kind::kSubmit, request).status, Status::ok());
  }
  void cancel(const std::string& job = "job") {
    v1::MoveRequest request;
    request.set_job(job);
    request.set_to(v1::JOB_CANCELLED);
    ASSERT_EQ(apply(Kind::kMoveJob, request).status, Status::ok());
  }
  void join(const std::string& run) {
    v1::JoinRequest request;
    request.set_run(run);
    request.mutable_node()->set_name("a");
    request.mutable_node()->set_incarnation(7);
    request.mutable_node()->set_local_world_size(1);
    request.mutable_config()->set_min_nodes(1);
    ASSERT_EQ(apply(Kind::kJoin, request).status, Status::ok());
  }
  void leave(const std::string& run, bool finished) {
    v1::LeaveRequest request;
    request.set_run(run);
    request.set_node("a");
    request.set_finished(finished);
    ASSERT_EQ(apply(Kind::kLeave, request).status, Status::ok());
  }
  void attach_and_write(const std::string& key) {
    send(store_request(v1::STORE_ATTACH, {"port"}, {"process"}, ++period));
    v1::StoreRequest request = store_request(v1::STORE_SET, {key}, {"w"});
    request.set_from_port(true);
    send(request);
  }
  void detach() { send(store_request(v1::STORE_DETACH, {"port"}, {"process"}, period)); }
  v1::ListStoresResponse list(const std::string& after = "", uint32_t limit = 0) {
    v1::ListStoresRequest request;
    request.set_after(after);
    request.set_limit(limit);
    v1::ListStoresResponse response;
    EXPECT_TRUE(
        response.ParseFromString(state->ask(Kind::kListStores, request.SerializeAsString()).response));
    return response;
  }
  std::vector<std::string> store_rows() {
    restart();
    std::vector<std::string> rows;
    const auto add = [&](std::string_view key, std::string_view value) {
      rows.push_back(std::string(key) + '=' + std::string(value));
      return true;
    };
    EXPECT_TRUE(engine.scan("w", "x", add).is_ok());
    return rows;
  }

  int64_t period = 0;
};

}  // namespace rallypoint::server
