// Jobs under cluster version 5, driven by the requests of agents and workers, and the calls of JobStatus.
#pragma once

#include <gmock/gmock.h>

#include <functional>
#include <string>
#include <vector>

#include "rendezvous/job/job_status.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {

class JobStatusTest : public RallyStateTest {
 protected:
  using Names = std::vector<std::string>;
  static constexpr int64_t kSecond = 1'000'000;

  JobStatusTest() { change_version(ClusterVersion::k5); }

  void pass(int64_t seconds) { advance(Duration::seconds(seconds)); }
  [[nodiscard]] const v1::Run& run() const { return state->runs().find(id)->row(); }

  void join(const std::string& node, uint64_t after_round = 0, const Names& topology = {}) {
    v1::JoinRequest request;
    request.set_run(id);
    request.set_after_round(after_round);
    request.mutable_node()->set_name(node);
    request.mutable_node()->set_incarnation(7);
    request.mutable_node()->set_local_world_size(workers_per_node);
    request.mutable_node()->mutable_topology()->Assign(topology.begin(), topology.end());
    *request.mutable_config() = config;
    request.set_max_rounds_without_step(max_rounds_without_step);
    must(Kind::kJoin, request);
  }
  /// Starts a round with exactly these nodes.
  void meet(const Names& nodes) {
    config.set_min_nodes(static_cast<uint32_t>(nodes.size()));
    for (const std::string& node : nodes) join(node);
  }
  void rejoin(const Names& nodes) {
    const uint64_t round = run().last_round();
    for (const std::string& node : nodes) join(node, round);
  }
  void lose(const std::string& node) {
    v1::Lost lost;
    lost.set_run(id);
    lost.set_node(node);
    lost.set_incarnation(7);
    lost.set_reason("its connection broke");
    lost.set_term(1);
    must(Kind::kLost, lost);
  }
  void fail(const std::string& node, const std::string& reason) {
    v1::FailRequest request;
    request.set_run(id);
    request.set_node(node);
    request.set_round(run().last_round());
    request.set_reason(reason);
    must(Kind::kFail, request);
  }
  void leave(const std::string& node, bool finished) {
    v1::LeaveRequest request;
    request.set_run(id);
    request.set_node(node);
    request.set_finished(finished);
    must(Kind::kLeave, request);
  }
  void move(v1::JobState to) {
    v1::MoveRequest request;
    request.set_job(id);
    request.set_to(to);
    must(Kind::kMoveJob, request);
  }
  void submit() {
    v1::SubmitRequest request;
    request.set_job(id);
    must(Kind::kSubmit, request);
  }
  /// All workers of the seated nodes report the step, or those of one node.
  void report(int64_t step, const std::string& only_node = {}) {
    v1::ReportRequest request;
    request.set_job(id);
    request.set_attempt(run().attempt());
    request.mutable_worker()->set_step(step);
    for (const v1::Seat& seat : state->runs().find(id)->round()->seats()) {
      if (!only_node.empty() && seat.node().name() != only_node) continue;
      request.mutable_worker()->set_node(seat.node().name());
      for (uint32_t i = 0; i < seat.node().local_world_size(); ++i) {
        request.mutable_worker()->set_rank(seat.first_rank() + i);
        must(Kind::kReport, request);
      }
    }
  }
  /// Reports `first` at once, and each further step after `seconds`.
  void train(int64_t first, int64_t last, int64_t seconds = 1) {
    for (int64_t step = first; step <= last; ++step) {
      if (step != first) pass(seconds);
      report(step);
    }
  }

  /// Runs a call to its end, and counts its slices.
  rendezvous::SlicedAnswer try_call(Kind kind, const google::protobuf::Message& request) {
    const rendezvous::JobsView view{state->jobs(), now, now.us, filter ? "some" : "all", filter, is_stale};
    rendezvous::JobStatusCall call(kind, request.SerializeAsString());
    for (slices = 1;; ++slices)
      if (auto answer = call.step(view, scans); !answer.is_ok() || answer->has_value()) return answer;
  }
  template <class Response>
  Response call(Kind kind, const google::protobuf::Message& request) {
    const auto answer = try_call(kind, request);
    Response response;
    EXPECT_TRUE(answer.is_ok() && response.ParseFromString(**answer)) << answer.status();
    return response;
  }
  template <class Response, class Request>
  Response call_for_job(Kind kind, Request request) {
    request.set_job(id);
    return call<Response>(kind, request);
  }
  v1::JobDetailResponse detail() {
    return call_for_job<v1::JobDetailResponse>(Kind::kJobDetail, v1::JobDetailRequest());
  }
  v1::JobSummary summary() { return detail().summary(); }
  v1::JobRoundsResponse rounds(const v1::JobRoundsRequest& request = {}) {
    return call_for_job<v1::JobRoundsResponse>(Kind::kJobRounds, request);
  }
  v1::JobNodesResponse nodes(const v1::JobNodesRequest& request = {}) {
    return call_for_job<v1::JobNodesResponse>(Kind::kJobNodes, request);
  }
  v1::JobSummariesResponse summaries(const v1::JobSummariesRequest& request = {}) {
    return call<v1::JobSummariesResponse>(Kind::kJobSummaries, request);
  }
  v1::BlamedNodesResponse blamed(int64_t window_seconds = 0) {
    v1::BlamedNodesRequest request;
    request.set_window_ms(window_seconds * 1000);
    return call<v1::BlamedNodesResponse>(Kind::kBlamedNodes, request);
  }
  /// The causes of the job's events that have one, oldest first.
  [[nodiscard]] Names causes() const {
    Names found;
    const v1::HistoryResponse history = state->jobs().find(id)->history({});
    for (const v1::JobEvent& event : history.events())
      if (!event.cause().empty()) found.push_back(event.cause());
    return found;
  }
  void must(Kind kind, const google::protobuf::Message& request) {
    const Answer answer = apply(kind, request);
    EXPECT_TRUE(answer.status.is_ok()) << answer.status;
  }

  std::string id = "train";  ///< of the job that the functions above are about
  v1::RunConfig config;
  uint32_t workers_per_node = 1;
  uint32_t max_rounds_without_step = 0;
  bool is_stale = false;
  std::function<bool(std::string_view)> filter;  ///< the caller's rights; empty = all
  rendezvous::JobScans scans;
  size_t slices = 0;  ///< of the last call
};

}  // namespace rallypoint::server
