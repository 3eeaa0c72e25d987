#include "server/coordination/renewal_relay.h"

#include "raft/base/reason.h"
#include "server/common/protocol/errors.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {

void RenewalRelay::ask(const V3KeepAlive& renewal, Instant deadline) {
  renewals_.add({renewal.call, renewal.lease, deadline});
}

Bytes RenewalRelay::take_questions(Instant now) {
  if (renewals_.empty()) return {};
  if (repeat_at_ <= now) {
    repeat_at_ = now + kRepeatInterval;
    sent_below_ = 0;
  }
  pb::RelayedRenewals message;
  for (auto it = renewals_.lower_bound(sent_below_); it != renewals_.end(); ++it) {
    pb::RelayedRenewals::Renewal& question = *message.add_renewals();
    question.set_number(it->first);
    question.set_lease(it->second.lease);
    question.set_caller(static_cast<uint64_t>(it->second.call.caller));
  }
  sent_below_ = renewals_.next_number();
  return Bytes(message.SerializeAsString());
}

void RenewalRelay::on_answers(const Bytes& message, const RaftPosition& at) {
  pb::RelayedRenewals answers;
  if (!answers.ParseFromArray(message.data(), static_cast<int>(message.size()))) return;
  for (const pb::RelayedRenewals::Renewal& answer : answers.renewals()) {
    const auto it = renewals_.find(answer.number());
    if (it == renewals_.end()) continue;
    const Call call = renewals_.take(it).call;
    etcdserverpb::LeaseKeepAliveResponse response;
    if (answer.code() != 0 || !response.ParseFromString(answer.response())) {
      const Code code = answer.code() != 0 ? static_cast<Code>(answer.code()) : Code::kInternal;
      replies_.fail(call, {code, answer.error(), reason_named(answer.reason())}, at);
      continue;
    }
    response.mutable_header()->set_member_id(self_.value());
    replies_.add(call, Bytes(response.SerializeAsString()));
  }
}

void RenewalRelay::expire(Instant now, const RaftPosition& at) {
  for (auto it = renewals_.find_expired(now); it != renewals_.end(); it = renewals_.find_expired(now))
    replies_.fail(renewals_.take(it).call, v3::kTimeout, at);
}

std::vector<V3KeepAlive> RenewalRelay::on_questions(NodeId from, const Bytes& message) {
  std::vector<V3KeepAlive> renewals;
  pb::RelayedRenewals questions;
  if (!questions.ParseFromArray(message.data(), static_cast<int>(message.size()))) return renewals;
  for (const pb::RelayedRenewals::Renewal& question : questions.renewals()) {
    questions_[++last_token_] = {from, question.number()};
    renewals.push_back({{this, last_token_, auth::Caller{question.caller()}}, question.lease()});
  }
  return renewals;
}

void RenewalRelay::deliver(std::vector<Reply>&& replies) {
  for (const Reply& reply : replies) {
    const auto question = questions_.extract(reply.token);
    if (question.empty()) continue;
    pb::RelayedRenewals::Renewal& answer = *answers_[question.mapped().from].add_renewals();
    answer.set_number(question.mapped().number);
    if (const auto* error = std::get_if<Status>(&reply.body)) {
      answer.set_code(static_cast<uint32_t>(error->code()));
      answer.set_error(error->message());
      answer.set_reason(reason_name(error->reason()));
    } else {
      answer.set_response(std::get<Bytes>(reply.body).to_string());
    }
  }
}

std::vector<std::pair<NodeId, Bytes>> RenewalRelay::take_answers() {
  std::vector<std::pair<NodeId, Bytes>> messages;
  messages.reserve(answers_.size());
  for (const auto& [to, answers] : answers_) messages.emplace_back(to, Bytes(answers.SerializeAsString()));
  answers_.clear();
  return messages;
}

}  // namespace rallypoint::server
