// RequestHandler carries out the operator's requests (server/lifecycle/recovery/operator_request.h) in any
// state of the Lifecycle that owns it. It outlives the states, because an agreement to recover does.
#pragma once

#include <vector>

#include "server/lifecycle/founding/enrollment.h"
#include "server/lifecycle/recovery/operator_request.h"
#include "server/lifecycle/recovery/recovery_agreement.h"
#include "server/lifecycle/startup/member_data.h"

namespace rallypoint::server {

class RequestHandler {
 public:
  /// The parts of the present state. Those that it lacks are null.
  struct Target {
    MemberData* data = nullptr;
    const Hold* hold = nullptr;
    Enrollment* enrollment = nullptr;
    pb::ClusterAnswer answer = {};  ///< of this process, if it has data

    [[nodiscard]] const pb::ClusterAnswer& own() const {
      return data != nullptr ? data->own : pb::ClusterAnswer::default_instance();
    }
  };

  explicit RequestHandler(LifecycleContext& context) : context_(context) {}

  /// Changes the identity of a member if a drill was asked for.
  Status accept_drill(pb::Identity& file);
  /// After each survey, and before take_request().
  void observe(const pb::ClusterAnswer& own, const Survey& survey, Instant now) {
    agreement_.observe(own, survey, now);
  }
  LifecycleVerdict take_request(const Target& target, const Survey& survey, Instant now);
  [[nodiscard]] pb::ClusterAnswer::Recovery description() const;

 private:
  // An error is a refusal.
  Result<LifecycleVerdict> carry_out(const Target& target, const OperatorRequest& request,
                                     const Survey& survey, Instant now);
  Result<LifecycleVerdict> recover(const Target& target, OperatorRequest::Kind kind, const Survey& survey,
                                   Instant now);
  Result<LifecycleVerdict> await_other_survivor(const Target& target, const Survey& survey, Instant now);
  Result<LifecycleVerdict> retire(const Target& target, const Survey& survey);
  Result<LifecycleVerdict> revive(const Target& target, const Survey& survey);

  Status accept_passed_request(const Target& target, const Survey& survey);
  Status request_recovery_if_embedded(const Target& target, const Survey& survey);
  Status end_request();

  LifecycleContext& context_;
  RecoveryAgreement agreement_;
  uint64_t passed_to_ = 0;  ///< the member that has got this one's request to recover
  Instant passed_at_;
};

}  // namespace rallypoint::server
