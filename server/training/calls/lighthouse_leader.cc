#include "server/training/calls/lighthouse_leader.h"

#include <algorithm>

#include "server/state/access_rules.h"
#include "server/state/command.pb.h"
#include "server/training/state/run_quotas.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

/// torchft's default for quorum_tick_ms.
constexpr Duration kQuorumTick = Duration::millis(100);
/// A new leader counts the last quorum as alive for at least this long, so that ports can change their
/// member.
constexpr Duration kLastQuorumGraceMin = Duration::seconds(5);
/// A longer time between two turns means that the process did not run.
constexpr Duration kLeaderPauseMin = Duration::millis(500);
/// `lighthouse show` lists a dead replica for this long.
constexpr Duration kDeadReplicaKept = Duration::seconds(60);
/// A further call of the same replica is refused.
constexpr size_t kCallsPerReplicaMax = 16;
/// A further call of Show is refused.
constexpr size_t kShowCallsMax = 256;
/// One of them is enough to get the whole quorum back.
constexpr size_t kListedOpenCallsMax = 16;
/// Estimates of memory.
constexpr size_t kBytesPerLighthouse = 2048;
constexpr size_t kBytesPerWaiter = 1024;

template <class Request>
Status parse_lighthouse_request(const std::string& bytes, Request& request) {
  if (!request.ParseFromString(bytes))
    return Status::invalid_argument("malformed " + std::string(request.GetTypeName()));
  return rendezvous::validate(request);
}

/// Refuses the call if the Lighthouses under a quota of the job take more than `bytes_max`. A quota for all
/// jobs stands for no team, so it is left out.
template <class ServedByJob>
Status check_lighthouse_share(const Quota* quota, const ServedByJob& served, size_t bytes_max) {
  for (; quota != nullptr && quota->prefix.size() > auth::kJobsPrefix.size(); quota = quota->outer) {
    const std::string start(quota->prefix.substr(auth::kJobsPrefix.size()));
    size_t bytes = 0;
    for (auto it = served.lower_bound(start); it != served.end() && it->first.starts_with(start); ++it) {
      bytes += it->second.counted_bytes;
      if (bytes > bytes_max)
        return Status::resource_exhausted("the Lighthouses under the quota of the prefix '" +
                                          std::string(quota->prefix) + "' have reached their limit of " +
                                          std::to_string(bytes_max / 1'000'000) +
                                          " MB; stop other jobs, or send less data with each quorum");
    }
  }
  return Status::ok();
}

}  // namespace

void LighthouseLeader::set_term(Term term, Instant now) {
  if (std::exchange(term_, term) == term) return notice_pause(now);
  served_.clear();
  due_.clear();
  waiters_.clear();
  inquiries_.clear();
  answers_.clear();
  bytes_ = 0;
  needed_ = confirmed_ = requested_;
  leading_since_ = active_at_ = now;
}

void LighthouseLeader::notice_pause(Instant now) {
  const Duration pause = now - std::exchange(active_at_, now);
  if (pause < kLeaderPauseMin) return;
  leading_since_ = leading_since_ + pause;
  for (auto& [job, served] : served_) served.lighthouse.put_off(pause);
  for (auto& [asker, waiter] : waiters_) waiter.repeated_at = now;
}

// ---- Questions

void LighthouseLeader::on_questions(NodeId from, const Bytes& bytes, const StateMachine& machine,
                                    Instant now) {
  v1::LighthouseQuestions questions;
  if (term_.is_zero() || machine.cluster_version() < since::kLighthouses ||
      !questions.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
    return;
  for (const Question& question : questions.questions()) {
    const Asker asker{from, question.id()};
    if (question.kind() == 0) {
      end_waiter(asker);
    } else if (const Status status = take(asker, question, machine, now); !status.is_ok()) {
      end_waiter(asker);
      answer_one(asker, status);
    }
  }
}

Status LighthouseLeader::take(const Asker& asker, const Question& question, const StateMachine& machine,
                              Instant now) {
  const auto kind = static_cast<rendezvous::Kind>(question.kind());
  // The member's own state may be too old for this check.
  RALLY_RETURN_IF_ERROR(
      AccessRules(machine, auth::Caller{question.caller()}).check_rally(kind, question.request()));
  if (const auto known = waiters_.find(asker); known != waiters_.end()) {
    // This is no heartbeat, because the member may not have noticed that its client is dead.
    known->second.repeated_at = now;
    served_.at(known->second.job).unacknowledged.push_back(asker);
    due_.insert(known->second.job);
    return Status::ok();
  }
  if (kind == rendezvous::Kind::kQuorum) {
    v1::QuorumRequest request;
    RALLY_RETURN_IF_ERROR(parse_lighthouse_request(question.request(), request));
    return take_quorum(asker, request, machine, now);
  }
  if (kind == rendezvous::Kind::kReplicaHeartbeat) {
    v1::HeartbeatRequest request;
    RALLY_RETURN_IF_ERROR(parse_lighthouse_request(question.request(), request));
    return take_heartbeat(asker, request, machine, now);
  }
  if (kind != rendezvous::Kind::kShowLighthouse)
    return Status::unimplemented("the leader does not know this call; upgrade all members");
  v1::ShowLighthouseRequest request;
  RALLY_RETURN_IF_ERROR(parse_lighthouse_request(question.request(), request));
  if (inquiries_.size() >= kShowCallsMax) return Status::unavailable("too many calls wait for the leader");
  inquiries_.push_back({asker, request.job(), need_confirmation()});
  return Status::ok();
}

Status LighthouseLeader::take_quorum(const Asker& asker, v1::QuorumRequest& request,
                                     const StateMachine& machine, Instant now) {
  if (request.call() == 0) request.set_call(std::max<uint64_t>(asker.second, 1));
  const Result<Served*> opened = open(request.job(), machine);
  RALLY_RETURN_IF_ERROR(opened.status());
  Served& served = **opened;
  if (served.answered_calls.contains(request.call())) {
    answer_one(asker, Status::ok(), served.answer);
    return Status::ok();
  }
  Waiter waiter{request.job(), {}, now};
  if (served.formed && std::ranges::count(served.formed->quorum.response.calls(), request.call()) != 0) {
    served.formed_askers.insert(asker);
  } else {
    Result<std::string> replica_id = served.lighthouse.ask(request, now);
    count_bytes(served);
    RALLY_RETURN_IF_ERROR(replica_id.status());
    std::set<Asker>& askers = served.askers[*replica_id];
    if (askers.size() >= kCallsPerReplicaMax)
      return Status::resource_exhausted("replica " + *replica_id + " has " + std::to_string(askers.size()) +
                                        " open calls; give each replica group its own replica_id");
    askers.insert(asker);
    waiter.replica_id = std::move(*replica_id);
  }
  waiters_.emplace(asker, std::move(waiter));
  served.unacknowledged.push_back(asker);
  due_.insert(request.job());
  return Status::ok();
}

Status LighthouseLeader::take_heartbeat(const Asker& asker, const v1::HeartbeatRequest& request,
                                        const StateMachine& machine, Instant now) {
  v1::HeartbeatResponse response;
  if (request.has_replica_id()) {
    const Result<Served*> opened = open(request.job(), machine);
    RALLY_RETURN_IF_ERROR(opened.status());
    Served& served = **opened;
    const auto settings = rendezvous::QuorumSettings::of(request.settings());
    RALLY_RETURN_IF_ERROR(served.lighthouse.heartbeat(request.replica_id(), settings, now));
    if (!served.has_formed) {
      if (request.has_last_quorum()) pass_on(request.job(), served, request.last_quorum(), machine);
      for (const uint64_t call : served.lighthouse.calls_of_last_quorum(kListedOpenCallsMax))
        response.add_open_calls(call);
    }
    count_bytes(served);
  }
  if (request.has_known_store_ports()) {
    const Result<Served*> opened = open(request.job(), machine);
    RALLY_RETURN_IF_ERROR(opened.status());
    (*opened)->lighthouse.exchange_store_ports(request, now, response);
    count_bytes(**opened);
  }
  answer_one(asker, Status::ok(), response.SerializeAsString());
  return Status::ok();
}

/// An earlier leader has confirmed this quorum for these very calls, so it needs no new confirmation.
void LighthouseLeader::pass_on(const std::string& job, Served& served, const v1::QuorumResponse& quorum,
                               const StateMachine& machine) {
  if (quorum.calls_size() != quorum.participants_size()) return;
  std::vector<std::string> replica_ids;
  for (const std::string& participant : quorum.participants()) {
    v1::TorchftMember member;
    if (replica_ids.size() == rendezvous::LighthouseLimits::kReplicasMax ||
        !member.ParseFromString(participant))
      return;
    replica_ids.push_back(member.replica_id());
  }
  const int64_t id = rally_of(machine).lighthouses().unchanged_id(job, replica_ids);
  if (id == 0 || id != quorum.quorum_id()) return;
  std::set<Asker> askers;
  for (const std::string& replica_id : replica_ids)
    if (served.lighthouse.withdraw(replica_id, quorum))
      if (auto entry = served.askers.extract(replica_id)) askers.merge(entry.mapped());
  if (!askers.empty()) answer_quorum(served, quorum, askers);
}

void LighthouseLeader::end_waiter(const Asker& asker) {
  const auto entry = waiters_.extract(asker);
  if (!entry) return;
  Served& served = served_.at(entry.mapped().job);
  if (served.formed_askers.erase(asker) != 0) return;
  const auto askers = served.askers.find(entry.mapped().replica_id);
  askers->second.erase(asker);
  if (!askers->second.empty()) return;
  served.lighthouse.cancel(askers->first);
  served.askers.erase(askers);
}

Result<LighthouseLeader::Served*> LighthouseLeader::open(const std::string& job,
                                                         const StateMachine& machine) {
  auto it = served_.find(job);
  const bool is_training = it != served_.end() && it->second.has_formed;
  if (bytes_ + waiters_.size() * kBytesPerWaiter > (is_training ? kBytesMax : kBytesSoftMax))
    return Status::resource_exhausted("the Lighthouses of this cluster have reached their limit of " +
                                      std::to_string(kBytesSoftMax / 1'000'000) +
                                      " MB; stop other jobs, or send less data with each quorum");
  // A team with a quota leaves room for the others. Its own running jobs are refused last.
  if (const size_t share = kBytesSoftMax / 4 * (is_training ? 3 : 2); bytes_ > share)
    RALLY_RETURN_IF_ERROR(check_lighthouse_share(quota_of_run(machine.quotas(), job), served_, share));
  if (it == served_.end()) {
    it = served_.try_emplace(job).first;
    resume(job, it->second.lighthouse, machine);
    count_bytes(it->second);
  }
  return &it->second;
}

void LighthouseLeader::resume(const std::string& job, rendezvous::Lighthouse& lighthouse,
                              const StateMachine& machine) const {
  const v1::QuorumRecord* last = rally_of(machine).lighthouses().find(job);
  if (last == nullptr) return;
  const Duration timeout = Duration::millis(static_cast<int64_t>(last->heartbeat_timeout_ms()));
  lighthouse.resume({last->replica_ids().begin(), last->replica_ids().end()},
                    leading_since_ + std::max(timeout, kLastQuorumGraceMin));
}

void LighthouseLeader::count_bytes(Served& served) {
  const size_t bytes = kBytesPerLighthouse + served.lighthouse.bytes() + served.answer.size() +
                       (served.formed ? served.formed->bytes : 0);
  bytes_ += bytes - std::exchange(served.counted_bytes, bytes);
}

// ---- Quorums

void LighthouseLeader::step(const StateMachine& machine, Instant now, int64_t wall_unix_ns) {
  if (machine.cluster_version() < since::kLighthouses) return set_term(Term(), now);
  if (now - swept_at_ >= kRepeatInterval) sweep(now);
  if (now - ticked_at_ >= kQuorumTick) {
    ticked_at_ = now;
    for (const auto& [job, served] : served_)
      if (served.lighthouse.has_requests()) due_.insert(job);
  }
  for (auto it = due_.begin(); it != due_.end();) {
    Served& served = served_.at(*it);
    advance(*it, served, machine, now, wall_unix_ns);
    it = served.formed ? std::next(it) : due_.erase(it);
  }
  answer_inquiries(machine, now);
}

void LighthouseLeader::sweep(Instant now) {
  swept_at_ = now;
  for (auto it = waiters_.begin(); it != waiters_.end();) {
    const auto& [asker, waiter] = *it++;
    if ((now - waiter.repeated_at).us > 4 * kRepeatInterval.us) end_waiter(Asker(asker));
  }
  const bool is_full = bytes_ > kBytesSoftMax / 2;
  for (auto it = served_.begin(); it != served_.end();) {
    Served& served = it->second;
    served.lighthouse.forget_dead(is_full ? now : now - kDeadReplicaKept);
    count_bytes(served);
    if (!served.lighthouse.is_empty() || served.formed) {
      ++it;
      continue;
    }
    bytes_ -= served.counted_bytes;
    due_.erase(it->first);
    it = served_.erase(it);
  }
}

void LighthouseLeader::advance(const std::string& job, Served& served, const StateMachine& machine,
                               Instant now, int64_t wall_unix_ns) {
  if (!served.formed || try_finish(job, served, machine, now)) {
    if (auto quorum = served.lighthouse.has_requests() ? served.lighthouse.form(now) : std::nullopt) {
      quorum->response.mutable_created()->set_seconds(wall_unix_ns / 1'000'000'000);
      quorum->response.mutable_created()->set_nanos(static_cast<int32_t>(wall_unix_ns % 1'000'000'000));
      const size_t bytes = quorum->response.ByteSizeLong();
      served.formed = Formed{.quorum = std::move(*quorum), .bytes = bytes};
      begin(job, served, machine, now);
    }
    count_bytes(served);
  }
  if (served.unacknowledged.empty()) return;
  v1::LighthouseAnswers::Answer waiting;
  waiting.set_is_waiting(true);
  waiting.set_text(served.formed ? "a majority of the members" : served.lighthouse.waits_for(now));
  answer(std::exchange(served.unacknowledged, {}), waiting);
}

void LighthouseLeader::begin(const std::string& job, Served& served, const StateMachine& machine,
                             Instant now) {
  Formed& formed = *served.formed;
  served.has_formed = true;
  for (const std::string& replica_id : formed.quorum.replica_ids)
    if (auto entry = served.askers.extract(replica_id)) served.formed_askers.merge(entry.mapped());
  const int64_t id = rally_of(machine).lighthouses().unchanged_id(job, formed.quorum.replica_ids);
  if (id != 0 && id >= formed.quorum.seen_quorum_id && !formed.quorum.has_commit_failures) {
    formed.quorum.response.set_quorum_id(id);
    formed.confirmation = need_confirmation();
    return;
  }
  formed.serial = ++last_serial_;
  propose(job, formed, now);
}

void LighthouseLeader::propose(const std::string& job, Formed& formed, Instant now) {
  v1::QuorumRecord record;
  record.set_job(job);
  record.set_quorum_id(formed.quorum.seen_quorum_id);
  for (const std::string& id : formed.quorum.replica_ids) record.add_replica_ids(id);
  record.set_heartbeat_timeout_ms(formed.quorum.heartbeat_timeout.us / 1000);
  record.set_term(term_.value());
  record.set_serial(formed.serial);
  pb::Command command;
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kQuorumRecord));
  command.mutable_rally_write()->set_request(record.SerializeAsString());
  proposals_.add_once(command.SerializeAsString());
  formed.proposed_at = now;
}

bool LighthouseLeader::try_finish(const std::string& job, Served& served, const StateMachine& machine,
                                  Instant now) {
  Formed& formed = *served.formed;
  if (formed.serial != 0) {
    const rendezvous::LighthouseBook& book = rally_of(machine).lighthouses();
    const v1::QuorumRecord* record = book.find(job);
    const bool is_applied =
        record != nullptr && record->term() == term_.value() && record->serial() == formed.serial;
    const int64_t id = is_applied ? book.unchanged_id(job, formed.quorum.replica_ids) : 0;
    if (id == 0 && now - formed.proposed_at >= kRepeatInterval) propose(job, formed, now);
    if (id == 0) return false;
    formed.quorum.response.set_quorum_id(id);
  } else if (confirmed_ < formed.confirmation) {
    return false;
  }
  answer_quorum(served, formed.quorum.response, std::exchange(served.formed_askers, {}));
  served.formed.reset();
  return true;
}

void LighthouseLeader::answer_quorum(Served& served, const v1::QuorumResponse& quorum,
                                     const std::set<Asker>& askers) {
  served.answer = quorum.SerializeAsString();
  served.answered_calls = {quorum.calls().begin(), quorum.calls().end()};
  v1::LighthouseAnswers::Answer content;
  content.set_response(served.answer);
  answer(askers, content);
  for (const Asker& asker : askers) waiters_.erase(asker);
}

void LighthouseLeader::answer_inquiries(const StateMachine& machine, Instant now) {
  std::erase_if(inquiries_, [&](const Inquiry& inquiry) {
    if (confirmed_ < inquiry.confirmation) return false;
    const v1::QuorumRecord* last = rally_of(machine).lighthouses().find(inquiry.job);
    const auto served = served_.find(inquiry.job);
    if (last == nullptr && served == served_.end()) {
      answer_one(inquiry.asker, Status::not_found("no replica group has used the Lighthouse " + inquiry.job));
      return true;
    }
    v1::ShowLighthouseResponse response;
    response.set_quorum_id(last != nullptr ? last->quorum_id() : 0);
    response.set_changed_wall_us(last != nullptr ? last->changed_wall_us() : 0);
    rendezvous::Lighthouse unused;
    if (served == served_.end()) resume(inquiry.job, unused, machine);
    (served == served_.end() ? unused : served->second.lighthouse).describe(now, response);
    answer_one(inquiry.asker, Status::ok(), response.SerializeAsString());
    return true;
  });
}

// ---- Confirmations and answers

uint64_t LighthouseLeader::need_confirmation() {
  return needed_ = requested_ + 1;
}

uint64_t LighthouseLeader::start_confirming(Instant now) {
  const bool is_lost = confirmed_ < needed_ && now - requested_at_ >= kRepeatInterval;
  if (needed_ <= requested_ && !is_lost) return 0;
  requested_at_ = now;
  return ++requested_;
}

void LighthouseLeader::confirmed(uint64_t number) {
  confirmed_ = std::max(confirmed_, number);
}

template <class Askers>
void LighthouseLeader::answer(const Askers& askers, const v1::LighthouseAnswers::Answer& content) {
  std::map<NodeId, v1::LighthouseAnswers::Answer*> copies;
  for (const auto& [member, id] : askers) {
    auto*& copy = copies[member];
    if (copy == nullptr) *(copy = answers_[member].add_answers()) = content;
    copy->add_ids(id);
  }
}

void LighthouseLeader::answer_one(const Asker& asker, const Status& status, std::string response) {
  v1::LighthouseAnswers::Answer& content = *answers_[asker.first].add_answers();
  content.add_ids(asker.second);
  content.set_code(static_cast<uint32_t>(status.code()));
  content.set_text(status.message());
  content.set_response(std::move(response));
}

std::vector<std::pair<NodeId, Bytes>> LighthouseLeader::take_answers() {
  constexpr size_t kMessageBytesTarget = 1 << 20;
  std::vector<std::pair<NodeId, Bytes>> messages;
  for (auto& [member, answers] : std::exchange(answers_, {})) {
    v1::LighthouseAnswers part;
    size_t bytes = 0;
    for (v1::LighthouseAnswers::Answer& content : *answers.mutable_answers()) {
      bytes += content.ByteSizeLong();
      *part.add_answers() = std::move(content);
      if (bytes < kMessageBytesTarget) continue;
      messages.emplace_back(member, Bytes(std::exchange(part, {}).SerializeAsString()));
      bytes = 0;
    }
    if (bytes != 0) messages.emplace_back(member, Bytes(part.SerializeAsString()));
  }
  return messages;
}

}  // namespace rallypoint::server
