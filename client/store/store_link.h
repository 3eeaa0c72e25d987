// StoreLink sends requests to the worker store of one attempt. A request is repeated, through any member,
// until it is answered. Writes carry an idempotency key, so they are applied once.
//
// It also absorbs polls. After two checks of a missing key it waits for the key at the member, and answers
// "missing" itself while that wait is held. So NCCL's monitors, which check a key every second on every rank,
// cost the cluster nothing.
//
// Such an answer is not older than anything else that this process was told: all calls share one connection,
// and the member answers in order. Answers to one log entry may come in any order, so every answer about a
// key ends what was known of it. A change of the member does too. During a partition the answer is as old as
// the partition. The loop's thread only.
#pragma once

#include <memory>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <utility>

#include "client/store/store_call.h"

namespace rallypoint::client {

class StoreLink {
 public:
  /// With `keep`, all requests have StoreRequest.keep, and fail if the cluster ignores that.
  StoreLink(Channel& channel, std::string run, uint64_t attempt, bool keep = false)
      : channel_(channel), run_(std::move(run)), attempt_(attempt), keep_(keep) {}
  ~StoreLink();
  StoreLink(const StoreLink&) = delete;
  StoreLink& operator=(const StoreLink&) = delete;

  /// Fills in run and attempt. There is no time-out. A check may be answered at once, and a wait or a barrier
  /// refused at once; then 0 is returned.
  CallId call(v1::StoreRequest request, StoreDone done);
  /// `done` is not called any more. The id 0 is ignored.
  void cancel(CallId id) {
    held_.erase(id);
    if (id != 0) channel_.cancel(id);
  }

  [[nodiscard]] Channel& channel() const { return channel_; }
  [[nodiscard]] uint64_t attempt() const { return attempt_; }
  /// The number of keys that are known to be missing.
  [[nodiscard]] size_t absent() const;

 private:
  static constexpr int kChecksBefore = 2;         ///< of a key that was not there
  static constexpr size_t kAbsentKeysMax = 1024;  ///< further ones are asked for each time
  /// A connection has 10,000 streams. Some must stay free for writes and for the agent's heartbeat.
  static constexpr size_t kHeldCallsMax = 8500;
  struct Absent {
    int checks = 0;
    CallId wait = 0;  ///< held by `member`
    std::string member;
    bool confirmed = false;  ///< a check behind the wait was answered, so the wait is held
  };

  CallId send(const v1::StoreRequest& request, StoreDone done);
  CallId check(const v1::StoreRequest& request, StoreDone done);
  void wait_for(const std::string& key, Absent& absent);
  void forget(const std::string& key);

  Channel& channel_;
  const std::string run_;
  const uint64_t attempt_;
  const bool keep_;
  std::unordered_map<std::string, Absent> absent_;
  std::unordered_set<CallId> held_;  ///< open waits and barriers of workers
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace rallypoint::client
