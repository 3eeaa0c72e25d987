// AuthClient enables authentication and then keeps changing the rights and the password of one user, while
// that user writes, reads and watches one key through any member.
//
// Changes are numbered and made one at a time. A call's outcome must agree with the rights after some change
// between the last one that was acknowledged before the call and the last one that was sent before its
// answer.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "tests/sim/node/client_port.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::node_sim {

class AuthClient {
 public:
  explicit AuthClient(World& world) : world_(world) {}
  /// Once is_enabled(), all other clients call as a user who has the rights that they need.
  void start();
  [[nodiscard]] bool is_enabled() const { return acknowledged_ > 0; }

 private:
  struct Account {
    auth::Caller login = auth::Caller::kAnonymous;
    bool has_role = true;
    auth::Access access = auth::Access::kReadWrite;
  };
  struct Probe {
    auth::Caller caller;
    auth::Access needs;
    size_t first_change;
  };

  void change_account();
  void send_change(auth::AuthChanges changes, const Account& result);
  void send_until_applied(const Bytes& command);
  void keep_probing();
  void write(auth::Caller caller);
  void read();
  void watch();
  void check_watch_response(const Probe& probe, const Bytes& bytes);
  void check_reply(const Probe& probe, const server::Reply* reply);
  void check_outcome(const Probe& probe, bool was_allowed, const char* what) const;
  /// Mostly the newest login, sometimes the one before the last change.
  [[nodiscard]] auth::Caller draw_login() const;

  World& world_;
  std::vector<Account> accounts_{Account()};  ///< after each change that was sent, from 1
  size_t acknowledged_ = 0;
  uint64_t values_ = 0;
  uint64_t watch_ = 0;
};

}  // namespace rallypoint::node_sim
