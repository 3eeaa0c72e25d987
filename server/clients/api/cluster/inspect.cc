// Each call goes to the node loop, which checks the caller and reads the state. The cluster view then goes on
// to the doctor, and the busiest clients come from the tables of the net loops.
#include <algorithm>
#include <optional>

#include "rendezvous/inspect.pb.h"
#include "rendezvous/inspect_page.h"
#include "server/clients/api/cluster/cluster_view.h"
#include "server/clients/api/cluster/handlers.h"
#include "server/clients/rpc/client_table.h"
#include "storage/auth/policy.h"

namespace rallypoint::server {
namespace {

using google::protobuf::Message;
using rendezvous::InspectPage;

/// A search compares each key with this text, which takes time in proportion to both lengths.
constexpr size_t kSearchBytesMax = 256;

Status validate_inspection(const Message& request) {
  if (request.GetDescriptor() != v1::InspectKeysRequest::descriptor()) return Status::ok();
  const size_t bytes = static_cast<const v1::InspectKeysRequest&>(request).contains().size();
  if (bytes <= kSearchBytesMax) return Status::ok();
  return Status::invalid_argument("contains: the text has " + std::to_string(bytes) + " bytes; at most " +
                                  std::to_string(kSearchBytesMax) + " are allowed");
}

class InspectHandler : public RpcHandler {
 public:
  InspectHandler(Rpc& rpc, const Message& prototype, V3Read::Kind kind)
      : rpc_(rpc), prototype_(prototype), kind_(kind) {}

  void on_message(std::string_view message) final {
    std::unique_ptr<Message> request(prototype_.New());
    if (!request->ParseFromArray(message.data(), static_cast<int>(message.size())))
      return rpc_.finish(Status::internal("grpc: error unmarshalling request: malformed " +
                                          std::string(request->GetTypeName())));
    Status status =
        kind_ == V3Read::Kind::kInspect ? validate_inspection(*request) : check_knows_users(rpc_.backend());
    if (!status.is_ok()) return rpc_.finish(std::move(status));
    on_request(*request);
    is_submitted_ = true;
    rpc_.submit(V3Read{rpc_.call(), kind_, std::move(request), /*linearizable=*/false, rpc_.time_left()});
  }
  void on_reply(Reply&& reply) final {
    if (const auto* status = std::get_if<Status>(&reply.body)) return rpc_.finish(*status);
    on_answer(std::get<Bytes>(reply.body));
  }
  void on_cancel() final {
    if (is_submitted_) rpc_.submit(CancelCall{rpc_.call()});
  }

 protected:
  virtual void on_request(const Message& /*request*/) {}
  virtual void on_answer(const Bytes& answer) {
    rpc_.send(answer);
    rpc_.finish(Status::ok());
  }

  template <class Response>
  static Response parse_answer(const Bytes& answer) {
    Response response;
    RALLY_CHECK(response.ParseFromArray(answer.data(), static_cast<int>(answer.size())));
    return response;
  }

  Rpc& rpc_;

 private:
  const Message& prototype_;
  const V3Read::Kind kind_;
  bool is_submitted_ = false;
};

class ClusterViewHandler final : public InspectHandler {
 public:
  explicit ClusterViewHandler(Rpc& rpc)
      : InspectHandler(rpc, v1::InspectClusterRequest::default_instance(), V3Read::Kind::kInspectMember) {}

 private:
  void on_answer(const Bytes& answer) override {
    if (response_) {
      complete_cluster_view(parse_answer<v1::ExamineResponse>(answer), rpc_.backend().cluster_view(),
                            *response_);
      return InspectHandler::on_answer(Bytes(response_->SerializeAsString()));
    }
    response_ = parse_answer<v1::InspectClusterResponse>(answer);
    v1::ExamineRequest request;
    request.set_recent(true);
    if (!rpc_.backend().examine(rpc_.new_call(), Bytes(request.SerializeAsString())))
      rpc_.finish(Status(Code::kUnimplemented, "rallypoint: this server has no doctor"));
  }

  std::optional<v1::InspectClusterResponse> response_;  ///< It is set while the doctor is asked.
};

class BusiestClientsHandler final : public InspectHandler {
 public:
  BusiestClientsHandler(Rpc& rpc, const ClientTables* tables)
      : InspectHandler(rpc, v1::InspectClientsRequest::default_instance(), V3Read::Kind::kInspectMember),
        tables_(tables) {}

 private:
  using Row = v1::InspectClientsResponse::Client;

  static void set_traffic(const ClientTraffic& traffic, Row& row) {
    row.set_calls(traffic.calls);
    row.set_request_bytes(traffic.request_bytes);
    row.set_response_bytes(traffic.response_bytes);
  }

  void on_request(const Message& request) override { request_.CopyFrom(request); }

  void on_answer(const Bytes& answer) override {
    auto response = parse_answer<v1::InspectClientsResponse>(answer);
    if (tables_ != nullptr) add_rows(response);
    InspectHandler::on_answer(Bytes(response.SerializeAsString()));
  }

  void add_rows(v1::InspectClientsResponse& response) const {
    constexpr size_t kNamesAndNumbers = 160;
    const auto policy = rpc_.backend().auth_policy();
    // A user has several principals: for the certificate, the password and each run.
    const auto user_of = [&policy](auth::Caller caller) {
      const auth::Principal* principal = policy ? policy->find(caller) : nullptr;
      return principal == nullptr ? auth::Caller::kAnonymous : principal->user->id;
    };
    InspectPage page(request_.limit());
    const BusiestClients busiest =
        tables_->busiest(client_clock_now(), page.rows_max(), request_.by_bytes(), user_of);
    response.set_window_us(busiest.window.us);
    set_traffic(busiest.total, *response.mutable_total());
    for (const ClientRow& client : busiest.rows) {
      Row row;
      if (client.caller != auth::Caller::kAnonymous)
        row.set_user(rendezvous::valid_utf8(policy->find(client.caller)->user->name));
      row.set_address(rendezvous::valid_utf8(client.address));
      row.set_method(std::string(client.method));
      set_traffic(client.traffic, row);
      if (!page.add(kNamesAndNumbers + row.method().size() +
                    InspectPage::json_size_of_string(row.user() + row.address())))
        return;
      *response.add_clients() = std::move(row);
    }
  }

  const ClientTables* const tables_;
  v1::InspectClientsRequest request_;
};

}  // namespace

std::unique_ptr<RpcHandler> make_inspect_handler(const Message& prototype, Rpc& rpc) {
  return std::make_unique<InspectHandler>(rpc, prototype, V3Read::Kind::kInspect);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::InspectClusterRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<ClusterViewHandler>(rpc);
}

std::unique_ptr<RpcHandler> make_handler(For<v1::InspectClientsRequest>, Rpc& rpc,
                                         const RallySettings& settings) {
  return std::make_unique<BusiestClientsHandler>(rpc, settings.clients);
}

}  // namespace rallypoint::server
