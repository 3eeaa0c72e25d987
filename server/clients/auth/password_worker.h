// PasswordWorker runs bcrypt on one thread of its own, in the order that PasswordQueue gives. So logins never
// block a loop and never take more than one core. The thread starts with the first job.
//
// Thread safe. A callback runs on the worker's thread, or inside the call if the answer is known at once.
#pragma once

#include <condition_variable>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>

#include "server/clients/auth/password_queue.h"

namespace rallypoint::server {

struct LoginAttempt {
  std::string_view address;
  std::string_view user;
  std::string_view password;
  std::string_view hash;  ///< Empty if the user does not exist or has no password.
};

/// Says why a user may not have this password.
Status validate_password(std::string_view password);

class PasswordWorker {
 public:
  explicit PasswordWorker(int cost) : cost_(cost) {}
  /// Waits for the running job and drops the others.
  ~PasswordWorker();

  /// True if the password is known to be correct. Otherwise check() must decide.
  bool is_known(const LoginAttempt& attempt);
  /// Fails with etcd's "authentication failed" or "too many requests".
  void check(const LoginAttempt& attempt, const PasswordJob::Done& done);
  /// Fails as validate_password() does, or with "too many requests".
  void hash(std::string_view address, std::string_view password, const PasswordJob::Done& done);
  [[nodiscard]] int cost() const { return cost_; }

 private:
  void add(PasswordJob job, const PasswordJob::Done& done);
  void run();
  void run_job(PasswordJob& job, std::unique_lock<std::mutex>& lock);
  [[nodiscard]] Result<std::string> compute(const PasswordJob& job) const;

  const int cost_;
  std::mutex mutex_;
  std::condition_variable changed_;
  PasswordQueue queue_;
  bool stopping_ = false;
  std::thread thread_;
};

}  // namespace rallypoint::server
