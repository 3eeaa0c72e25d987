// TrainingCalls: training as the store's CallService. It passes calls, messages and the steps of a turn on to
// its parts:
//
//   calls of runs, jobs and stores --> RallyRequests --> AgentLiveness --- reports ---> the leader
//   calls of Lighthouses --> LighthouseCalls <--- questions and answers ---> LighthouseLeader
//
// On the leader, these messages do not pass the network. They may be lost, and their senders repeat them.
// Owned by Requests, single-threaded.
#pragma once

#include "server/node/requests/call_service.h"
#include "server/training/calls/agent_liveness.h"
#include "server/training/calls/lighthouse_calls.h"
#include "server/training/calls/lighthouse_leader.h"
#include "server/training/calls/rally_requests.h"
#include "server/training/monitoring/monitor.h"

namespace rallypoint::server {

/// The numbers are part of the peer protocol, beside those of PeerAppType.
enum TrainingMessage : uint8_t {
  kAgentReport = 7,
  kAgentReportAll = 8,  ///< The leader has missed a report and asks for a full one.
  kLighthouseQuestions = 10,
  kLighthouseAnswers = 11,
};

class TrainingCalls final : public CallService {
 public:
  explicit TrainingCalls(const CallHost& host) : host_(host) {}

  void admit(RallyCall&& call, const RequestContext& context) override;
  void cancel(const CancelCall& request, Instant now) override;
  void execute_read(WaitingRead::ServiceRead read, const RequestContext& context) override;
  void fail_read(WaitingRead::ServiceRead read, Status status, Instant now, const RaftPosition& at) override;
  void write_applied(Call call, service::Answer answer, const RequestContext& context) override {
    requests_.write_applied(call, std::move(answer), context);
  }
  void fail_write(Call call, Status status, Instant now, const RaftPosition& at) override {
    requests_.fail_write(call, std::move(status), now, at);
  }

  void entries_applied(const Effects& effects, const RequestContext& context) override;
  void state_replaced(const RequestContext& context) override { requests_.state_replaced(context); }
  void policy_changed(const PolicyChange& change, const RequestContext& context) override {
    requests_.policy_changed(change, context);
  }

  void set_role(const MemberRole& role, const RequestContext& context) override;
  void leader_changed() override;
  void receive(NodeId from, uint8_t type, const Bytes& payload, const RequestContext& context) override;
  void member_gone(NodeId member, const RequestContext& context) override;

  void step(Step step, const RequestContext& context) override;
  void expire(Instant now, const RaftPosition& at) override;
  void end_turn() override { requests_.end_turn(); }
  void extend_deadlines(Duration blocked) override { agents_.put_off(blocked); }
  [[nodiscard]] Instant next_deadline() const override;
  [[nodiscard]] bool has_ready_reads() const override { return requests_.is_retry_due(); }

  ServiceMonitor& monitor() override { return monitor_; }

 private:
  void send_agent_report(const RequestContext& context);
  void send_away(const RequestContext& context);
  void serve_lighthouses(const RequestContext& context);
  LighthouseLeader& lighthouse_leader(const RequestContext& context);

  const CallHost host_;
  MemberRole role_;
  AgentLiveness agents_{host_.self, host_.limits.session};
  RallyRequests requests_{{host_.limits.v3.timeout, host_.limits.memory_quota_bytes,
                           host_.limits.keeps_store_keys, host_.limits.compat},
                          host_.queues,
                          agents_};
  LighthouseCalls lighthouse_calls_{host_.limits.session, host_.queues.replies};
  LighthouseLeader lighthouse_leader_{host_.queues.proposals};
  Monitor monitor_{host_.links.clock, std::bind_front(&RallyRequests::cluster_now, &requests_)};
  Instant sent_away_at_;
};

}  // namespace rallypoint::server
