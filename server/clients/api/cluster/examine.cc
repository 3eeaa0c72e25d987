// Doctor.Examine. Its request goes to Backend::examine(), and not to the node loop.
#include "server/clients/api/cluster/handlers.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {
namespace {

/// An examination ends by itself within seconds, so a cancelled call has nothing to free.
class ExamineHandler final : public RpcHandler {
 public:
  explicit ExamineHandler(Rpc& rpc) : rpc_(rpc) {}

  void on_message(std::string_view message) override {
    // The gate has checked the caller against the users that this member knows, and the others trust it.
    if (Status status = check_knows_users(rpc_.backend()); !status.is_ok())
      return rpc_.finish(std::move(status));
    if (!rpc_.backend().examine(rpc_.call(), Bytes::copy_of(message)))
      rpc_.finish(Status(Code::kUnimplemented, "rallypoint: this server has no doctor"));
  }
  void on_reply(Reply&& reply) override {
    if (const auto* status = std::get_if<Status>(&reply.body)) return rpc_.finish(*status);
    rpc_.send(std::get<Bytes>(reply.body));
    rpc_.finish(Status::ok());
  }

 private:
  Rpc& rpc_;
};

}  // namespace

Status check_knows_users(const Backend& backend) {
  const bool is_catching_up = backend.is_catching_up();  // First: the policy is published before it.
  if (const auto policy = backend.auth_policy(); !is_catching_up || (policy && policy->enabled))
    return Status::ok();
  return Status::failed_precondition(
      "rallypoint: this member does not know the cluster's users yet, so ask another one: " +
      backend.cluster_view().unhealthy_reason);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::ExamineRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<ExamineHandler>(rpc);
}

}  // namespace rallypoint::server
