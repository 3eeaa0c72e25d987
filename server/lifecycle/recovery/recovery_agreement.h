// RecoveryAgreement lets only one of the survivors that reach each other carry out `recover`.
//
// Each process with data says in its answers whose attempt it supports. A member goes ahead when all that
// answer support it. Of two attempts that meet, the one with the shorter log gives way. A member is silent
// while it recovers, so its supporters stay with it for a while, and make no attempt of their own.
//
// It is pure. A Lifecycle owns it, and keeps it while the process changes its state.
#pragma once

#include <string>

#include "server/lifecycle/founding/survey.h"

namespace rallypoint::server {

class RecoveryAgreement {
 public:
  /// After each survey. `own` describes this member's data.
  void observe(const pb::ClusterAnswer& own, const Survey& survey, Instant now);
  /// Begins or continues this member's attempt, after observe(). True: it may go ahead. False: ask again.
  /// FailedPrecondition says why it must not.
  Result<bool> attempt(const pb::ClusterAnswer& own, const Survey& survey, Instant now);
  void withdraw(uint64_t self);
  /// A member's id, or 0.
  [[nodiscard]] uint64_t supported() const { return supported_; }

 private:
  uint64_t cluster_id_ = 0;
  uint64_t supported_ = 0;
  std::string supported_name_;
  Instant since_;  ///< when its own attempt began, or the other's was last seen
};

}  // namespace rallypoint::server
