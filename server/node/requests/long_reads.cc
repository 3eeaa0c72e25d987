#include "server/node/requests/long_reads.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "raft/base/reason.h"
#include "server/node/requests/step_pause.h"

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
/// After this much a worker lets other reads take their turn, and the cache gets the rows that it has read.
constexpr size_t kWorkerJoinBytes = size_t{4} << 20;
/// What a waiting read takes in memory besides its request.
constexpr size_t kJobOverhead = 512;
/// Protobuf can't parse a larger message.
constexpr size_t kLongReadBytesMax = INT32_MAX;
constexpr const char* kStateWasReplaced = "etcdserver: the state was replaced by a snapshot; try again";
constexpr const char* kAnswerExceedsMemory =
    "rallypoint: the answer is too large for this member (option memory-bytes); read fewer keys at a time";

/// Streams are for bulk reads, which would only push other rows out of the cache.
void cache_loaded_rows(mvcc::Pieces& pieces, LongRead::Progress progress, const mvcc::Keyspace& keyspace) {
  if (progress != LongRead::Progress::kPart) keyspace.cache_rows(pieces.take_loaded());
}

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
  if (queue_.size_of(call) > kRunningMax) return false;
  turn_bytes_ += cost;
  return true;
}

void LongReads::add(const Call& call, std::unique_ptr<LongRead> read, const RaftPosition& at,
                    ObservedRange range) {
  if (!call.account.admits(Pool::kWaiting, 0))
    return replies_.fail(call, Status::of(Reason::kTooManyRequests), at);
  Job& job = add_job(call, std::move(read), 0);
  job.range = range;
  enqueue(job);
}

void LongReads::start_now(const Call& call, std::unique_ptr<LongRead> read, const ReadContext& context,
                          ObservedRange range) {
  Job& job = add_job(call, std::move(read), 0);
  job.range = range;
  job.is_short = true;
  job.building = Charge(call.account, Pool::kAnswers);  // admit_at_once() looks at this pool.
  advance(job, context);
}

void LongReads::add_write_answer(const Call& call, std::shared_ptr<mvcc::Reader> reader,
                                 const RaftPosition& at) {
  const size_t bytes = reader->bytes_held();
  if (!call.account.admits(Pool::kWaiting, bytes))
    return replies_.fail(call, mvcc::answer_lost("too many large answers wait"), at);
  Job& job = add_job(call, std::make_unique<LongReader>(std::move(reader)), bytes);
  job.answers_write = true;
  begin(job);  // it already refers to the state and pins a revision
  enqueue(job);
}

LongReads::Job& LongReads::add_job(const Call& call, std::unique_ptr<LongRead> read, size_t held_bytes) {
  cancel(call);
  Job& job = jobs_[call_key(call)];
  job.call = call;
  job.read = std::move(read);
  job.waiting = Charge(call.account, Pool::kWaiting, held_bytes + kJobOverhead);
  job.building = Charge(call.account, Pool::kBuilding);
  return job;
}

void LongReads::begin(Job& job) {
  job.begun = begun_.insert(begun_.end(), &job);
  job.state = state_;
}

void LongReads::enqueue(Job& job) {
  job.queued = queue_.push(job.call, &job);
  job.parked_since.reset();
}

void LongReads::resume(const Call& call) {
  if (const auto it = jobs_.find(call_key(call));
      it != jobs_.end() && !it->second.queued && it->second.task == 0)
    enqueue(it->second);
}

std::vector<Call> LongReads::revocable_calls() const {
  std::vector<Call> calls;
  calls.reserve(jobs_.size());
  for (const auto& [key, job] : jobs_)
    if (!job.answers_write && !job.is_short && job.read->ends_with_policy_change()) calls.push_back(job.call);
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
    return next->task == 0 && !is_in_step_pause(*next, now) && claim_memory(*next);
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
  Job& first = *line.front();
  const size_t blocking = first.call.account.blocking_bytes();
  if (!first.paused_since || blocking + Account::kFreeBytes < first.paused_behind_bytes) {
    first.paused_since = now;
    first.paused_behind_bytes = blocking;
  }
  if (now - *first.paused_since < kPausedMax) return;
  const Status status = Status::resource_exhausted(
      "rallypoint: the read has waited 60 s for memory because clients have not read their large answers; "
      "try again or use another member");
  for (Job* job : std::list(line)) fail(*job, status, at);
}

bool LongReads::claim_memory(Job& job) {
  if (!job.call.account.can_hold_answer(job.expected_bytes)) return false;
  const size_t bytes = std::max(job.building.bytes(), Account::kUnknownBytes);
  return job.building.exceeds_pool() ||
         (job.call.account.has_room(Pool::kAnswers, bytes) && job.building.may_grow());
}

void LongReads::advance(Job& job, const ReadContext& context) {
  while (job.progress == LongRead::Progress::kIncomplete) {
    if (Status status = build_slice(job, context); !status.is_ok())
      return fail(job, std::move(status), context.at);
    const bool must_wait = !job.is_short && !job.call.account.can_hold_answer(job.pieces.memory_bytes());
    if (must_wait && (postpone(job) || job.progress != LongRead::Progress::kIncomplete)) return;
    mvcc::Pieces needed = job.pieces.take_needed();
    if (job.progress != LongRead::Progress::kIncomplete) break;
    if (needed.reads_engine() && limits_.has_workers) {
      job.task = ++tasks_started_;
      return tasks_.push_back({call_key(job.call), job.task, std::move(needed), {}, job.read, job.state});
    }
    if (!job.is_short) return;
  }
  join(job, context);
}

Status LongReads::build_slice(Job& job, const ReadContext& context) {
  if (!job.begun) begin(job);
  const bool is_one_step = job.read->builds_in_one_step();
  const auto progress = job.read->next(context, job.pieces);
  if (!progress.is_ok()) return progress.status();
  if (job.pieces.size() > kLongReadBytesMax)
    return Status::resource_exhausted(
        "rallypoint: the answer is larger than 2 GB; read fewer keys at a time");
  if (job.pieces.memory_bytes() >= job.call.account.answer_bytes_max())
    return Status::resource_exhausted(kAnswerExceedsMemory);
  job.progress = *progress;
  job.building.set(job.pieces.memory_bytes() + job.read->bytes_held());
  if (is_one_step && job.building.bytes() > kAtOnceBytesPerTurn) long_step_of_ = job.call.account;
  return Status::ok();
}

bool LongReads::postpone(Job& job) {
  const size_t bytes = job.expected_bytes = job.pieces.memory_bytes();
  if (!job.read->restart()) return false;
  // It waits for more room than it has needed so far, so that it seldom begins again.
  if (job.progress == LongRead::Progress::kIncomplete)
    job.expected_bytes = std::min(2 * bytes, (bytes + job.call.account.answer_bytes_max()) / 2);
  job.progress = LongRead::Progress::kIncomplete;
  job.pieces = {};
  job.building.set(0);
  begun_.erase(*std::exchange(job.begun, std::nullopt));
  job.state.reset();
  job.kept_since = job.delays_compaction_since = std::nullopt;
  return true;
}

void LongReads::join(Job& job, const ReadContext& context) {
  const bool is_large = job.pieces.size() > mvcc::Keyspace::kSliceBytes;
  if (limits_.has_workers && (job.pieces.reads_engine() || (is_large && limits_.has_spare_cores))) {
    job.task = ++tasks_started_;
    tasks_.push_back({call_key(job.call), job.task, std::exchange(job.pieces, {}),
                      std::exchange(job.building, {}), job.read, job.state});
    return dequeue(job);
  }
  const Result<bool> is_complete = job.pieces.join(job.is_short ? SIZE_MAX : kJoinBytesPerSlice);
  if (!is_complete.is_ok()) return fail(job, is_complete.status(), context.at);
  cache_loaded_rows(job.pieces, job.progress, context.machine.v3().keyspace());
  if (*is_complete) send(job, context.at);
}

void LongReads::prefetch(std::shared_ptr<mvcc::EngineRead> read) {
  tasks_.push_back({.state = state_, .prefetch = std::move(read)});
}

void ReadTask::run() {
  if (prefetch) return prefetch->run();
  is_complete = pieces.join(kWorkerJoinBytes);
}

void LongReads::on_task_done(ReadTask task, const ReadContext& context) {
  if (task.prefetch) return task.prefetch->finish();
  const auto it = jobs_.find(task.call);
  if (it == jobs_.end() || it->second.task != task.number) return;
  Job& job = it->second;
  if (!task.is_complete.is_ok()) return fail(job, task.is_complete.status(), context.at);
  cache_loaded_rows(task.pieces, job.progress, context.machine.v3().keyspace());
  if (!*task.is_complete) return tasks_.push_back(std::move(task));
  job.task = 0;
  if (job.progress == LongRead::Progress::kIncomplete)  // The task has only loaded rows.
    return job.is_short ? advance(job, context) : queue_.resume(job.call);
  job.pieces = std::move(task.pieces);
  job.building = std::move(task.charge);
  send(job, context.at);
}

void LongReads::send(Job& job, const RaftPosition& at) {
  const bool is_done =
      std::exchange(job.progress, LongRead::Progress::kIncomplete) == LongRead::Progress::kDone;
  Reply reply;
  reply.final = is_done;
  reply.is_exclusive = true;
  job.expected_bytes = 0;
  reply.raft_index = at.applied.value();
  reply.raft_term = at.term.value();
  job.read->fill(reply, Bytes(job.pieces.take()));
  replies_.add(job.call, std::move(reply));
  if (is_done) job.range.end(true);
  is_done ? remove(job) : dequeue(job);
}

void LongReads::dequeue(Job& job) {
  if (job.queued) queue_.erase(job.call, *std::exchange(job.queued, std::nullopt));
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
  job.range.end(false);
  remove(job);
}

void LongReads::expire(int64_t compacted, Instant now, const RaftPosition& at) {
  std::erase_if(step_pauses_, [&](const auto& entry) { return entry.second <= now; });
  for (auto it = begun_.begin(); it != begun_.end();) {
    Job& job = **it++;
    if (!job.queued && job.task == 0 && !job.parked_since) job.parked_since = now;
    if (job.read->pinned_revision() < compacted && !job.delays_compaction_since)
      job.delays_compaction_since = now;
    if (now - job.kept_since.value_or(now) >= kFormerStateMax)
      fail(job, Status::unavailable(kStateWasReplaced), at);
    else if (now - job.delays_compaction_since.value_or(now) >= kCompactionDelayMax)
      fail(job, Status::of(Reason::kCompacted), at);
    else if (now - job.parked_since.value_or(now) >= kParkedMax)
      fail(job,
           {Code::kDeadlineExceeded, "rallypoint: the next part of the range was not read for 10 minutes"},
           at);
  }
}

std::weak_ptr<void> LongReads::keep_ranges(Instant now) {
  for (Job* job : begun_)
    if (job->read->keeps_its_state()) job->kept_since = job->kept_since.value_or(now);
  return std::exchange(state_, std::make_shared<char>());
}

void LongReads::state_replaced(const RaftPosition& at) {
  for (Job* job : std::list(begun_))
    if (!job->kept_since) fail(*job, Status::unavailable(kStateWasReplaced), at);
}

}  // namespace rallypoint::server
