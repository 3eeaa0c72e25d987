// WatchSession: what a stream of watches has to do, without the stream: it is told what arrived and what broke, and says what to
// send, when to open the stream again and what to tell whom. Pure, so every order of events can be tried.
//
// No event is lost or told twice: of each watch it knows the next revision that has not been told. The stream lost, each watch is
// made again from there, through whichever member answers, and events below are dropped. Fragments of one revision are told
// together, so a half-told revision never needs resuming. A member that lags keeps silent until it has that revision.
//
// A watch that began "from now on" begins where the first member that answered said; until then it has not begun.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client {

struct WatchOptions {
  bool prefix = false;           ///< every key that begins with the key
  std::string range_end;         ///< without `prefix`: [key, range_end); empty = the one key
  int64_t start_revision = 0;    ///< 0 = from now on
  bool prev_kv = false;          ///< events show the pair before, while it is not compacted
  bool progress_notify = false;  ///< a note now and then while nothing happens, so that a later resumption need not read old history
  bool puts = true, deletes = true;  ///< which events are told
};

struct WatchNews {
  enum class What {
    kStarted,      ///< once: everything from `revision` on will be told
    kEvents,       ///< whole revisions, in order; `revision` is the newest
    kProgress,     ///< everything up to and with `revision` has been told: a bookmark
    kInterrupted,  ///< the stream is lost (`status`) and will be opened again; nothing to be done
    kCompacted,    ///< the last: what came next was compacted away. Read the keys, then watch from behind that
    kEnded,        ///< the last: the server refuses, see `status`
  };
  What what = What::kEvents;
  int64_t revision = 0;  ///< of kCompacted: history before it is gone
  std::vector<mvccpb::Event> events;
  Status status;
};

class WatchSession {
 public:
  using Id = uint64_t;

  Id add(std::string_view key, const WatchOptions& options);
  /// Nothing more is told of it.
  void remove(Id id);
  /// Nothing is told of it until it goes on; then everything since. For receivers that are slower than the events.
  void pause(Id id);
  void go_on(Id id);
  /// Asks for a note of progress; it comes when everything before it has been told.
  void request_progress();

  /// `renew` is asked when the server ends a watch. If it returns true, all watches resume on a new stream.
  void set_token_renewal(std::function<bool(const Status& refusal)> renew) { renew_token_ = std::move(renew); }

  void on_message(std::string_view bytes);
  void on_end(const Status& status);
  /// The pause is over.
  void reopen();

  struct Actions {
    bool close = false;  ///< the stream; before `open`
    bool open = false;
    std::vector<std::string> sends;    ///< behind `open`
    std::optional<Duration> open_after;  ///< then reopen() is to be called
    std::vector<std::pair<Id, WatchNews>> news;
  };
  [[nodiscard]] Actions take_actions() { return std::exchange(actions_, {}); }

  [[nodiscard]] bool is_empty() const { return watches_.empty(); }
  /// The next revision that has not been told; 0 = not known yet, or no such watch.
  [[nodiscard]] int64_t next_revision(Id id) const;

  static constexpr Duration kPauseFirst = Duration::millis(20);
  static constexpr Duration kPauseMost = Duration::millis(1000);

 private:
  struct Watch {
    etcdserverpb::WatchCreateRequest create;
    int64_t next = 0;
    int64_t wire_id = 0;   ///< 0 = not on the stream
    bool created = false;  ///< the stream's server has it
    bool started = false;
    bool paused = false;
    std::vector<mvccpb::Event> partial;  ///< of a revision whose rest has not come yet
  };
  enum class StreamState { kNone, kOpen, kPausing };

  void send_create(Id id, Watch& watch);
  void send(const etcdserverpb::WatchRequest& request) { actions_.sends.push_back(request.SerializeAsString()); }
  void drop_from_stream(Watch& watch);
  void on_created(const etcdserverpb::WatchResponse& response);
  void on_watch(Id id, Watch& watch, const etcdserverpb::WatchResponse& response);
  void on_progress(Id id, Watch& watch, int64_t revision);
  void end(Id id, const etcdserverpb::WatchResponse& response);
  void tell(Id id, WatchNews news) { actions_.news.emplace_back(id, std::move(news)); }
  void lose(const Status& status);
  void close_if_empty();

  std::map<Id, Watch> watches_;
  std::map<int64_t, Id> by_wire_id_;
  std::deque<int64_t> creating_;  ///< wire ids whose answer has not come; answers come in order
  Id last_id_ = 0;
  int64_t last_wire_id_ = 0;      ///< never used again, so late answers find nobody
  uint64_t cluster_id_ = 0;
  StreamState state_ = StreamState::kNone;
  bool heard_ = false;            ///< of this stream, so the next pause is short again
  bool interruption_told_ = false;
  int losses_ = 0;
  std::function<bool(const Status& refusal)> renew_token_;
  Actions actions_;
};

}  // namespace rallypoint::client
