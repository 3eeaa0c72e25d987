#include "server/clients/auth/password_queue.h"

#include <algorithm>
#include <utility>

namespace rallypoint::server {

bool PasswordQueue::is_delayed(const std::string& login, Instant now) {
  const Failures* failures = failures_.find(login);
  if (failures == nullptr || failures->count < kFailuresWithoutDelay) return false;
  const int doublings = std::min(failures->count - kFailuresWithoutDelay, 16);
  return now - failures->last < std::min(Duration::micros(kFirstDelay.us << doublings), kDelayMax);
}

bool PasswordQueue::may_skip_queue(const PasswordJob& job, Instant now) {
  // A wrong guess that a full queue refuses would not count as a failure.
  if (job_count_ >= kJobsMax || waiter_count_ >= kWaitersMax) return false;
  if (const auto found = jobs_.find(job.address); found != jobs_.end()) {
    if (found->second.size() >= kJobsPerAddressMax) return false;
    for (const PasswordJob& other : found->second)
      if (other.login == job.login) return false;
  }
  return !is_delayed(job.login, now) && is_remembered(job);
}

bool PasswordQueue::add(PasswordJob job, Instant now) {
  if (job_count_ >= kJobsMax || waiter_count_ >= kWaitersMax) return false;
  std::list<PasswordJob>& jobs = jobs_[job.address];
  if (jobs.size() >= kJobsPerAddressMax) return false;
  ++waiter_count_;
  for (PasswordJob& other : jobs) {
    if (job.login.empty() || other.login != job.login || other.fingerprint != job.fingerprint) continue;
    other.waiters.push_back(std::move(job.waiters.front()));
    return true;
  }
  job.added = now;
  job.turn = std::max(turn_, jobs.empty() ? 0 : jobs.back().turn) + 1;
  jobs.push_back(std::move(job));
  ++job_count_;
  return true;
}

PasswordJob* PasswordQueue::next(Instant now) {
  PasswordJob* first = nullptr;
  for (auto& [address, jobs] : jobs_) {
    if (now - jobs.front().added >= kWaitMax) return &jobs.front();
    const auto due = std::find_if(jobs.begin(), jobs.end(),
                                  [&](const PasswordJob& job) { return !is_delayed(job.login, now); });
    if (due != jobs.end() && (first == nullptr || due->turn < first->turn)) first = &*due;
  }
  if (first != nullptr) turn_ = std::max(turn_, first->turn);
  return first;
}

std::vector<PasswordJob::Done> PasswordQueue::finish(PasswordJob& job, Outcome outcome, Instant now) {
  // A success keeps the failures: a busy client would otherwise clear them for somebody who shares its
  // address.
  if (outcome == Outcome::kCorrect) correct_[job.fingerprint] = true;
  if (outcome == Outcome::kWrong) {
    Failures& failures = failures_[job.login];
    failures = {now - failures.last > kFailuresKept ? 1 : failures.count + 1, now};
  }
  std::vector<PasswordJob::Done> waiters = std::move(job.waiters);
  waiter_count_ -= waiters.size();
  --job_count_;
  const auto of_address = jobs_.find(job.address);
  of_address->second.remove_if([&](const PasswordJob& other) { return &other == &job; });
  if (of_address->second.empty()) jobs_.erase(of_address);
  return waiters;
}

}  // namespace rallypoint::server
