// The lists of the service Inspect (rendezvous/inspect.proto), and what they share.
//
// A list remembers only the key at which it goes on. It pins no revision, so it never delays a compaction,
// and it reads the caller's rights anew in each slice. LongReads owns it. Pure.
#pragma once

#include <memory>
#include <string>

#include "rendezvous/inspect.pb.h"
#include "rendezvous/inspect_page.h"
#include "server/node/requests/directory_counts.h"
#include "server/node/requests/long_read.h"

namespace rallypoint::server {

using rendezvous::InspectPage;

inline void set_inspect_time(const ReadContext& context, v1::InspectTime& now) {
  now.set_cluster_us(context.clock.cluster_time.us);
  now.set_unix_us(context.clock.wall_unix_ns / 1000);
}

/// Empty if the caller is no user, or not any more.
inline std::string user_name_of(const auth::Policy& policy, auth::Caller caller) {
  const auth::Principal* principal = policy.find(caller);
  return principal == nullptr ? "" : rendezvous::valid_utf8(principal->user->name);
}

/// The whole seconds until the deadline, rounded up. It is 1 for what is overdue and still exists.
inline int64_t seconds_until(Instant deadline, const ReadContext& context) {
  return std::max<int64_t>(1, ((deadline - context.clock.cluster_time).us + 999'999) / 1'000'000);
}

/// Requires that the lease exists. Before cluster version 2, only the leader knows when it ends.
inline int64_t lease_seconds_left(int64_t id, const ReadContext& context) {
  const lease::Lessor::Info lease = *context.machine.v3().lessor().find(id);
  return lease.ends.us == 0 ? lease.granted_s : seconds_until(lease.ends, context);
}

template <class Response>
class InspectList : public LongRead {
 public:
  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) final {
    const auth::Policy& policy = context.machine.auth().policy();
    RALLY_RETURN_IF_ERROR(policy.check_user(caller_));
    const auth::User* user = policy.allows_everything(caller_) ? nullptr : policy.find(caller_)->user.get();
    const Result<bool> is_complete = read_slice(context, user);
    if (!is_complete.is_ok()) return is_complete.status();
    if (!*is_complete) return Progress::kIncomplete;
    set_inspect_time(context, *response_.mutable_now());
    out.add(response_.SerializeAsString());
    return Progress::kDone;
  }

 protected:
  InspectList(auth::Caller caller, uint32_t limit) : page_(limit), caller_(caller) {}
  /// Returns true when `response_` is complete. `user` is null if the caller may read everything.
  virtual Result<bool> read_slice(const ReadContext& context, const auth::User* user) = 0;

  Response response_;
  InspectPage page_;

 private:
  const auth::Caller caller_;
};

std::unique_ptr<LongRead> list_keys(const v1::InspectKeysRequest& request, auth::Caller caller,
                                    DirectoryCounts& counts);
std::unique_ptr<LongRead> list_space(const v1::InspectSpaceRequest& request, auth::Caller caller);
std::unique_ptr<LongRead> list_torch_runs(const v1::InspectTorchRunsRequest& request, auth::Caller caller);
std::unique_ptr<LongRead> list_leases(const v1::InspectLeasesRequest& request, auth::Caller caller);
std::unique_ptr<LongRead> list_locks(const v1::InspectLocksRequest& request, auth::Caller caller);

}  // namespace rallypoint::server
