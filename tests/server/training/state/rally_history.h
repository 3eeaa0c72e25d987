// A random log of commands of rallypoint.v1: a few nodes that meet, fail, take names over and are forgotten,
// and what their workers store and report. The same seed gives the same commands, as long as the answers are
// the same.
#pragma once

#include <deque>
#include <string>

#include "raft/base/random.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/methods.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"

namespace rallypoint::server {

class RallyHistory {
 public:
  struct Command {
    rendezvous::Kind kind = rendezvous::Kind::kNone;
    std::string request;
  };

  explicit RallyHistory(uint64_t seed)
      : random_(seed), nodes_(random_.between(2, 7)), new_starts_(random_.below(4)) {
    for (v1::RunConfig& config : configs_) config = random_config();
  }

  /// Time that goes by before the next command.
  int64_t pause_us() {
    return random_.chance(1, 3)
               ? static_cast<int64_t>(random_.below(random_.chance(1, 20) ? 60'000'000 : 3'000'000))
               : 1;
  }

  Command next() {
    if (random_.chance(1, 60)) first_node_ += random_.below(4);
    if (waiting_.empty() && random_.chance(1, 8)) gather();
    if (!waiting_.empty()) {
      Command command = std::move(waiting_.front());
      waiting_.pop_front();
      return command;
    }
    return random_.chance(1, 4) ? of_worker() : of_run();
  }

  /// What the last command was answered with, if that was OK.
  void answered(rendezvous::Kind kind, const std::string& response) {
    if (kind == rendezvous::Kind::kJoin) {
      v1::JoinResponse joined;
      if (joined.ParseFromString(response) && joined.has_round())
        round_ = joined.round().number(), attempt_ = joined.round().attempt();
    } else if (kind < rendezvous::Kind::kStoreCall) {
      v1::RunResponse changed;
      if (changed.ParseFromString(response) && changed.run().id() == "job")
        round_ = changed.run().last_round(), attempt_ = changed.run().attempt();
    }
  }

 private:
  using Kind = rendezvous::Kind;
  template <class Request>
  static Command command(Kind kind, const Request& request) {
    return {kind, request.SerializeAsString()};
  }
  uint64_t below(uint64_t bound) { return random_.below(bound); }
  int64_t ms(uint64_t seconds) { return static_cast<int64_t>(below(seconds) * 1000); }
  std::string run() { return random_.chance(1, 8) ? "other" : "job"; }
  std::string node() { return "n" + std::to_string((first_node_ + below(nodes_)) % 12); }
  /// Mostly the present one.
  uint64_t attempt() { return random_.chance(1, 10) ? below(attempt_ + 2) : attempt_; }

  v1::RunConfig random_config() {
    v1::RunConfig config;
    config.set_min_nodes(static_cast<uint32_t>(random_.between(1, 3)));
    config.set_max_nodes(static_cast<uint32_t>(random_.between(config.min_nodes(), 5)));
    config.set_last_call_ms(ms(3));
    if (random_.chance(1, 2)) config.set_rejoin_ms(ms(6));
    if (random_.chance(1, 2)) config.set_join_timeout_ms(1000 + ms(30));
    if (random_.chance(1, 3)) config.set_restart_budget(static_cast<uint32_t>(below(25)));
    if (random_.chance(1, 2)) config.set_backoff_ms(ms(3));
    if (random_.chance(1, 2)) config.set_flap_failures(static_cast<uint32_t>(random_.between(1, 4)));
    if (random_.chance(1, 2)) config.set_cool_down_ms(ms(15));
    if (random_.chance(1, 3)) config.set_abandon_ms(ms(60));
    if (random_.chance(1, 3)) config.set_hang_ms(ms(20));
    if (random_.chance(1, 3)) config.set_straggler_steps(static_cast<int64_t>(below(8)));
    return config;
  }
  v1::JoinRequest join(const std::string& node, uint64_t incarnation) {
    v1::JoinRequest request;
    request.set_run(run());
    request.mutable_node()->set_name(node);
    request.mutable_node()->set_incarnation(incarnation);
    request.mutable_node()->set_local_world_size(static_cast<uint32_t>(random_.between(1, 3)));
    if (random_.chance(1, 2)) request.mutable_node()->add_topology(random_.chance(1, 2) ? "x" : "y");
    *request.mutable_config() = random_.chance(9, 10) ? configs_[below(2)] : random_config();
    if (random_.chance(1, 40)) request.set_job_key("k");
    if (random_.chance(1, 40)) request.set_dialect("d");
    if (!random_.chance(new_starts_, 4))
      request.set_after_round(random_.chance(9, 10) ? round_ : below(round_ + 2));
    request.set_take_over(random_.chance(1, 4));
    request.set_members(random_.chance(1, 4));
    return request;
  }
  /// Several nodes come one after the other: they go on, or were started anew with one command line.
  void gather() {
    const uint64_t count = random_.between(1, nodes_), config = below(2);
    const bool anew = random_.chance(1, 3), take_over = random_.chance(1, 2);
    for (uint64_t i = 0; i < count; ++i) {
      uint64_t& incarnation = incarnations_[i];
      if (anew && random_.chance(3, 4)) incarnation = incarnation % 3 + 1;
      v1::JoinRequest request = join("n" + std::to_string((first_node_ + i) % 12), incarnation);
      request.set_run("job");
      request.clear_job_key();
      request.clear_dialect();
      request.set_after_round(anew ? 0 : round_);
      if (anew) *request.mutable_config() = configs_[config];
      request.set_take_over(take_over);
      waiting_.push_back(command(Kind::kJoin, request));
    }
  }

  Command of_run() {
    switch (below(20)) {
      case 0:
      case 1: {
        v1::LeaveRequest request;
        request.set_run(run());
        request.set_node(node());
        if (random_.chance(1, 2)) request.set_incarnation(random_.between(1, 3));
        if (random_.chance(1, 2)) request.set_reason("r");
        request.set_finished(random_.chance(1, 2));
        return command(Kind::kLeave, request);
      }
      case 2: {
        v1::CloseRequest request;
        request.set_run(random_.chance(1, 3) ? "job" : "other");
        request.set_by("b");
        request.set_succeeded(random_.chance(1, 2));
        return command(Kind::kClose, request);
      }
      case 3:
      case 4: {
        v1::ReopenRequest request;
        request.set_run(run());
        if (random_.chance(1, 20)) request.set_job_key("k");
        return command(Kind::kReopen, request);
      }
      case 5: {
        v1::ConfigureRequest request;
        request.set_run(run());
        *request.mutable_config() = random_config();
        return command(Kind::kConfigure, request);
      }
      case 6:
      case 7: {
        v1::FailRequest request;
        request.set_run(run());
        request.set_node(node());
        request.set_round(random_.chance(7, 8) ? round_ : below(round_ + 2));
        return command(Kind::kFail, request);
      }
      case 8: {
        v1::PromiseRequest request;
        request.set_run(run());
        request.set_node(node());
        request.set_incarnation(below(4));
        request.set_for_ms(static_cast<int64_t>(below(10'000)) - 10);
        request.set_reason("p");
        return command(Kind::kPromise, request);
      }
      case 9: {
        v1::HealthRequest request;
        request.set_run(run());
        request.set_node(node());
        request.set_healthy(random_.chance(1, 2));
        request.set_valid_ms(static_cast<int64_t>(below(20'000)));
        return command(Kind::kHealth, request);
      }
      case 10:
      case 11: {
        v1::Lost request;
        request.set_run(run());
        request.set_node(node());
        request.set_incarnation(random_.between(1, 3));
        request.set_reason("silent");
        request.set_term(random_.chance(9, 10) ? 1 : 0);
        return command(Kind::kLost, request);
      }
      default: {
        // On its own line, because compilers differ in the order in which they evaluate arguments.
        const uint64_t incarnation = random_.between(1, 3);
        return command(Kind::kJoin, join(node(), incarnation));
      }
    }
  }

  Command of_worker() {
    switch (below(9)) {
      case 0: {
        v1::SubmitRequest request;
        request.set_job(run());
        request.set_keep_ms(1000 + ms(90));
        return command(Kind::kSubmit, request);
      }
      case 1: {
        static constexpr v1::JobState kStates[] = {v1::JOB_CHECKPOINTING, v1::JOB_RUNNING, v1::JOB_CANCELLED};
        v1::MoveRequest request;
        request.set_job(run());
        request.set_to(kStates[random_.chance(1, 10) ? 2 : below(2)]);
        request.set_for_ms(ms(5));
        return command(Kind::kMoveJob, request);
      }
      case 2: {
        v1::SetParamRequest request;
        request.set_job(run());
        request.set_name("p" + std::to_string(below(3)));
        if (random_.chance(1, 4))
          request.set_erase(true);
        else
          request.set_value(std::string(below(20), 'v'));
        if (random_.chance(1, 3)) request.set_expected_version(below(5));
        return command(Kind::kSetParam, request);
      }
      case 3: {
        v1::BarrierRequest request;
        request.set_job(run());
        request.set_attempt(attempt());
        request.set_name("b" + std::to_string(below(3)));
        request.set_party("p" + std::to_string(below(4)));
        request.set_size(3);
        request.set_timeout_ms(ms(4));
        return command(Kind::kBarrier, request);
      }
      case 4:
      case 5: {
        v1::ReportRequest request;
        request.set_job(run());
        request.set_attempt(attempt());
        request.mutable_worker()->set_rank(static_cast<uint32_t>(below(4)));
        request.mutable_worker()->set_node(node());
        request.mutable_worker()->set_step(static_cast<int64_t>(below(12)));
        return command(Kind::kReport, request);
      }
      default: {
        static constexpr v1::StoreOperation kOperations[] = {
            v1::STORE_SET,        v1::STORE_GET,       v1::STORE_ADD,    v1::STORE_DELETE,
            v1::STORE_QUEUE_PUSH, v1::STORE_QUEUE_POP, v1::STORE_BARRIER};
        v1::StoreRequest request;
        request.set_run(run());
        request.set_attempt(attempt());
        request.set_operation(kOperations[below(std::size(kOperations))]);
        request.add_keys("k" + std::to_string(below(4)));
        if (request.operation() == v1::STORE_SET || request.operation() == v1::STORE_QUEUE_PUSH)
          request.add_values(std::to_string(below(100)));
        if (request.operation() == v1::STORE_ADD || request.operation() == v1::STORE_BARRIER)
          request.set_amount(static_cast<int64_t>(random_.between(1, 4)));
        return command(Kind::kStoreCall, request);
      }
    }
  }

  Random random_;
  uint64_t nodes_;
  uint64_t new_starts_;  ///< of four joins
  v1::RunConfig configs_[2];
  uint64_t first_node_ = 0;  ///< the nodes that take part change: a run forgets those that stay away
  uint64_t incarnations_[8] = {1, 1, 1, 1, 1, 1, 1, 1};
  std::deque<Command> waiting_;
  uint64_t round_ = 0, attempt_ = 0;  ///< newest known of run "job"
};

}  // namespace rallypoint::server
