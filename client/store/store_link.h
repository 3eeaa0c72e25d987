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
// the partition.
//
// A connection has a limited number of streams. Waits and barriers beyond that go through further
// connections, the *lanes*. Their answers may be newer, so each makes the link confirm its missing keys
// again. The loop's thread only.
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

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

  /// Fills in run and attempt. There is no time-out. A check may be answered at once; then 0 is returned.
  /// A request that is not held uses the connection of the call `beside`, so their answers come in order.
  CallId call(v1::StoreRequest request, StoreDone done, CallId beside = 0);
  /// `done` is not called any more. The id 0 is ignored.
  void cancel(CallId id);
  /// The member to which the connection of that call leads now, or an empty string.
  [[nodiscard]] std::string endpoint_of(CallId id) const { return channel_of(lane_of(id)).endpoint(); }

  [[nodiscard]] Channel& channel() const { return channel_; }
  [[nodiscard]] uint64_t attempt() const { return attempt_; }
  /// The number of keys that are known to be missing.
  [[nodiscard]] size_t absent() const;

 private:
  static constexpr int kChecksBefore = 2;         ///< of a key that was not there
  static constexpr size_t kAbsentKeysMax = 1024;  ///< further ones are asked for each time
  /// A connection has 10,000 streams. Some must stay free for writes and for the agent's heartbeat.
  static constexpr size_t kHeldCallsPerLane = 8000;
  /// The bits of a call's id from this one on are its lane.
  static constexpr int kLaneShift = 48;
  struct Absent {
    int checks = 0;
    CallId wait = 0;  ///< held by `member`
    std::string member;
    /// Set if a check behind the wait was answered, so that the wait is held: lane_answers_ when it was sent.
    std::optional<uint64_t> confirmed;
  };
  struct Lane {
    std::unique_ptr<Channel> channel;  ///< null in the first lane, which uses channel_
    std::unordered_set<CallId> held;   ///< open waits and barriers of workers
  };

  static size_t lane_of(CallId id) { return id >> kLaneShift; }
  [[nodiscard]] Channel& channel_of(size_t lane) const {
    return lane == 0 ? channel_ : *lanes_[lane].channel;
  }
  /// Adds a lane if all are full. The workers' connections bound their number.
  size_t lane_with_room();
  CallId send(const v1::StoreRequest& request, StoreDone done, size_t lane = 0);
  CallId check(const v1::StoreRequest& request, StoreDone done);
  void wait_for(const std::string& key, Absent& absent);
  void forget(const std::string& key);

  Channel& channel_;
  const std::string run_;
  const uint64_t attempt_;
  const bool keep_;
  std::unordered_map<std::string, Absent> absent_;
  std::vector<Lane> lanes_ = std::vector<Lane>(1);
  uint64_t lane_answers_ = 0;  ///< of all lanes but the first
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace rallypoint::client
