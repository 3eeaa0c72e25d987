#include "server/clients/auth/password_worker.h"

#include <pthread.h>

#include <chrono>
#include <utility>

#include "server/clients/auth/coarse_clock.h"
#include "server/clients/auth/crypto.h"
#include "server/common/protocol/errors.h"

namespace rallypoint::server {
namespace {

constexpr std::chrono::milliseconds kDelayedJobsPoll{25};
/// No user has a longer name. The limit bounds the memory of a failed login.
constexpr size_t kLoginNameBytesMax = 1024;

PasswordJob job_of(const LoginAttempt& attempt) {
  PasswordJob job;
  job.address = attempt.address;
  job.login.append(attempt.address).append(" ").append(attempt.user.substr(0, kLoginNameBytesMax));
  job.password = attempt.password.substr(0, crypto::kPasswordBytesMax);
  job.hash = attempt.hash;
  // The NUL byte keeps a password from being read as a hash with a password.
  job.fingerprint = crypto::sha256(job.hash + '\0' + job.password);
  return job;
}

}  // namespace

Status validate_password(std::string_view password) {
  if (password.empty())
    return Status::invalid_argument(
        "auth: the password is empty; a user who has only a client certificate is added with --no-password");
  if (password.size() > crypto::kPasswordBytesMax)
    return Status::invalid_argument("auth: the password has " + std::to_string(password.size()) +
                                    " bytes; bcrypt allows at most 72");
  if (password.find('\0') != std::string_view::npos)
    return Status::invalid_argument("auth: the password contains a NUL byte");
  return Status::ok();
}

PasswordWorker::~PasswordWorker() {
  {
    const std::lock_guard lock(mutex_);
    stopping_ = true;
  }
  changed_.notify_one();
  if (thread_.joinable()) thread_.join();
}

bool PasswordWorker::is_known(const LoginAttempt& attempt) {
  const PasswordJob job = job_of(attempt);
  const std::lock_guard lock(mutex_);
  return queue_.may_skip_queue(job, coarse_now());
}

void PasswordWorker::check(const LoginAttempt& attempt, const PasswordJob::Done& done) {
  if (is_known(attempt)) return done(std::string(attempt.hash));
  add(job_of(attempt), done);
}

void PasswordWorker::hash(std::string_view address, std::string_view password,
                          const PasswordJob::Done& done) {
  if (Status status = validate_password(password); !status.is_ok()) return done(status);
  PasswordJob job;
  job.address = address;
  job.password = password;
  add(std::move(job), done);
}

void PasswordWorker::add(PasswordJob job, const PasswordJob::Done& done) {
  job.waiters.push_back(done);
  std::unique_lock lock(mutex_);
  if (!thread_.joinable()) thread_ = std::thread([this] { run(); });
  const bool added = queue_.add(std::move(job), coarse_now());
  lock.unlock();
  if (!added) return done(Status(v3::kTooManyRequests));
  changed_.notify_one();
}

void PasswordWorker::run() {
  pthread_setname_np(pthread_self(), "passwords");
  std::unique_lock lock(mutex_);
  while (!stopping_) {
    if (PasswordJob* job = queue_.next(coarse_now())) {
      run_job(*job, lock);
    } else if (queue_.is_empty()) {
      changed_.wait(lock);
    } else {
      changed_.wait_for(lock, kDelayedJobsPoll);
    }
  }
}

void PasswordWorker::run_job(PasswordJob& job, std::unique_lock<std::mutex>& lock) {
  using enum PasswordQueue::Outcome;
  Result<std::string> result = job.hash;
  PasswordQueue::Outcome outcome = kNotChecked;
  if (coarse_now() - job.added >= PasswordQueue::kWaitMax) {
    result = Status(v3::kTooManyRequests);
  } else if (!queue_.is_remembered(job)) {
    lock.unlock();  // Other threads change only the job's waiters.
    result = compute(job);
    lock.lock();
    if (!job.login.empty()) outcome = result.is_ok() ? kCorrect : kWrong;
  }
  const auto waiters = queue_.finish(job, outcome, coarse_now());
  lock.unlock();
  for (const PasswordJob::Done& done : waiters) done(result);
  lock.lock();
}

Result<std::string> PasswordWorker::compute(const PasswordJob& job) const {
  if (job.login.empty()) return crypto::bcrypt_hash(job.password, cost_);
  // The time of the answer must not tell whether the user exists.
  if (job.hash.empty()) crypto::bcrypt_hash("no such user", cost_);
  if (crypto::bcrypt_matches(job.password, job.hash) && !job.password.empty()) return job.hash;
  return Status(v3::kAuthFailed);
}

}  // namespace rallypoint::server
