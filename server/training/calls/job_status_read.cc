#include "server/training/calls/job_status_read.h"

#include <algorithm>
#include <string>
#include <utility>

#include "rendezvous/job/job_status.h"
#include "server/state/access_rules.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

class JobStatusRead final : public LongRead {
 public:
  JobStatusRead(RallyCall call, Instant now, rendezvous::JobScans& scans, bool is_stale, Compat compat)
      : call_(std::move(call)),
        now_(now),
        is_stale_(is_stale),
        compat_(compat),
        scans_(scans),
        work_(call_.kind, call_.message.to_string()) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    const StateMachine& machine = context.machine;
    const auth::Policy& policy = machine.auth().policy();
    const auth::Caller caller = call_.call.caller;
    RALLY_RETURN_IF_ERROR(AccessRules(machine, caller).check_rally(call_.kind, call_.message.view()));
    // A stale state is judged at its own time, or every job would seem to have stalled.
    const Instant now = is_stale_ ? machine.cluster_time()
                                  : std::max({now_, machine.cluster_time(), context.clock.cluster_time});
    rendezvous::JobsView view{
        rally_of(machine).jobs(), now, context.clock.wall_unix_ns / 1000, "all", nullptr, is_stale_, compat_};
    if (!policy.allows_everything(caller)) {
      view.rights = std::to_string(static_cast<uint64_t>(caller)) + " at " + std::to_string(policy.revision);
      view.filter = [&](std::string_view job) {
        return policy.check_run(caller, auth::Access::kRead, job).is_ok();
      };
    }
    auto answer = work_.step(view, scans_);
    if (!answer.is_ok()) return answer.status();
    if (!*answer) return Progress::kIncomplete;
    out.add(std::move(**answer));
    return Progress::kDone;
  }
  [[nodiscard]] size_t bytes_held() const override { return work_.bytes_held(); }

 private:
  const RallyCall call_;
  const Instant now_;
  const bool is_stale_;
  const Compat compat_;
  rendezvous::JobScans& scans_;
  rendezvous::JobStatusCall work_;
};

}  // namespace

std::unique_ptr<LongRead> make_job_status_read(RallyCall call, Instant now, rendezvous::JobScans& scans,
                                               bool is_stale, Compat compat) {
  return std::make_unique<JobStatusRead>(std::move(call), now, scans, is_stale, compat);
}

}  // namespace rallypoint::server
