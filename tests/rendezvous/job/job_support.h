// A book of jobs with its engine, as the state machine drives it; requests in short form.
#pragma once

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "rendezvous/job/job_book.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::rendezvous {

class JobFixture {
 public:
  explicit JobFixture(const JobBook::Limits& limits = {}) : limits(limits), book(std::make_unique<JobBook>(limits)) {}

  template <class Request>
  Answer apply(Kind kind, const Request& request) {
    touched.clear();
    return book->apply(kind, request.SerializeAsString(), {now, 1'700'000'000'000'000 + now.us, 1, version}, touched);
  }
  template <class Request>
  Answer ask(Kind kind, const Request& request) const {
    return book->ask(kind, request.SerializeAsString());
  }
  template <class Response>
  static Response response(const Answer& answer) {
    EXPECT_EQ(answer.what, Answer::What::kDone);
    EXPECT_TRUE(answer.status.is_ok()) << answer.status;
    Response response;
    EXPECT_TRUE(response.ParseFromString(answer.response));
    return response;
  }
  static std::string error(const Answer& answer) { return answer.what == Answer::What::kWait ? "wait: " + answer.waits_for : answer.status.to_string(); }

  void submit(const std::string& data = {}, int64_t keep_ms = 0) {
    v1::SubmitRequest request;
    request.set_job("job");
    request.set_data(data);
    request.set_keep_ms(keep_ms);
    const Answer answer = apply(Kind::kSubmit, request);
    EXPECT_TRUE(answer.status.is_ok()) << answer.status;
  }
  std::string move(v1::JobState to, const std::string& cause = {}, int64_t for_ms = 0) {
    v1::MoveRequest request;
    request.set_for_ms(for_ms);
    request.set_job("job");
    request.set_to(to);
    request.set_cause(cause);
    return apply(Kind::kMoveJob, request).status.to_string();
  }
  /// The run is so now.
  void run_is(v1::RunState state, uint64_t round, uint64_t attempt, uint32_t seats = 4, const std::string& cause = {}, const std::string& culprit = {}, bool succeeded = false) {
    v1::Run run;
    run.set_id("job");
    run.mutable_config()->set_max_nodes(4);
    run.set_state(state);
    run.set_last_round(round);
    run.set_attempt(attempt);
    run.set_cause(cause);
    run.set_culprit(culprit);
    run.set_succeeded(succeeded);
    touched.clear();
    book->follow(run, seats, {now, 1'700'000'000'000'000 + now.us, 1}, touched);
  }
  [[nodiscard]] v1::Job job() const {
    v1::ShowRequest request;
    request.set_job("job");
    return response<v1::JobResponse>(ask(Kind::kShowJob, request)).job();
  }
  [[nodiscard]] std::string state() const { return name_of(job().state()); }
  /// "QUEUED FORMING RUNNING ..."; with causes: "RESTARTING(a lost)"
  [[nodiscard]] std::string history() const {
    v1::HistoryRequest request;
    request.set_job("job");
    std::string text;
    const auto answer = response<v1::HistoryResponse>(ask(Kind::kJobHistory, request));
    for (const v1::JobEvent& event : answer.events())
      text += (text.empty() ? "" : " ") + name_of(event.to()) + (event.cause().empty() ? "" : "(" + event.cause() + ")");
    return text;
  }
  Answer barrier(const std::string& party, uint32_t size, int64_t timeout_ms = 0, uint64_t attempt = 0, const std::string& name = "b") {
    return apply(Kind::kBarrier, barrier_request(party, size, timeout_ms, attempt, name));
  }
  static v1::BarrierRequest barrier_request(const std::string& party, uint32_t size, int64_t timeout_ms = 0, uint64_t attempt = 0, const std::string& name = "b") {
    v1::BarrierRequest request;
    request.set_job("job");
    request.set_attempt(attempt);
    request.set_name(name);
    request.set_party(party);
    request.set_size(size);
    request.set_timeout_ms(timeout_ms);
    return request;
  }
  Answer set_param(const std::string& name, const std::string& value, std::optional<uint64_t> expected = {}, bool erase = false) {
    v1::SetParamRequest request;
    request.set_job("job");
    request.set_name(name);
    request.set_value(value);
    if (expected) request.set_expected_version(*expected);
    request.set_erase(erase);
    return apply(Kind::kSetParam, request);
  }
  Answer get_param(const std::string& name, std::optional<uint64_t> after = {}) const {
    v1::GetParamRequest request;
    request.set_job("job");
    request.set_name(name);
    if (after) request.set_after_version(*after);
    return ask(Kind::kGetParam, request);
  }
  /// Cluster time goes on; what is due happens.
  void pass(Duration time) {
    now = now + time;
    touched.clear();
    if (const auto next = book->next_deadline(); next && *next <= now) book->advance({now, 0, 1, version}, touched);
  }
  void change_version(ClusterVersion to) {
    storage::WriteBatch batch;
    book->collect_changes(batch);
    ASSERT_TRUE(engine.write(batch).is_ok());
    book->set_version(version = to);
    ASSERT_TRUE(book->load(engine).is_ok());
  }
  /// What a restart makes of it.
  void restart() {
    storage::WriteBatch batch;
    book->collect_changes(batch);
    ASSERT_TRUE(engine.write(batch).is_ok());
    const uint64_t digest = book->digest();
    const auto deadline = book->next_deadline();
    book = std::make_unique<JobBook>(limits);
    book->set_version(version);
    const Status status = book->load(engine);
    ASSERT_TRUE(status.is_ok()) << status;
    EXPECT_EQ(book->digest(), digest);
    EXPECT_EQ(book->next_deadline(), deadline);
  }
  [[nodiscard]] size_t rows() const {
    size_t count = 0;
    EXPECT_TRUE(engine.scan("", "", [&](auto, auto) { return ++count, true; }).is_ok());
    return count;
  }

  JobBook::Limits limits;
  std::unique_ptr<JobBook> book;
  storage::MemoryEngine engine;
  Touched touched;
  Instant now{1'000'000};
  ClusterVersion version = ClusterVersion::k1;
};

}  // namespace rallypoint::rendezvous
