// grpc.reflection: what services, methods and messages there are, for grpcurl and its like. Answered from the descriptors
// that are linked in; only files that the table's methods need are given away, so that nobody learns of log entries and rows.

#include <google/protobuf/descriptor.h>
#include <google/protobuf/descriptor.pb.h>

#include <algorithm>
#include <set>

#include "server/clients/api/v3/handler.h"
#include "server/clients/api/v3/make.h"
#include "storage/etcd_api/reflection.pb.h"

namespace rallypoint::server::v3 {
namespace {

namespace reflection = grpc::reflection::v1;
using google::protobuf::DescriptorPool;
using google::protobuf::FileDescriptor;

/// The file and all that it imports, each before those that import it.
void collect(const FileDescriptor* file, std::vector<const FileDescriptor*>& into) {
  if (std::find(into.begin(), into.end(), file) != into.end()) return;
  for (int i = 0; i < file->dependency_count(); ++i) collect(file->dependency(i), into);
  into.push_back(file);
}

/// Returns the description of grpc.reflection.v1alpha, which differs from v1 only in its package.
const FileDescriptor* v1alpha_file() {
  static const FileDescriptor* const file = [] {
    google::protobuf::FileDescriptorProto proto;
    reflection::ServerReflectionRequest::descriptor()->file()->CopyTo(&proto);
    const auto rename = [package_end = 1 + proto.package().size()](std::string* type) { type->insert(package_end, "alpha"); };
    proto.set_name("grpc/reflection/v1alpha/reflection.proto");
    proto.set_package("grpc.reflection.v1alpha");
    for (auto& message : *proto.mutable_message_type())
      for (auto& field : *message.mutable_field())
        if (field.has_type_name()) rename(field.mutable_type_name());
    for (auto& method : *proto.mutable_service(0)->mutable_method()) {
      rename(method.mutable_input_type());
      rename(method.mutable_output_type());
    }
    static DescriptorPool pool(DescriptorPool::generated_pool());
    return pool.BuildFile(proto);
  }();
  return file;
}

/// Returns the descriptors that are linked in, and those of v1alpha.
const DescriptorPool& described_pool() { return *v1alpha_file()->pool(); }

class ReflectionHandler final : public V3Handler {
 public:
  ReflectionHandler(Rpc& rpc, const V3Settings& settings, const RpcTable& table) : V3Handler(rpc, settings), table_(table) {}

  void on_message(std::string_view message) override {
    reflection::ServerReflectionRequest request;
    if (!parse(message, request)) return;
    reflection::ServerReflectionResponse response;
    response.set_valid_host(request.host());
    using Request = reflection::ServerReflectionRequest;
    switch (request.message_request_case()) {
      case Request::kListServices: list(*response.mutable_list_services_response()); break;
      case Request::kFileByFilename:
        give(described_pool().FindFileByName(request.file_by_filename()), "file " + request.file_by_filename(), response);
        break;
      case Request::kFileContainingSymbol:
        give(described_pool().FindFileContainingSymbol(request.file_containing_symbol()),
             "symbol " + request.file_containing_symbol(), response);
        break;
      case Request::kFileContainingExtension: refuse(Code::kNotFound, "no message here has extensions", response); break;
      case Request::kAllExtensionNumbersOfType: extensions(request.all_extension_numbers_of_type(), response); break;
      case Request::MESSAGE_REQUEST_NOT_SET: refuse(Code::kInvalidArgument, "the request asks for nothing", response); break;
    }
    request.DiscardUnknownFields();  // The answer has them one level deeper, where a client may be unable to read them.
    response.mutable_original_request()->Swap(&request);
    rpc_.send(Bytes(response.SerializeAsString()));
  }
  void on_half_close() override { rpc_.finish(Status::ok()); }
  void on_reply(Reply&&) override {}

 private:
  void list(reflection::ListServiceResponse& into) const {
    std::set<std::string_view> names;
    for (const auto& method : table_.methods()) names.insert(method->path.substr(1, method->path.rfind('/') - 1));
    for (std::string_view name : names) into.add_service()->set_name(std::string(name));
  }

  void give(const FileDescriptor* file, const std::string& what, reflection::ServerReflectionResponse& response) const {
    if (file == nullptr || !is_public(file)) return refuse(Code::kNotFound, "there is no " + what, response);
    std::vector<const FileDescriptor*> files;
    collect(file, files);
    std::reverse(files.begin(), files.end());  // what was asked for comes first
    for (const FileDescriptor* part : files) {
      google::protobuf::FileDescriptorProto proto;
      part->CopyTo(&proto);
      proto.SerializeToString(response.mutable_file_descriptor_response()->add_file_descriptor_proto());
    }
  }

  void extensions(const std::string& type, reflection::ServerReflectionResponse& response) const {
    const auto* found = described_pool().FindMessageTypeByName(type);
    if (found == nullptr || !is_public(found->file())) return refuse(Code::kNotFound, "there is no message " + type, response);
    response.mutable_all_extension_numbers_response()->set_base_type_name(type);
  }

  bool is_public(const FileDescriptor* file) const {
    std::vector<const FileDescriptor*> files = {v1alpha_file()};
    for (const auto& method : table_.methods()) {
      collect(method->request->file(), files);
      collect(method->response->file(), files);
    }
    return std::find(files.begin(), files.end(), file) != files.end();
  }

  static void refuse(Code code, std::string why, reflection::ServerReflectionResponse& response) {
    response.mutable_error_response()->set_error_code(static_cast<int>(code));
    response.mutable_error_response()->set_error_message(std::move(why));
  }

  const RpcTable& table_;
};

}  // namespace

Made make_reflection(Rpc& rpc, const V3Settings& settings, const RpcTable& table) {
  return std::make_unique<ReflectionHandler>(rpc, settings, table);
}

}  // namespace rallypoint::server::v3
