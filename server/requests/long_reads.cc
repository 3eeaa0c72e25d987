#include "server/requests/long_reads.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "server/requests/step_pause.h"

namespace rallypoint::server {
namespace {

/// A read of so few keys costs about as much as receiving its request, so it never waits.
constexpr size_t kSmallReadKeys = 16;
/// What larger reads may copy at once in one turn, all together. Visiting a key counts as kBytesPerKey.
constexpr size_t kAtOnceBytesPerTurn = size_t{256} << 10;
constexpr size_t kBytesPerKey = 512;
/// Reads of one connection that take turns. Later ones wait, and hold neither memory nor a revision.
constexpr size_t kRunningMax = 8;
constexpr size_t kJoinBytesPerSlice = size_t{128} << 10;
/// What a waiting read takes in memory besides its request.
constexpr size_t kJobOverhead = 512;
/// Protobuf can't parse a larger message.
constexpr size_t kLongReadBytesMax = INT32_MAX;
constexpr const char* kAnswerExceedsMemory =
    "rallypoint: the answer is too large for this member (option memory-bytes); read fewer keys at a time";

}  // namespace

bool LongReads::admit_at_once(const Call& call, size_t keys, size_t bytes) {
  if (keys > limits_.at_once_keys_max) return false;
  if (keys <= kSmallReadKeys && bytes < MemoryPlan::kSmallAnswerBytes) {
    ++small_reads_;
    return true;
  }
  const size_t cost = bytes + keys * kBytesPerKey;
  if (turn_bytes_ + cost > kAtOnceBytesPerTurn || !call.account.has_room(Pool::kAnswers, bytes)) return false;
  // A connection that floods the member must leave the allowance to the others.
  if (queue_.size_of(call.account) > kRunningMax) return false;
  turn_bytes_ += cost;
  return true;
}

void LongReads::add(const Call& call, std::unique_ptr<LongRead> read, const RaftPosition& at) {
  if (add_job(call, std::move(read), 0) == nullptr)
    replies_.fail(call, Status::resource_exhausted("etcdserver: too many requests"), at);
}

void LongReads::add_write_answer(const Call& call, std::shared_ptr<mvcc::Reader> reader,
                                 const RaftPosition& at) {
  const size_t bytes = reader->bytes_held();
  Job* job = add_job(call, std::make_unique<LongReader>(std::move(reader)), bytes);
  if (job == nullptr) return replies_.fail(call, mvcc::answer_lost("too many large answers wait"), at);
  job->answers_write = true;
  job->begun = begun_.insert(begun_.end(), job);  // it already refers to the state and pins a revision
}

LongReads::Job* LongReads::add_job(const Call& call, std::unique_ptr<LongRead> read, size_t held_bytes) {
  cancel(call);
  if (!call.account.admits(Pool::kWaiting, held_bytes)) return nullptr;
  Job& job = jobs_[call_key(call)];
  job.call = call;
  job.read = std::move(read);
  job.waiting = Charge(call.account, Pool::kWaiting, held_bytes + kJobOverhead);
  job.building = Charge(call.account, Pool::kBuilding);
  enqueue(job);
  return &job;
}

void LongReads::enqueue(Job& job) {
  job.queued = queue_.push(job.call.account, &job);
  job.parked_since.reset();
}

void LongReads::resume(const Call& call) {
  if (const auto it = jobs_.find(call_key(call)); it != jobs_.end() && !it->second.queued)
    enqueue(it->second);
}

std::vector<Call> LongReads::revocable_calls() const {
  std::vector<Call> calls;
  calls.reserve(jobs_.size());
  for (const auto& [key, job] : jobs_)
    if (!job.answers_write && job.read->ends_with_policy_change()) calls.push_back(job.call);
  return calls;
}

void LongReads::cancel(const Call& call) {
  if (const auto it = jobs_.find(call_key(call)); it != jobs_.end()) remove(it->second);
}

void LongReads::run_slice(const ReadContext& context, Instant now) {
  std::list<Job*>& line = queue_.next_line();
  const auto running_end =
      std::next(line.begin(), static_cast<ptrdiff_t>(std::min(line.size(), kRunningMax)));
  const auto job = std::find_if(line.begin(), running_end, [&](Job* next) {
    return !is_in_step_pause(*next, now) && claim_memory(*next);
  });
  if (job == running_end) return pause(line, now, context.at);
  line.front()->paused_since.reset();
  line.splice(running_end, line, job);
  advance(**job, context);
}

void LongReads::on_slice_ended(Instant from, Instant to) {
  if (const auto connection = std::exchange(long_step_of_, std::nullopt))
    step_pauses_[*connection] = to + pause_after_step(to - from);
}

bool LongReads::is_in_step_pause(const Job& job, Instant now) const {
  if (!job.read->builds_in_one_step()) return false;
  const auto it = step_pauses_.find(job.call.account);
  return it != step_pauses_.end() && now < it->second;
}

void LongReads::pause(std::list<Job*>& line, Instant now, const RaftPosition& at) {
  queue_.pause_line();
  std::optional<Instant>& since = line.front()->paused_since;
  if (!since) since = now;
  if (now - *since < kPausedMax) return;
  const Status status = Status::resource_exhausted(
      "rallypoint: the read has waited 60 s for memory because clients have not read their large answers; "
      "try again or use another member");
  for (Job* job : std::list(line)) fail(*job, status, at);
}

bool LongReads::claim_memory(Job& job) {
  const size_t bytes = std::max(job.building.bytes(), Account::kUnknownBytes);
  return job.building.exceeds_pool() ||
         (job.call.account.has_room(Pool::kAnswers, bytes) && job.building.may_grow());
}

void LongReads::advance(Job& job, const ReadContext& context) {
  if (!job.begun) job.begun = begun_.insert(begun_.end(), &job);
  if (job.progress == LongRead::Progress::kIncomplete) {
    const bool is_one_step = job.read->builds_in_one_step();
    const auto progress = job.read->next(context, job.pieces);
    if (!progress.is_ok()) return fail(job, progress.status(), context.at);
    if (job.pieces.size() > kLongReadBytesMax)
      return fail(job,
                  Status::resource_exhausted(
                      "rallypoint: the answer is larger than 2 GiB; read fewer keys at a time"),
                  context.at);
    if (!job.call.account.can_hold_answer(job.pieces.size()))
      return fail(job, Status::resource_exhausted(kAnswerExceedsMemory), context.at);
    job.progress = *progress;
    job.building.set(job.pieces.size() + job.read->bytes_held());
    if (is_one_step && job.building.bytes() > kAtOnceBytesPerTurn) long_step_of_ = job.call.account;
  }
  if (job.progress != LongRead::Progress::kIncomplete && job.pieces.join(kJoinBytesPerSlice))
    send(job, context.at);
}

void LongReads::send(Job& job, const RaftPosition& at) {
  const bool is_done =
      std::exchange(job.progress, LongRead::Progress::kIncomplete) == LongRead::Progress::kDone;
  Reply reply;
  reply.final = is_done;
  reply.raft_index = at.applied.value();
  reply.raft_term = at.term.value();
  job.read->fill(reply, Bytes(job.pieces.take()));
  replies_.add(job.call, std::move(reply));
  is_done ? remove(job) : dequeue(job);
}

void LongReads::dequeue(Job& job) {
  if (job.queued) queue_.erase(job.call.account, *std::exchange(job.queued, std::nullopt));
  // The connection that has waited longest is the next to exceed the pool.
  if (job.building.exceeds_pool() && queue_.has_paused()) queue_.resume_first();
  job.building.set(0);
}

void LongReads::remove(Job& job) {
  dequeue(job);
  if (job.begun) begun_.erase(*job.begun);
  jobs_.erase(call_key(job.call));
}

void LongReads::fail(Job& job, Status status, const RaftPosition& at) {
  if (status.code() == Code::kDataLoss || status.code() == Code::kInternal)
    status = Status::data_loss("the state of this member can't be read: " + status.message());
  if (job.answers_write) status = mvcc::answer_lost(status.message());
  replies_.fail(job.call, std::move(status), at);
  remove(job);
}

void LongReads::expire(int64_t compacted, Instant now, const RaftPosition& at) {
  std::erase_if(step_pauses_, [&](const auto& entry) { return entry.second <= now; });
  for (auto it = begun_.begin(); it != begun_.end();) {
    Job& job = **it++;
    if (!job.queued && !job.parked_since) job.parked_since = now;
    if (job.read->pinned_revision() < compacted && !job.delays_compaction_since)
      job.delays_compaction_since = now;
    if (now - job.delays_compaction_since.value_or(now) >= kCompactionDelayMax)
      fail(job, {Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted"}, at);
    else if (now - job.parked_since.value_or(now) >= kParkedMax)
      fail(job,
           {Code::kDeadlineExceeded, "rallypoint: the next part of the range was not read for 10 minutes"},
           at);
  }
}

void LongReads::state_replaced(const RaftPosition& at) {
  while (!begun_.empty())
    fail(*begun_.front(), Status::unavailable("etcdserver: the state was replaced by a snapshot; try again"),
         at);
}

}  // namespace rallypoint::server
