// Examinations: collects the reports of all members for a call of Doctor.Examine.
//
//   called member               each member, also the called one           its peers
//        | ------- question ------->   |                                       |
//        |                             | ------- ping, three times --------->  |
//        |                             | <------ pong: clock, commit index --  |
//        | <------ report ----------   |  when it has applied that index
//
// Callers that poll ask for a recent examination, and share it.
//
// Nothing goes through Raft, so it needs no quorum. Each wait has a deadline, and no message is repeated.
// A release without a doctor ignores the messages. Pure and single-threaded; Doctor owns it.
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <optional>

#include "server/common/protocol/api.h"
#include "server/doctor/messages.pb.h"
#include "server/doctor/observations.h"

namespace rallypoint::server {

class Examinations {
 public:
  struct Time {
    Instant monotonic;
    int64_t wall_unix_us = 0;
  };
  /// What it needs of its member. None of these may call it back.
  struct Host {
    std::function<Time()> now;
    std::function<ClusterView()> view;
    std::function<void(uint64_t to, const pb::DoctorMessage&)> send;
    /// Returns this member's report without its peers and its lag.
    std::function<v1::MemberReport(const ClusterView&, bool bundle)> describe;
    /// Reads --wanted-size-file. Returns 0 without that option.
    std::function<Result<unsigned>()> wanted_size = [] { return Result<unsigned>(0U); };
  };
  using Done = std::function<void(Result<v1::ExamineResponse>)>;

  /// Times such as "down for 12 s" are this exact.
  static constexpr Duration kObservationPeriod = Duration::seconds(1);
  /// A member reports after this time, even if pongs are missing or it lags.
  static constexpr Duration kMeasureTimeout = Duration::seconds(1);
  /// This is longer than the transport needs to drop the link to a frozen process.
  static constexpr Duration kReportTimeout = Duration::millis(2500);
  /// Further calls fail with ResourceExhausted.
  static constexpr size_t kCallsMax = 16;
  /// A caller that asks for a recent examination gets the last one up to this age, and else starts the next.
  static constexpr Duration kRecentAge = Duration::seconds(2);
  /// If that takes longer than kPollerWait, the caller gets the last one after all, up to kStaleAge.
  static constexpr Duration kPollerWait = Duration::millis(250);
  static constexpr Duration kStaleAge = Duration::seconds(10);
  /// Of those that wait for the next one. Further ones fail with ResourceExhausted.
  static constexpr size_t kPollersMax = 1024;

  /// `first_id` must differ from the ids of an earlier process, whose answers may still arrive.
  Examinations(Host host, uint64_t first_id) : host_(std::move(host)), next_id_(first_id) {}

  void examine(v1::ExamineRequest request, Done done);
  void receive(uint64_t from, const pb::DoctorMessage& message);
  /// Ends what is complete or overdue. Call it after the methods above, often while is_busy(), and at least
  /// every kObservationPeriod.
  void advance();
  [[nodiscard]] bool is_busy() const { return !calls_.empty() || !measurements_.empty(); }

 private:
  /// Further questions get no report.
  static constexpr size_t kMeasurementsMax = 8 * kCallsMax;
  /// The fastest one counts, because any of them may wait behind other work.
  static constexpr int kPings = 3;

  struct OpenCall {
    uint64_t id = 0;
    v1::ExamineRequest request;
    Done done;
    Instant deadline;
    std::map<uint64_t, pb::DoctorMessage> reports;
  };
  struct Probe {
    uint64_t ping_id = 0;
    Time sent;
    int pongs = 0;
    v1::MemberReport::Peer result;
  };
  struct Measurement {
    std::optional<uint64_t> asked_by;  ///< Empty for a call of this member.
    uint64_t question_id = 0;
    bool bundle = false;
    Instant deadline;
    uint64_t commit_index = 0;  ///< The highest that any member had at the start.
    std::map<uint64_t, Probe> probes;
  };

  struct Poller {
    Done done;
    Instant since;
  };

  void begin_call(v1::ExamineRequest request, Done done);
  void poll(Done done);
  /// Gives the last shared examination to the pollers that have waited since this time.
  void answer_pollers(Instant since_max);
  void measure(std::optional<uint64_t> asked_by, const pb::DoctorMessage& question);
  void ping(uint64_t peer, Probe& probe);
  void on_pong(uint64_t from, const pb::DoctorMessage& pong);
  void on_report(uint64_t from, const pb::DoctorMessage& report);
  void report(const Measurement& measurement, const ClusterView& view);
  void answer(OpenCall& call, const ClusterView& view, Instant now) const;

  const Host host_;
  uint64_t next_id_;
  Observations observations_;
  std::list<OpenCall> calls_;
  std::list<Measurement> measurements_;
  std::list<Poller> pollers_;  ///< Oldest first. It is empty unless is_sharing_.
  bool is_sharing_ = false;    ///< One of calls_ is the next shared examination.
  std::optional<v1::ExamineResponse> shared_;
  Instant shared_at_;
};

}  // namespace rallypoint::server
