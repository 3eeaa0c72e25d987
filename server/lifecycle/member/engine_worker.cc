#include "server/lifecycle/member/engine_worker.h"

#include <chrono>
#include <utility>

#include "server/state/state_check.h"

namespace rallypoint::server {
namespace {
/// A check sleeps after this much, which it reads in less than a millisecond.
constexpr uint64_t kCheckSliceBytes = 64 << 10;
}  // namespace

EngineWorker::EngineWorker(std::function<void(NodeEvent)> report, uint64_t check_bytes_per_second)
    : report_(std::move(report)),
      check_bytes_per_second_(check_bytes_per_second),
      thread_([this] { run(); }) {}

EngineWorker::~EngineWorker() {
  post([this](uint64_t) { is_stopping_ = true; });
  thread_.join();
}

void EngineWorker::post(Job job) {
  const std::lock_guard lock(mutex_);
  jobs_.post([job = std::move(job), number = ++newest_job_] { job(number); });
  job_posted_.notify_one();
}

void EngineWorker::run() {
  while (!is_stopping_)
    for (auto& job : jobs_.take()) std::exchange(job, nullptr)();  // The next job may need its engine closed.
}

bool EngineWorker::pace(uint64_t job, uint64_t bytes, bool is_urgent) {
  unpaced_bytes_ += bytes;
  if (unpaced_bytes_ < kCheckSliceBytes) return !is_cancelled(job);
  const std::chrono::microseconds pause(std::exchange(unpaced_bytes_, 0) * 1'000'000 /
                                        check_bytes_per_second_ / (is_urgent ? kUrgentSpeed : 1));
  std::unique_lock lock(mutex_);
  return !job_posted_.wait_for(lock, pause, [&] { return is_cancelled(job); });
}

void EngineWorker::check(std::shared_ptr<storage::Engine> engine, bool is_urgent) {
  post([this, is_urgent, engine = std::move(engine)](uint64_t job) {
    Status status = checked_view(*engine)->scan("", "", [&](std::string_view key, std::string_view value) {
      return pace(job, key.size() + value.size(), is_urgent);
    });
    if (status.is_ok() && !is_cancelled(job))
      status = engine->verify_files([&](uint64_t bytes) { return pace(job, bytes, is_urgent); });
    if (status.is_ok() && is_cancelled(job)) status = Status(Code::kCancelled, "the check was cancelled");
    report_(StateChecked{std::move(status)});
  });
}

void EngineWorker::defragment(std::shared_ptr<storage::Engine> engine) {
  post([this, engine = std::move(engine)](uint64_t job) {
    report_(Defragmented{engine->defragment([&] { return is_cancelled(job); })});
  });
}

void EngineWorker::release_engine(std::function<void()> then) {
  post([then = std::move(then)](uint64_t) { then(); });
}

}  // namespace rallypoint::server
