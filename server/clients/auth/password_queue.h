// PasswordQueue decides when the bcrypt jobs of a member run.
//
// - Addresses take turns, so a flood from one address delays another one by one job.
// - After repeated failures of a user from an address, the next check of that pair waits.
// - Equal checks share one job, and correct passwords are remembered. So neither the agents of a large run
//   nor the requests of HTTP Basic pay for bcrypt more than once.
//
// It has no thread and no clock; PasswordWorker adds both.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/clients/auth/recent_map.h"

namespace rallypoint::server {

struct PasswordJob {
  /// Receives the hash that was made or that matches.
  using Done = std::function<void(const Result<std::string>&)>;

  std::string address;
  std::string login;        ///< Names the pair of user and address. Empty if the job makes a new hash.
  std::string fingerprint;  ///< Names the pair of hash and password.
  std::string password;
  std::string hash;  ///< Empty if the user does not exist or has no password.
  std::vector<Done> waiters;
  Instant added;
  uint64_t turn = 0;  ///< Of the jobs that are due, the one with the lowest turn runs.
};

class PasswordQueue {
 public:
  static constexpr int kFailuresWithoutDelay = 3;
  static constexpr Duration kFirstDelay = Duration::millis(250);  ///< Doubles with each further failure.
  static constexpr Duration kDelayMax = Duration::seconds(4);
  static constexpr Duration kFailuresKept = Duration::seconds(300);
  /// Beyond these four limits, callers get "too many requests".
  static constexpr size_t kJobsMax = 4096;
  static constexpr size_t kJobsPerAddressMax = 128;
  static constexpr size_t kWaitersMax = 65536;
  static constexpr Duration kWaitMax = Duration::seconds(10);
  /// Beyond this many correct passwords or failed logins, the oldest is forgotten.
  static constexpr size_t kRememberedMax = 16384;

  /// True if the password was correct before.
  bool is_remembered(const PasswordJob& job) { return correct_.find(job.fingerprint) != nullptr; }
  /// True if the check may succeed without waiting for its turn. That is not so during a delay or behind
  /// other checks of its login: a quick answer would tell the correct guess from the wrong ones.
  bool may_skip_queue(const PasswordJob& job, Instant now);
  /// Requires one waiter. Returns false at a limit.
  bool add(PasswordJob job, Instant now);
  /// The job to run or to give up next, or null if none is due. It stays in the queue until finish().
  PasswordJob* next(Instant now);
  enum class Outcome : uint8_t { kCorrect, kWrong, kNotChecked };
  /// Removes the job and returns its waiters.
  std::vector<PasswordJob::Done> finish(PasswordJob& job, Outcome outcome, Instant now);
  [[nodiscard]] bool is_empty() const { return jobs_.empty(); }

 private:
  struct Failures {
    int count = 0;
    Instant last;
  };
  bool is_delayed(const std::string& login, Instant now);

  std::map<std::string, std::list<PasswordJob>> jobs_;  ///< By address. No list is empty.
  size_t job_count_ = 0;
  size_t waiter_count_ = 0;
  uint64_t turn_ = 0;                             ///< The highest turn that has run.
  RecentMap<bool> correct_{kRememberedMax};       ///< By fingerprint.
  RecentMap<Failures> failures_{kRememberedMax};  ///< By login.
};

}  // namespace rallypoint::server
