#include "client/election.h"

#include "client/queue_place.h"

namespace rallypoint::client {

Result<std::unique_ptr<Leadership>> Leadership::campaign(KeptLease& lease, std::string_view election, std::string_view value, Duration timeout) {
  const auto answer = wait_until_elected(lease, election, value, timeout);
  if (!answer.is_ok()) {
    leave_queue(lease, election);
    return answer.status();
  }
  return std::unique_ptr<Leadership>(new Leadership(lease, *answer));
}

Leadership::~Leadership() {
  if (is_held()) (void)resign();
}

Status Leadership::proclaim(std::string_view value) {
  if (!is_held()) return Status::failed_precondition("the leadership was given up or its lease is lost");
  v3electionpb::ProclaimRequest request;
  *request.mutable_leader() = leader_;
  request.set_value(std::string(value));
  return lease_.client().call(kProclaim, request).status();
}

Status Leadership::resign() {
  if (resigned_.exchange(true)) return Status::ok();
  v3electionpb::ResignRequest request;
  *request.mutable_leader() = leader_;
  return lease_.client().call_or_send(kResign, request).status();
}

Result<std::optional<mvccpb::KeyValue>> leader_of(Client& client, std::string_view election) {
  // The oldest of the queue, which also says "nobody" without an error.
  GetOptions options{.prefix = true, .limit = 1, .sort_by = etcdserverpb::RangeRequest::CREATE, .sort_order = etcdserverpb::RangeRequest::ASCEND};
  return client.get(std::string(election) + "/", options);
}

}  // namespace rallypoint::client
