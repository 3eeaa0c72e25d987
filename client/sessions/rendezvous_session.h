// RendezvousSession: what an agent does to be a member of a run, without any I/O: events and the time go in, calls to be made
// and things to be told come out. client/rendezvous_client.h runs it over a channel.
//
// An agent always has a call at some member of the cluster, a join or a watch for the news of its round: that call is its
// heartbeat. When it is lost (the connection broke, the member died) the session makes it again at once, through whichever
// member the channel finds; the server gives it reconnect_ms for that.
//
// Fencing. An agent that the cluster may have given up must not go on training, because its seat may be another agent's by now.
// It knows when a member last heard it and how long the leader waits at least; raft/base/liveness.h has the timeline. At the
// fence a resumable session keeps its round and goes on asking. Any other session ends with kLost.
//
//          the watch ends or goes silent                 the fence
//   held --------------------------------> unheld --------------------> suspended ----> kLost, kBroken or kClosed
//     ^        a new watch, a read           |                              |
//     +--------------------------------------+------------------------------+
//                                               a new watch, a read, a write, a read
//
// A read that is answered behind a watch shows that the watch is held and that its member reaches the leader. After the fence the
// leader may already have proposed the loss. The write follows that proposal in the log, so the second read would show it.
// Older watches stay open until a new one is confirmed, because the leader takes a cancelled call for a sign of death.
//
// After its round has broken an agent stops its workers, for as long as that takes, and joins again. Meanwhile it holds a watch
// that tells it nothing, so that the cluster knows it to be alive and waits for it.
//
// A round that broke because agents were lost may be *interrupted* (rendezvous/run/run_interruptions.h). A resumable session that
// is just back from an outage keeps that news from its caller, calls Resume, and waits liveness::kReturnSpread for the others.
//
// If a member does not know the round, the session asks the other endpoints, and at last joins anew (round_search.h).
//
// Pure; single-threaded.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/channel/call_contact.h"
#include "client/sessions/round_search.h"
#include "raft/base/liveness.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::client {

class RendezvousSession {
 public:
  /// Upper limits for the fields of ChannelOptions; its shorter default keepalive of 6 s stays in effect.
  static constexpr Duration kKeepalive = liveness::kPingInterval, kKeepaliveTimeout = liveness::kPingTimeout;
  /// tick() must come at least so often while is_member(): a longer gap counts as time in which anything may have happened.
  static constexpr Duration kTick = liveness::kAgentTick;
  /// The server finds a silent connection dead after this, or half a second sooner (server/clients/rpc/limits.h); a held call is not missed before.
  static constexpr Duration kServerPatience{liveness::kServerPingInterval.us + liveness::kServerPingTimeout.us};

  struct Settings {
    std::string run;
    v1::Node node;            ///< name, incarnation (not 0) and local_world_size must be set
    v1::RunConfig config;     ///< used if the run is made by this join; heartbeat_ms defaults to liveness::kDefaultHeartbeat
    std::string job_key;
    std::string dialect;      ///< how its workers' launcher exchanges ranks; another one's agents are refused
    bool take_over = false;   ///< whoever had this name before is known to be gone
    bool members = false;     ///< JoinResponse lists all seats
    bool fenced = true;       ///< false: only the server's word makes it stop (on_lost=continue)
    bool resumable = false;   ///< the caller can freeze its workers, so the fence gives kSuspended instead of kLost
    v1::NodeFacts facts = {};  ///< not sent if it is empty
    bool agrees_on_saves = false;  ///< the caller answers kSave, as client/planned_saves.h does
    uint32_t max_rounds_without_step = 0;  ///< as in JoinRequest; 0 = never
    std::string host = {};  ///< for drains; RendezvousClient takes the name of this machine if it is empty
    bool notes = false;     ///< the caller wants kNote
    std::string command_key = {};  ///< as in JoinRequest
    std::string sort_name = {};    ///< this and the next one: as in AgentTraits
    bool runs_with_peers = false;
  };

  enum class State : uint8_t {
    kIdle,     ///< no part in the run
    kJoining,  ///< waits for a round
    kMember,   ///< of round()
  };

  /// A call to be made. Its answer comes back through answered() with the same id.
  struct Send {
    uint64_t id = 0;
    std::string_view method;
    std::string request;
    bool resend = false;  ///< the channel may send it again by itself
    Duration timeout;     ///< 0 = none
    std::shared_ptr<CallContact> contact = nullptr;  ///< for CallOptions
  };
  struct News {
    enum class What : uint8_t {
      kJoined,      ///< a member of round()
      kRefused,     ///< the join ended with `status`; idle again
      kNewcomers,   ///< nodes wait for whom there is room; `count`, 0 = not any more; deferred: until a checkpoint is written
      kBroken,      ///< the round is over, `text` says why: stop the workers and join again. Idle
      kClosed,      ///< the run is; stop the workers. Idle
      kLost,        ///< it is, or may be, no member any more: stop the workers at once. Idle
      kSuspended,   ///< it may be no member any more: freeze the workers at once. Only kResumed lets them continue
      kResumed,     ///< its seat and attempt are still valid: continue the workers
      kSave,        ///< the save with the number `count` waits for this node's offer; only with Settings::agrees_on_saves
      kNote,        ///< `text` is a line for the log, and nothing has changed; only with Settings::notes
    };
    What what = What::kJoined;
    Status status;
    std::string text;     ///< the cause
    std::string culprit;  ///< the node that it is about; may be empty
    uint32_t count = 0;
    bool deferred = false;
    bool by_server = false;  ///< of kLost: the cluster has said so; else it could not be asked
  };
  struct Actions {
    std::vector<uint64_t> cancels;  ///< first
    std::vector<Send> sends;
    std::vector<News> news;
    bool leaves_member = false;  ///< before the sends: the member does not know the round, so calls must go to another one
    [[nodiscard]] bool empty() const { return cancels.empty() && sends.empty() && news.empty() && !leaves_member; }
  };

  explicit RendezvousSession(Settings settings) : settings_(std::move(settings)) {}

  // ---- events; then take_actions() ----
  /// From kIdle or kMember (then its round is over for it). Waits as long as the run's join_timeout_ms, or `timeout` if that
  /// is shorter; 0 = the run's.
  void join(Instant now, Duration timeout = {});
  /// Gives up waiting or watching, and says nothing to the cluster: the caller does (Leave).
  void stop(Instant now);
  /// Says where the following answers come from. Without it, there is taken to be one endpoint.
  void set_source(RoundSearch::Source source) { source_ = std::move(source); }
  void answered(uint64_t id, const Status& status, std::string_view message, Instant now);
  void tick(Instant now);

  [[nodiscard]] Actions take_actions() { return std::exchange(actions_, {}); }
  [[nodiscard]] State state() const { return state_; }
  [[nodiscard]] bool is_member() const { return state_ == State::kMember; }
  /// Of the newest round it had a seat in; empty before the first.
  [[nodiscard]] const v1::JoinResponse& round() const { return round_; }
  [[nodiscard]] const Settings& settings() const { return settings_; }
  /// Since when no member is known to hold its call; nullopt = one does.
  [[nodiscard]] std::optional<Instant> unheld_since() const { return unheld_since_; }
  /// When tick() must come next; nullopt = there is nothing to watch.
  [[nodiscard]] std::optional<Instant> next_tick(Instant now) const;
  /// The time from a closed connection to the fence; for tests and for people.
  [[nodiscard]] Duration patience() const;

 private:
  struct Watch {
    uint64_t id = 0;
    std::shared_ptr<CallContact> contact;
    bool is_confirmed = false;  ///< the leader knows of it, so its PINGs count
  };
  /// What the call `proof_` is.
  enum class Proof : uint8_t { kRead, kWrite, kReadAfterWrite, kResume };
  /// The wait for the other agents of an interrupted round.
  struct Interruption {
    Instant until;
    v1::WatchResponse end;  ///< The caller gets this news if they do not come.
  };

  void send(std::string_view method, std::string request, bool resend, Duration timeout, uint64_t& id);
  void send_join(uint64_t after_round);
  void watch();
  void prove(Proof step);
  void on_proof(const Status& status, std::string_view message, Instant now);
  void confirm(Instant now);
  void cancel(uint64_t& id);
  void cancel_older_watches();
  void read_contacts(Instant before);
  [[nodiscard]] Instant fence_time() const;
  bool end_if_over(const v1::WatchResponse& response);
  void end_round(const v1::WatchResponse& response);
  /// True if the round is interrupted, and the session waits for the other agents.
  bool awaits_others(const v1::WatchResponse& response, Instant now);
  [[nodiscard]] std::string resume_request(bool declines) const;
  void suspend(std::string text, Instant now);
  void note(std::string text);
  void note_denial(Instant now);
  void on_watch_denied(const Status& status, Instant now);
  void ask_for_round(Instant now);
  void on_round_described(const Status& status, std::string_view message, Instant now);
  void refuse(Status status);
  void drop_calls();
  void on_joined(const Status& status, std::string_view message);
  void on_news(const Status& status, std::string_view message, Instant now);
  void end(News news);
  /// Looks at the time that has passed; false: the session has ended at the fence.
  bool check(Instant now);
  void retry_later(Instant now);
  void on_lingering(const Status& status, std::string_view message, Instant now);

  Settings settings_;
  State state_ = State::kIdle;
  Actions actions_;
  v1::JoinResponse round_;
  uint64_t seen_ = 0;  ///< serial of the news
  uint64_t next_id_ = 1;
  uint64_t held_ = 0;   ///< the join or the watch; 0 = none is out
  uint64_t proof_ = 0;  ///< the question behind a watch
  Proof proof_step_ = Proof::kRead;
  std::vector<Watch> watches_;  ///< a member's open watches, oldest first; the last one is held_ unless that is 0
  bool long_grace_ = false;     ///< JoinResponse.long_grace, as last told
  Instant heard_at_;            ///< a member held a confirmed call at this time or later
  std::optional<Instant> closed_since_;  ///< since then the leader may believe that the agent has closed a connection
  std::optional<Instant> suspended_since_;
  std::optional<Instant> returned_at_;  ///< when an outage of this agent last ended
  std::optional<Interruption> interruption_;
  RoundSearch::Source source_;
  std::optional<RoundSearch> search_;  ///< set while no member is known to have round_; it outlasts kLost
  uint64_t after_round_ = 0;           ///< of the newest join
  std::optional<Instant> join_until_;
  bool newcomers_ = false;  ///< was told of some
  uint32_t save_ = 0;  ///< the newest one that it was told of in this round
  bool lingers_ = false;  ///< idle, and its watch says only that it lives: the round is broken, and it has not joined again yet
  std::optional<Instant> unheld_since_;
  std::optional<Instant> retry_at_;  ///< the watch is made again then
  Duration pause_;                   ///< before the next retry
  Instant last_seen_;                ///< when the session last ran
  std::pair<Instant, Instant> stall_;  ///< the last time that it did not run for longer than it should
  Instant unsure_since_;             ///< what is heard now happened after this
};

}  // namespace rallypoint::client
