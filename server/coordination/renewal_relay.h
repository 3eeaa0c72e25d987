// RenewalRelay lets the leader answer the lease renewals of a member that does not apply the log in time.
// That member would answer late or never, and its clients would give their leases up, although the renewals
// reach the log. The leader treats each one like a renewal of its own clients, with the same permissions.
//
//   client --> member: ask() --> take_questions() ---> leader: on_questions() --> V3Requests
//   client <-- member: on_answers() <----------------- leader: take_answers() <-- deliver()
//
// Owned by Requests, single-threaded.
#pragma once

#include <cstdint>
#include <map>
#include <utility>
#include <vector>

#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "server/coordination/cluster_info.pb.h"

namespace rallypoint::server {

class RenewalRelay final : public ReplySink {
 public:
  /// Unanswered questions are sent again so often. A renewal that is executed twice does no harm.
  static constexpr Duration kRepeatInterval = Duration::seconds(1);

  /// `session` is random per process, so that an answer to an earlier process matches no question.
  RenewalRelay(NodeId self, uint64_t session, Replies& replies)
      : self_(self), replies_(replies), renewals_(session >> 1) {}

  // At the member that has the client.
  void ask(const V3KeepAlive& renewal, Instant deadline);
  /// Returns the message for the leader. It is empty if none is due.
  Bytes take_questions(Instant now);
  void on_answers(const Bytes& message, const RaftPosition& at);
  void leader_changed() { repeat_at_ = {}; }
  void cancel(const Call& call) { renewals_.cancel(call); }
  void expire(Instant now, const RaftPosition& at);

  // At the leader.
  /// The caller must admit the result. Each renewal gets one reply, which arrives at deliver().
  std::vector<V3KeepAlive> on_questions(NodeId from, const Bytes& message);
  void deliver(std::vector<Reply>&& replies) override;
  std::vector<std::pair<NodeId, Bytes>> take_answers();

 private:
  struct Renewal {
    Call call;
    int64_t lease = 0;
    Instant deadline;
  };
  struct Question {
    NodeId from;
    uint64_t number = 0;
  };

  NodeId self_;
  Replies& replies_;
  WaitingCalls<Renewal> renewals_;
  uint64_t sent_below_ = 0;  ///< Renewals with lower numbers have been sent.
  Instant repeat_at_;

  uint64_t last_token_ = 0;
  std::map<uint64_t, Question> questions_;  ///< By token. The timeout of renewals bounds them.
  std::map<NodeId, pb::RelayedRenewals> answers_;
};

}  // namespace rallypoint::server
