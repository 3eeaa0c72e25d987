// RunContext: what each part of a run needs during an event: its time, the rules in force, and a way to wake
// the calls that wait. This file also has the small types and functions that the parts share.
//
// It alone writes these fields of v1::Run: serial and changed_wall_us.
//
// Pure; owned by Run, which also owns the row and the roster.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "rendezvous/part.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/run/drains.h"
#include "rendezvous/run/roster.h"
#include "rendezvous/run/run_request.h"

namespace rallypoint::rendezvous {

/// What all runs share.
struct RunWorld {
  ClusterVersion version = ClusterVersion::k1;  ///< the rules in force
  uint64_t attempts = 0;                        ///< the newest attempt's number
  bool attempts_changed = false;
  /// Attempts that began or ended, and agents that came, since they were last taken; in order.
  struct AttemptChange {
    std::string run;
    uint64_t attempt = 0;
    bool began = false;
  };
  std::vector<AttemptChange> attempt_changes;
  std::vector<AgentId> entered;
  std::vector<v1::MoveRequest> job_moves;  ///< for the jobs whose workers have ended a save
  Drains drains;
  Touched* touched = nullptr;
  /// The verdict on a hang that is suspected in the running round of a run; null = none is.
  std::function<const v1::Verdict*(std::string_view run)> find_suspicion = [](auto) { return nullptr; };
  /// How many rounds of a run in a row have broken without a new step, up to the one that has just broken.
  std::function<uint32_t(std::string_view run)> count_rounds_without_step = [](auto) { return 0U; };
};

/// An interrupted round can go on for this long. Then its store is freed.
inline constexpr Duration kInterruptionMax = Duration::seconds(int64_t{24} * 3600);

/// What an event that was not refused leads to.
enum class AfterEvent : uint8_t { kNothing, kSettle };

/// Why the running round ends.
struct RoundBreak {
  std::string cause;
  std::string culprit;  ///< empty = none
  v1::RoundEnd::Kind kind;
  bool is_planned = false;

  /// NODE_LEFT and RESIZED are always planned. An end that is not planned counts as a failure.
  [[nodiscard]] bool is_failure() const {
    return !is_planned && kind != v1::RoundEnd::NODE_LEFT && kind != v1::RoundEnd::RESIZED;
  }
};

class RunContext {
 public:
  RunContext(v1::Run& row, const Roster& roster, RunWorld& world)
      : row_(row), roster_(roster), world_(world) {}

  /// Aborts if the last event has not ended.
  void begin_event(const Moment& moment);
  void end_event() { in_event_ = false; }
  /// The time of the current or last event; 0 after loading.
  [[nodiscard]] Instant now() const { return event_time_; }
  [[nodiscard]] int64_t now_us() const { return event_time_.us; }
  /// True if the rule is in force.
  [[nodiscard]] bool has(ClusterVersion rule) const { return world_.version >= rule; }
  [[nodiscard]] RunWorld& world() const { return world_; }

  /// Has the waiting calls of this node evaluated again.
  void wake(const NodeRecord& record) const;
  /// The same for the calls that wait for the run as such, and for its job.
  void wake_run() const;
  /// The same for the run and all its agents. O(n).
  void wake_all() const;
  /// Makes the next Watch of each agent return.
  void count_news() { row_.set_serial(row_.serial() + 1); }

  /// The error for a join to the closed run.
  [[nodiscard]] Status closed_status() const;
  static std::string row_key(std::string_view id);

 private:
  v1::Run& row_;
  const Roster& roster_;
  RunWorld& world_;
  Instant event_time_;
  bool in_event_ = false;
};

/// "12.3 s", for texts.
std::string seconds_text(int64_t us);
/// Looks only at the message itself, not at those inside it.
bool has_unknown_fields(const google::protobuf::Message& message);
/// Adds a row to the batch. Its hash replaces `hash`, also in the digest.
void put_hashed_row(std::string key, const google::protobuf::Message& row, ClusterVersion version,
                    uint64_t& hash, storage::WriteBatch& batch, uint64_t& digest);

}  // namespace rallypoint::rendezvous
