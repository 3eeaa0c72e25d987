// Registers the rows of rendezvous/methods.h. All methods with a kind have one shape: the request is parsed and
// validated, and the node answers with the encoded response, perhaps much later (rendezvous/part.h).
#include "server/training/api/services.h"

#include <algorithm>
#include <memory>

#include "raft/base/movable.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/store/store_request.h"
#include "server/clients/api/key_session.h"

namespace rallypoint::server {
namespace {

using rendezvous::Answered;
using rendezvous::Logged;

constexpr size_t kIdempotencyKeyMax = 128;
/// Of a node's address and of each of its labels. The answers of all nodes repeat those of rank 0.
constexpr size_t kNodeTextBytesMax = 1024;

/// A request without a validate() is checked where it is answered.
template <class Request>
Status check_request(const Request& request) {
  if constexpr (requires { rendezvous::validate(request); }) return rendezvous::validate(request);
  return Status::ok();
}

Status check_node_text(const std::string& name, const std::string& text) {
  if (text.size() <= kNodeTextBytesMax) return Status::ok();
  return Status::invalid_argument(name + " has " + std::to_string(text.size()) + " bytes; allowed are 0 to " +
                                  std::to_string(kNodeTextBytesMax));
}

Status check_request(const v1::JoinRequest& request) {
  // This is not part of validate(), because older releases apply such a request from the log.
  RALLY_RETURN_IF_ERROR(check_node_text("node.address", request.node().address()));
  for (const std::string& label : request.node().topology())
    RALLY_RETURN_IF_ERROR(check_node_text("a label in node.topology", label));
  RALLY_RETURN_IF_ERROR(check_node_text("command_key", request.command_key()));
  return rendezvous::validate(request);
}

Status check_request(const v1::StoreRequest& request) {
  RALLY_RETURN_IF_ERROR(rendezvous::validate(request));
  // This is not part of validate(), because older releases apply such a request from the log.
  if (request.keep() && request.attempt() != 0)
    return Status::invalid_argument("keep: the keys of attempt " + std::to_string(request.attempt()) +
                                    " end with it; only those of attempt 0 can be kept");
  return Status::ok();
}

/// Checks are what monitors of thousands of ranks send every second, all the time.
template <class Request>
bool is_patient(const Request& request) {
  if constexpr (std::is_same_v<Request, rallypoint::v1::StoreRequest>) return request.operation() == rallypoint::v1::STORE_CHECK;
  return false;
}

template <class Row>
class RallyHandler final : public RpcHandler {
  using Request = typename Row::Request;

 public:
  RallyHandler(Rpc& rpc, size_t bytes_max) : rpc_(rpc), bytes_max_(bytes_max) {}

  void on_message(std::string_view message) override {
    Request request;
    if (message.size() > bytes_max_)
      return rpc_.finish(Status::invalid_argument("the request has " + std::to_string(message.size()) +
                                                  " bytes; at most " + std::to_string(bytes_max_) +
                                                  " are allowed (option max-request-bytes)"));
    if (!request.ParseFromArray(message.data(), static_cast<int>(message.size())))
      return rpc_.finish(
          Status::internal("grpc: error unmarshalling request: malformed " + std::string(request.GetTypeName())));
    // Parts of a request are stored, or passed on to other clients, and nothing could check these fields.
    request.DiscardUnknownFields();
    if (Status status = check_request(request); !status.is_ok()) return rpc_.finish(std::move(status));
    const std::string_view key = rpc_.metadata("rallypoint-idempotency-key");
    if (key.size() > kIdempotencyKeyMax)
      return rpc_.finish(Status::invalid_argument("rallypoint-idempotency-key: at most 128 bytes"));
    called_ = true;
    // A question has a use for the key too: there may be something to take by then.
    const std::string_view movable = rpc_.metadata(kMovableMetadata);
    RallyCall call{audited_call(request), Row::kRow.kind, Bytes(request.SerializeAsString()), is_logged(request), rpc_.time_left(),
                   std::string(key), is_patient(request), !movable.empty(), key_session(rpc_)};
    call.has_returned = movable == kMovableReturned;
    rpc_.submit(std::move(call));
  }
  void on_reply(Reply&& reply) override {
    if (const auto* message = std::get_if<Bytes>(&reply.body)) {
      rpc_.send(*message);
      return rpc_.finish(Status::ok());
    }
    const auto* status = std::get_if<Status>(&reply.body);
    if (status == nullptr || status->is_ok())
      return rpc_.finish(Status::internal("the node gave an answer of another kind"));
    // Whether it was done is not known; clients read Unavailable as that.
    rpc_.finish(status->code() == Code::kOutcomeUnknown ? Status(Code::kUnavailable, status->message(), status->reason()) : *status);
  }
  void on_cancel() override {
    if (called_) rpc_.submit(CancelCall{rpc_.call()});
  }

 private:
  /// True if it goes through the log at once.
  static bool is_logged(const Request& request) {
    if constexpr (Row::kRow.logged == Logged::kByRequest) return rendezvous::must_log(request);
    return Row::kRow.logged == Logged::kAlways;
  }

  /// Tells the audit log if the call may change something (server/clients/rpc/requester.h).
  Call audited_call(const Request& request) {
    bool is_held = Row::kRow.answered == Answered::kHeld;
    if constexpr (Row::kRow.answered == Answered::kByRequest) is_held = rendezvous::may_be_held(request);
    const bool is_write = Row::kRow.logged == Logged::kByRequest ? is_logged(request) || is_held : Row::kRow.logged != Logged::kNever;
    return is_write ? rpc_.for_write(rpc_.call(), is_held) : rpc_.call();
  }

  Rpc& rpc_;
  const size_t bytes_max_;
  bool called_ = false;
};

template <class Row>
RpcMethod method_for(const RallySettings& settings) {
  using Request = typename Row::Request;
  RpcMethod method = describe_method(Row::kRow, Request::descriptor(), Row::Response::descriptor());
  if constexpr (Row::kRow.kind != rendezvous::Kind::kNone) {
    method.held = true;
    method.is_prompt = Row::kRow.answered == Answered::kAtOnce || Row::kRow.answered == Answered::kListing;
    // The worker store takes what PyTorch's own server takes, whatever the limit for other requests is.
    if (Row::kRow.kind == rendezvous::Kind::kStoreCall) method.message_bytes_max = rendezvous::StoreRequestLimits::kRequestBytesMax;
    method.make = [bytes_max = std::max(settings.request_bytes_max, method.message_bytes_max)](Rpc& rpc) {
      return std::make_unique<RallyHandler<Row>>(rpc, bytes_max);
    };
  } else {
    static_assert(std::is_same_v<Request, v1::TokenRequest>, "this row needs a kind");
    method.make = [tokens = settings.tokens](Rpc& rpc) { return make_run_token_handler(rpc, tokens); };
  }
  return method;
}

}  // namespace

void register_training_services(RpcTable& table, const RallySettings& settings) {
  rendezvous::for_each_row<rendezvous::kMethods>([&]<class Row>(Row) {
    if constexpr (!Row::kRow.path.empty()) table.add(method_for<Row>(settings));
  });
}

}  // namespace rallypoint::server
