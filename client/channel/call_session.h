// A session of a client: the calls that must be executed once, numbered. A call's idempotency key is
// SESSION/SEQUENCE, and with each goes the lowest sequence that is still open, so that the cluster keeps
// answers only to calls that may be sent again (server/state/kept_answers.h).
//
// A call that may stay open for long, as one that waits for a queue, would keep that mark low. So it gets a
// session of its own, which is used again when the call is over.
//
// Of one thread.
#pragma once

#include <cstdint>
#include <memory>
#include <set>
#include <string>
#include <utility>

namespace rallypoint::client {

class CallSession {
 public:
  /// The cluster keeps more answers than that for one session.
  static constexpr uint64_t kSpanMax = 1024;

  /// `name`: nobody else may have it (new_idempotency_key()).
  explicit CallSession(std::string name) : name_(std::move(name)) {}
  [[nodiscard]] bool is_free() const { return open_.empty(); }
  /// The oldest open call is too far behind.
  [[nodiscard]] bool is_full() const { return !open_.empty() && next_ - *open_.begin() >= kSpanMax; }

 private:
  friend class SessionCall;
  const std::string name_;
  uint64_t next_ = 1;
  std::set<uint64_t> open_;
};

/// One call: open until this object is gone, be it answered or given up.
class SessionCall {
 public:
  explicit SessionCall(std::shared_ptr<CallSession> session)
      : session_(std::move(session)), sequence_(session_->next_++) {
    session_->open_.insert(sequence_);
  }
  ~SessionCall() { session_->open_.erase(sequence_); }
  SessionCall(const SessionCall&) = delete;
  SessionCall& operator=(const SessionCall&) = delete;

  [[nodiscard]] std::string key() const { return session_->name_ + "/" + std::to_string(sequence_); }
  /// Nobody waits for an answer to a lower sequence.
  [[nodiscard]] uint64_t answered_below() const { return *session_->open_.begin(); }

 private:
  const std::shared_ptr<CallSession> session_;
  const uint64_t sequence_;
};

}  // namespace rallypoint::client
