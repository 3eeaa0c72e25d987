// What the tests of runs share: a book with a clock, and requests in one line.
#pragma once

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <map>
#include <string>
#include <vector>

#include "rendezvous/run/run_book.h"
#include "tests/support/memory_engine.h"

namespace rallypoint::rendezvous::testing {

/// Agents as they come: each name's newest incarnation, and what it was told last.
class Story {
 public:
  explicit Story(std::string run = "job") : run_(std::move(run)) {}

  RunBook book;
  Moment moment{Instant{1'000'000'000}, 77, 1};
  Touched touched;
  v1::RunConfig config;

  Story& nodes(uint32_t min, uint32_t max) {
    config.set_min_nodes(min);
    config.set_max_nodes(max);
    return *this;
  }
  /// Time goes by, in steps as a leader's ticks make them.
  void pass(double seconds) {
    const Instant until = moment.now + Duration::micros(static_cast<int64_t>(seconds * 1e6));
    while (book.next_deadline() && *book.next_deadline() <= until) {
      moment.now = std::max(moment.now, *book.next_deadline());
      book.advance(moment, touched);
      check();
    }
    moment.now = until;
  }
  Answer send(Kind kind, const google::protobuf::Message& request) {
    if (book.next_deadline() && *book.next_deadline() <= moment.now) book.advance(moment, touched);
    Answer answer = book.apply(kind, request.SerializeAsString(), moment, touched);
    check();
    return answer;
  }
  void check() {
    book.check_invariants();
    if (const Run* run = book.find(run_)) run->check_invariants();
  }
  v1::JoinRequest join_request(const std::string& name, uint64_t incarnation = 0, uint64_t after_round = 0) {
    v1::JoinRequest request;
    request.set_run(run_);
    request.mutable_node()->set_name(name);
    request.mutable_node()->set_incarnation(incarnation != 0 ? incarnation : incarnation_of(name));
    request.mutable_node()->set_local_world_size(1);
    request.mutable_node()->set_address("addr-" + name);
    *request.mutable_config() = config;
    request.set_after_round(after_round);
    return request;
  }
  Answer join(const std::string& name, uint64_t after_round = 0) {
    return send(Kind::kJoin, join_request(name, 0, after_round));
  }
  void all_join(const std::vector<std::string>& names, uint64_t after_round = 0) {
    for (const std::string& name : names) join(name, after_round);
  }
  Answer ask(const std::string& name, uint64_t after_round = 0) const {
    return book.ask(Kind::kJoin,
                    const_cast<Story*>(this)->join_request(name, 0, after_round).SerializeAsString());
  }
  Answer lose(const std::string& name, const std::string& reason = "silent") {
    v1::Lost lost;
    lost.set_run(run_);
    lost.set_node(name);
    lost.set_incarnation(incarnation_of(name));
    lost.set_reason(reason);
    lost.set_term(moment.term);
    return send(Kind::kLost, lost);
  }
  Answer leave(const std::string& name, bool finished = false) {
    v1::LeaveRequest request;
    request.set_run(run_);
    request.set_node(name);
    request.set_incarnation(incarnation_of(name));
    request.set_finished(finished);
    return send(Kind::kLeave, request);
  }
  Answer fail(const std::string& name, uint64_t round, const std::string& reason = "") {
    v1::FailRequest request;
    request.set_run(run_);
    request.set_node(name);
    request.set_round(round);
    request.set_reason(reason);
    return send(Kind::kFail, request);
  }
  Answer promise(const std::string& name, int64_t for_ms, const std::string& reason = "checkpoint") {
    v1::PromiseRequest request;
    request.set_run(run_);
    request.set_node(name);
    request.set_incarnation(incarnation_of(name));
    request.set_for_ms(for_ms);
    request.set_reason(reason);
    return send(Kind::kPromise, request);
  }
  Answer health(const std::string& name, bool healthy, const std::string& reason = "", int64_t valid_ms = 0) {
    v1::HealthRequest request;
    request.set_run(run_);
    request.set_node(name);
    request.set_healthy(healthy);
    request.set_reason(reason);
    request.set_valid_ms(valid_ms);
    return send(Kind::kHealth, request);
  }
  Answer close(const std::string& by, const std::string& reason) {
    v1::CloseRequest request;
    request.set_run(run_);
    request.set_by(by);
    request.set_reason(reason);
    return send(Kind::kClose, request);
  }
  Answer reopen() {
    v1::ReopenRequest request;
    request.set_run(run_);
    return send(Kind::kReopen, request);
  }
  Answer watch(const std::string& name, uint64_t round, uint64_t seen) const {
    v1::WatchRequest request;
    request.set_run(run_);
    request.set_round(round);
    request.set_seen(seen);
    request.set_node(name);
    if (!name.empty()) request.set_incarnation(const_cast<Story*>(this)->incarnation_of(name));
    return book.ask(Kind::kWatch, request.SerializeAsString());
  }
  const Run& run() const { return *book.find(run_); }
  std::string why() const { return run().waiting_for(); }
  uint64_t round() const { return run().row().last_round(); }
  /// Names by rank, of the newest round.
  std::vector<std::string> seats() const {
    std::vector<std::string> names;
    for (const auto& seat : run().round()->seats()) names.push_back(seat.node().name());
    return names;
  }
  v1::MemberState state_of(const std::string& name) const { return run().nodes().at(name).row.state(); }
  /// The agent's process is another one now.
  void restart(const std::string& name) { ++incarnations_[name]; }
  uint64_t incarnation_of(const std::string& name) {
    return incarnations_.try_emplace(name, 1).first->second;
  }

 private:
  std::string run_;
  std::map<std::string, uint64_t> incarnations_;
};

inline v1::JoinResponse joined(const Answer& answer) {
  EXPECT_EQ(answer.what, Answer::What::kDone);
  EXPECT_TRUE(answer.status.is_ok()) << answer.status;
  v1::JoinResponse response;
  EXPECT_TRUE(response.ParseFromString(answer.response));
  return response;
}
inline v1::WatchResponse told(const Answer& answer) {
  EXPECT_EQ(answer.what, Answer::What::kDone);
  EXPECT_TRUE(answer.status.is_ok()) << answer.status;
  v1::WatchResponse response;
  EXPECT_TRUE(response.ParseFromString(answer.response));
  return response;
}
MATCHER(Waits, "") {
  return arg.what == Answer::What::kWait && !arg.keys.empty();
}
MATCHER(IsDone, "") {
  return arg.what == Answer::What::kDone && arg.status.is_ok();
}
MATCHER_P2(FailsWith, code, text, "") {
  *result_listener << arg.status;
  return arg.what == Answer::What::kDone && arg.status.code() == code &&
         arg.status.message().find(text) != std::string::npos;
}

}  // namespace rallypoint::rendezvous::testing
