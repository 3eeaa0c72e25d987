#include "client/c/json_calls.h"

#include <google/protobuf/descriptor.h>
#include <google/protobuf/util/json_util.h>

#include "rendezvous/drain.pb.h"
#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"
#include "storage/etcd_api/election.pb.h"
#include "storage/etcd_api/health.pb.h"
#include "storage/etcd_api/lock.pb.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client {
namespace {

/// Descriptors are registered by their files' own initialisers, which must be linked in.
[[maybe_unused]] const void* const kLinked[] = {etcdserverpb::RangeRequest::descriptor(), v3lockpb::LockRequest::descriptor(), v3electionpb::LeaderRequest::descriptor(),
                                                grpc::health::v1::HealthCheckRequest::descriptor(), v1::JoinRequest::descriptor(), v1::SubmitRequest::descriptor(), v1::StoreRequest::descriptor(),
                                                v1::Drain::descriptor()};

/// Protobuf prints only 64 levels of messages, so this prints each nested transaction by itself.
std::string txn_to_json(const etcdserverpb::TxnResponse& txn) {
  std::string text = R"({"header":)" + to_json(txn.header()) + R"(,"succeeded":)" + (txn.succeeded() ? "true" : "false") + R"(,"responses":[)";
  for (const etcdserverpb::ResponseOp& part : txn.responses()) {
    if (!text.ends_with('[')) text += ',';
    text += part.has_response_txn() ? R"({"response_txn":)" + txn_to_json(part.response_txn()) + "}" : to_json(part);
  }
  return text + "]}";
}

}  // namespace

Result<MethodTypes> find_method(std::string_view path) {
  std::string name(path.starts_with('/') ? path.substr(1) : path);
  if (const size_t slash = name.find('/'); slash != std::string::npos) name[slash] = '.';
  const auto* method = google::protobuf::DescriptorPool::generated_pool()->FindMethodByName(name);
  if (method == nullptr) return Status::unimplemented("there is no method " + std::string(path));
  auto* factory = google::protobuf::MessageFactory::generated_factory();
  return MethodTypes{factory->GetPrototype(method->input_type()), factory->GetPrototype(method->output_type())};
}

Status from_json(std::string_view text, google::protobuf::Message& message) {
  const auto status = google::protobuf::util::JsonStringToMessage({text.data(), text.size()}, &message);
  if (status.ok()) return Status::ok();
  return Status::invalid_argument(std::string(message.GetTypeName()) + ": " + std::string(status.message()));
}

std::string to_json(const google::protobuf::Message& message) {
  google::protobuf::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
#if GOOGLE_PROTOBUF_VERSION >= 5026000
  options.always_print_fields_with_no_presence = true;
#else
  options.always_print_primitive_fields = true;
#endif
  std::string text;
  const auto status = google::protobuf::util::MessageToJsonString(message, &text, options);
  if (status.ok()) return text;
  if (message.GetDescriptor() == etcdserverpb::TxnResponse::descriptor()) return txn_to_json(static_cast<const etcdserverpb::TxnResponse&>(message));
  return "{}";  // a message with text that is no UTF-8, which protobuf does not accept
}

}  // namespace rallypoint::client
