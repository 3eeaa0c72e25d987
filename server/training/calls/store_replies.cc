#include "server/training/calls/store_replies.h"

#include <algorithm>

#include "rendezvous/tcpstore/cache_rules.h"
#include "rendezvous/tcpstore/translate.h"
#include "server/common/obs/logging.h"
#include "server/training/calls/store_list_read.h"
#include "storage/mvcc/wire_fields.h"

namespace rallypoint::server {
namespace {

/// All ranks of a job meet a full store at the same time. One line is enough.
constexpr Duration kFullStoreWarningInterval = Duration::seconds(10);
/// A shorter response takes less memory than its call.
constexpr size_t kSharedResponseBytesMin = 1024;

void start_store_list(LongReads& long_reads, Replies& replies, const Call& call,
                      std::unique_ptr<LongRead> read, const RaftPosition& at) {
  // LongReads would refuse it with ResourceExhausted, but workers try again only after Unavailable.
  if (!call.account.admits(Pool::kWaiting, 0))
    return replies.fail(call, Status::unavailable("too many requests wait at this member; try again"), at);
  long_reads.add(call, std::move(read), at);
}

}  // namespace

bool StoreReplies::has_room(const Call& call) const {
  const auto used = turn_bytes_.find(call.account);
  return (used == turn_bytes_.end() || used->second < kConnectionBytesPerTurn) &&
         !call.account.is_above_share(Pool::kAnswers);
}

bool StoreReplies::end_turn() {
  return std::ranges::any_of(std::exchange(turn_bytes_, {}),
                             [](const auto& used) { return used.second >= kConnectionBytesPerTurn; });
}

void StoreReplies::notice_revocations(const rendezvous::WorkerStore& store, Instant now) {
  if (store.revocations() == revocations_seen_) return;
  for (std::string& run : store.runs_revoked_after(revocations_seen_))
    delays_.push_back({std::move(run), now, std::nullopt, {}, {}});
  revocations_seen_ = store.revocations();
}

void StoreReplies::add(const RallyCall& call, rendezvous::Answer answer, Instant now,
                       const RaftPosition& at) {
  if (answer.status.code() == Code::kResourceExhausted &&
      (!warned_at_ || now - *warned_at_ >= kFullStoreWarningInterval)) {
    warned_at_ = now;
    log_warning("the worker store refused a request",
                {{"why", rallypoint::tcpstore::explain_refusal(answer.status)}});
  }
  const size_t bytes = answer.response.size();
  count(call.call, bytes);
  Result<Bytes> response = share(std::move(answer));
  if (Delay* delay = find_delay(call))
    delay->replies.emplace_back(call.call, std::move(response),
                                Charge(call.call.account, Pool::kAnswers, bytes));
  else
    send(call.call, std::move(response), at);
}

bool StoreReplies::add_long_list(const RallyCall& call, const rendezvous::WorkerStore& store, Instant now,
                                 const RaftPosition& at) {
  // Parsing each read once more would copy its keys.
  const auto is_list = [](const mvcc::wire::Field& field) {
    return field.id == v1::StoreRequest::kOperationFieldNumber && field.number == v1::STORE_LIST;
  };
  if (call.kind != rendezvous::Kind::kStoreCall || !mvcc::wire::any_field(call.message.view(), is_list))
    return false;
  auto list = store.open_long_list(call.message.view());
  if (!list) return false;
  auto read = std::make_unique<StoreListRead>(std::move(*list));
  notice_revocations(store, now);
  if (Delay* delay = find_delay(call))
    delay->lists.emplace_back(call.call, std::move(read));
  else
    start_store_list(long_reads_, replies_, call.call, std::move(read), at);
  return true;
}

StoreReplies::Delay* StoreReplies::find_delay(const RallyCall& call) {
  if (delays_.empty()) return nullptr;
  rallypoint::v1::StoreRequest request;
  if (!request.ParseFromArray(call.message.data(), static_cast<int>(call.message.size()))) return nullptr;
  // This reply shows no value. It tells an agent to drop its cache, which should happen early.
  if (request.operation() == rallypoint::v1::STORE_CACHE) return nullptr;
  for (auto it = delays_.rbegin(); it != delays_.rend(); ++it)
    if (it->run == request.run()) return &*it;
  return nullptr;
}

void StoreReplies::expire(Instant now, const RaftPosition& at) {
  shared_.clear();
  for (Delay& delay : delays_)
    if (!delay.until && delay.noticed < now) delay.until = now + rallypoint::tcpstore::kRevocationDelay;
  while (!delays_.empty() && delays_.front().until && *delays_.front().until <= now) {
    for (auto& [call, answer, charge] : delays_.front().replies) send(call, std::move(answer), at);
    for (auto& [call, read] : delays_.front().lists)
      start_store_list(long_reads_, replies_, call, std::move(read), at);
    delays_.pop_front();
  }
}

Result<Bytes> StoreReplies::share(rendezvous::Answer answer) {
  RALLY_RETURN_IF_ERROR(answer.status);
  const Bytes response(std::move(answer.response));
  if (response.size() < kSharedResponseBytesMin) return response;
  return shared_.try_emplace(response.view(), response).first->second;
}

void StoreReplies::send(Call call, Result<Bytes> response, const RaftPosition& at) {
  if (!response.is_ok()) return replies_.fail(call, response.status(), at);
  replies_.add(call, std::move(*response));
}

}  // namespace rallypoint::server
