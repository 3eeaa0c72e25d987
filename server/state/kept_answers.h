// KeptAnswers: the answers to writes that carried an idempotency key, so that a client may send a write again after a lost
// connection and have it executed once. The same key with another request, or from another user, is refused.
//
// A key of the client's own choice is kept for a window of cluster time, and so many at most; older ones go first. Whoever comes
// later with it has the write executed again.
//
// From cluster version 2 on there are sessions as well. Our client library sends keys of the form SESSION/SEQUENCE, and with each
// the lowest sequence to which it still waits for an answer. Answers below are dropped at once, so a session needs as many as the
// client has calls open. Its *floor* is the lowest sequence that may still be executed: a late copy of a call that nobody waits
// for, or one whose answer had to be dropped (too many in this session), gets an error and is not executed. If the answers of all
// sessions take too much memory, the oldest large ones are replaced by that error; the others stay.
//
// A session ends when it was not used for the window, or when all of them together have too many answers: then the one that was
// used longest ago. A write that says that it was sent before, at a time from which answers were dropped with their session, gets
// the same error: nobody can tell whether it was executed.
//
// From cluster version 5 on a session belongs to its owner. Another owner who uses the same name gets a session of its own, whose name
// in memory and in the rows begins with the owner and a line feed. No client can send that. A downgrade ends such sessions.
// From that version on, the user who holds the most loses its answers first at each limit. Those of its run tokens count as its own.
//
// Part of the replicated state, pure; owned by the state machine.
#pragma once

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "raft/base/cluster_version.h"
#include "raft/base/keyed_hash.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "storage/engine/engine.h"
#include "storage/mvcc/keyspace.h"

namespace rallypoint::server {

/// Who has sent a write. Both are 0 while authentication is off.
struct Author {
  uint64_t owner = 0;  ///< auth::Policy::owner_of
  uint64_t user = 0;   ///< auth::Policy::user_id_of
};

/// What a write says of itself, so that it is executed once: the fields of pb::V3Write and pb::RallyWrite.
struct WriteKey {
  std::string_view text;        ///< the idempotency key; empty = none
  uint64_t answered_below = 0;  ///< 0 = the key belongs to no session
  Duration first_sent;          ///< how long before its proposal it was sent for the first time; 0 = it was not sent before
  uint64_t owner = 0;           ///< no other owner gets its answer; 0 = authentication is off
  uint64_t user = owner;        ///< its answer counts against the share of this user

  template <class Write>
  void put_into(Write& write) const {
    if (text.empty()) return;
    write.set_idempotency_key(std::string(text));
    write.set_answered_below(answered_below);
    write.set_first_sent_us(static_cast<uint64_t>(first_sent.us));
  }
  template <class Write>
  static WriteKey of(const Write& write, Author author = {}) {
    constexpr uint64_t kLongest = uint64_t{1} << 53;  // 285 years
    return {write.idempotency_key(), write.answered_below(), Duration::micros(static_cast<int64_t>(std::min(write.first_sent_us(), kLongest))), author.owner, author.user};
  }
};

class KeptAnswers {
 public:
  /// Rules of the replicated state: the same on every member.
  struct Settings {
    Duration window = Duration::seconds(600);
    size_t answers_max = 100'000;  ///< with keys of the clients' choice, and as many of sessions
    size_t bytes_max = 64 << 20;   ///< likewise, of keys and answers in memory
    size_t session_answers_max = 4096;
    /// A write may wait for so long between the member that took it and the log, and clocks differ by a hundredth at most.
    Duration first_sent_margin = Duration::seconds(30);
  };
  struct Share {
    size_t answers = 0, bytes = 0;
  };
  KeptAnswers() : KeptAnswers(Settings()) {}
  explicit KeptAnswers(const Settings& settings) : settings_(settings) {}
  KeptAnswers(const KeptAnswers&) = delete;  // sessions point to answers
  KeptAnswers& operator=(const KeptAnswers&) = delete;

  /// From version 2 on neither the digest nor the limit depends on the wording of a status, and there are sessions. Before load().
  void set_version(ClusterVersion version, Instant now);
  /// Null: execute the write, and keep() its answer. Else that is the answer: the kept one, InvalidArgument if the key belongs to another
  /// request, or DeadlineExceeded if nobody knows whether the write was executed.
  [[nodiscard]] const mvcc::Outcome* find(const WriteKey& key, uint64_t request_hash, Instant now) const;
  [[nodiscard]] bool has(const std::string& key, uint64_t owner = 0) const { return find_own(key, owner) != nullptr; }
  /// Whether an earlier try may have been executed, and its answer dropped.
  [[nodiscard]] bool is_lost(const WriteKey& key, Instant now) const;
  /// Whether a write was answered under this key; false while it waits.
  [[nodiscard]] bool has_answer(const std::string& key, uint64_t owner = 0) const;
  /// The answer with the highest sequence of the key's session, if keep() would write it again; else null.
  [[nodiscard]] const mvcc::Outcome* find_higher_in_session(const WriteKey& key) const;
  /// `counts_as`: bytes, for a response with texts for people, whose wording must not decide what is dropped; 0 = its size. From
  /// version 2 on.
  void keep(const WriteKey& key, uint64_t request_hash, const mvcc::Outcome& outcome, Instant now, size_t counts_as = 0);
  /// Of one that is kept: its answer is another one now. Its window stays.
  void replace(std::string_view key, const mvcc::Outcome& outcome, uint64_t owner = 0);
  /// Forgets what is older than the window.
  void expire(Instant now);

  void collect_changes(storage::WriteBatch& batch);
  Status load(const storage::EngineView& view);
  [[nodiscard]] size_t size() const { return by_key_.size(); }
  [[nodiscard]] size_t sessions() const { return sessions_.size(); }
  [[nodiscard]] const Share& plain() const { return plain_; }
  [[nodiscard]] const Share& in_sessions() const { return in_sessions_; }
  [[nodiscard]] const Settings& settings() const { return settings_; }
  [[nodiscard]] uint64_t digest() const { return digest_; }

  static uint64_t hash_of(std::string_view request);

 private:
  struct Session;
  struct Kept {
    uint64_t serial = 0;
    uint64_t request_hash = 0;
    mvcc::Outcome outcome;
    Instant at;
    size_t counts_as = 0;
    uint64_t owner = 0;
    uint64_t user = 0;           ///< 0 before cluster version 5
    Session* session = nullptr;  ///< null = the key is of the client's own choice
    uint64_t sequence = 0;
    bool is_unwritten = false;
  };
  using Answers = std::unordered_map<std::string, Kept, KeyedHash>;
  struct Session {
    uint64_t floor = 1;      ///< lower sequences are not executed
    Instant began, used;     ///< cluster time of the first and the last answer that was kept
    uint64_t used_serial = 0;  ///< of the last one
    uint64_t user = 0;         ///< of the answer with the highest sequence
    std::map<uint64_t, Answers::value_type*> answers;  ///< by sequence, never empty
  };
  using Sessions = std::unordered_map<std::string, Session, KeyedHash>;
  struct Place {
    std::string session;
    uint64_t sequence = 0;
  };
  /// By user and serial. User 0 is left out, so that these cost nothing without authentication.
  template <class Item>
  using ByUser = std::map<std::pair<uint64_t, uint64_t>, Item*>;
  /// The answers that share a limit.
  struct Total : Share {
    std::map<uint64_t, Share> users;        ///< without user 0
    ByUser<Answers::value_type> droppable;  ///< those that can go alone: all plain ones, and the large ones of sessions
  };

  [[nodiscard]] static std::optional<Place> parse(std::string_view text);
  /// Of a key that belongs to a session by the rules in force.
  [[nodiscard]] std::optional<Place> place_of(const WriteKey& key) const;
  /// The answer under this key that the owner may get; null = none.
  [[nodiscard]] const Answers::value_type* find_own(std::string_view text, uint64_t owner) const;
  /// The session of this name, unless it is another owner's.
  [[nodiscard]] const Session* find_own_session(const std::string& name, uint64_t owner) const;
  /// The text under which a new answer is kept.
  [[nodiscard]] std::string stored_key(const WriteKey& key) const;
  void end_separate_sessions();
  void keep_in_session(const Place& place, uint64_t answered_below, Answers::value_type& answer);
  void limit(Session& session);
  void limit_plain();
  [[nodiscard]] bool is_over_limit(const Share& share) const;
  /// The user who holds the most of what is over its limit; 0 = the oldest of all goes. Takes O(users).
  [[nodiscard]] uint64_t largest_user(const Total& total) const;
  void index_by_user(Sessions::value_type& session);
  void forget_response(Answers::value_type& answer);
  void end_session(Sessions::value_type& session);
  void dissolve_sessions();
  void drop_plain(Answers::value_type& answer);
  void drop(Answers::value_type& answer);
  void write(Answers::value_type& answer);
  void note_dropped(Instant at);
  /// Adds an answer to the sums, or takes it out.
  void count(Answers::value_type& answer, bool in);
  [[nodiscard]] size_t response_bytes(const Kept& kept) const;
  [[nodiscard]] size_t bytes_of(const Answers::value_type& answer) const;
  [[nodiscard]] uint64_t digest_of(uint64_t request_hash, const mvcc::Outcome& outcome) const;

  const Settings settings_;
  Answers by_key_;
  std::map<uint64_t, Answers::value_type*> order_;  ///< with keys of the clients' choice; by serial
  Sessions sessions_;
  std::map<uint64_t, Sessions::value_type*> by_use_;  ///< by Session::used_serial
  std::map<uint64_t, Answers::value_type*> large_;   ///< of sessions, with a large response; by serial
  ByUser<Sessions::value_type> user_sessions_;      ///< with Session::used_serial
  Total plain_, in_sessions_;
  Instant dropped_at_;  ///< of the newest answer that was dropped with its session, or may have been before the version was raised
  Instant raised_at_;   ///< to version 2; keys of sessions that were kept before are in order_
  bool is_dropped_at_unwritten_ = false;
  uint64_t next_serial_ = 1;
  uint64_t stored_below_ = 1;  ///< answers with higher serials have no rows yet
  ClusterVersion version_ = ClusterVersion::k1;  ///< the rules in force
  uint64_t digest_ = 0;
  storage::WriteBatch changes_;
  std::vector<std::string> unwritten_;  ///< kept or changed since the last collect
  mvcc::Outcome other_request_{Status::invalid_argument("rallypoint: this idempotency key belongs to another request; use a new key for each write"), {}};
  mvcc::Outcome lost_{Status(Code::kDeadlineExceeded, "rallypoint: the outcome of this write is unknown: it was sent before, and its answer is not kept any more; "
                                                      "nothing was executed now"), {}};
};

}  // namespace rallypoint::server
