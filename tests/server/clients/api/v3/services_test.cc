// The service table as a whole, and the services of a few lines: auth that is off, health, reflection.
#include <google/protobuf/descriptor.h>
#include <google/protobuf/descriptor.pb.h>

#include "storage/etcd_api/election.pb.h"
#include "storage/etcd_api/health.pb.h"
#include "storage/etcd_api/lock.pb.h"
#include "storage/etcd_api/reflection.pb.h"
#include "tests/server/clients/api/v3/fake_rpc.h"

namespace rallypoint::server {
namespace {

using namespace etcdserverpb;
using grpc::health::v1::HealthCheckRequest;
using grpc::health::v1::HealthCheckResponse;

class V3Services : public V3Test {};

/// Every method that the protos declare is served, with its types and kinds.
TEST_F(V3Services, TheTableHoldsWhatTheProtosDeclare) {
  size_t declared = 0;
  for (const auto* file : {WatchRequest::descriptor()->file(), v3lockpb::LockRequest::descriptor()->file(),
                           v3electionpb::LeaderRequest::descriptor()->file(), HealthCheckRequest::descriptor()->file(),
                           grpc::reflection::v1::ServerReflectionRequest::descriptor()->file()}) {
    for (int s = 0; s < file->service_count(); ++s) {
      for (int m = 0; m < file->service(s)->method_count(); ++m) {
        const auto* method = file->service(s)->method(m);
        const std::string path = "/" + std::string(file->service(s)->full_name()) + "/" + std::string(method->name());
        const RpcMethod* row = table.find(path);
        ASSERT_NE(row, nullptr) << path;
        EXPECT_EQ(row->request, method->input_type()) << path;
        EXPECT_EQ(row->response, method->output_type()) << path;
        EXPECT_EQ(row->client_streams, method->client_streaming()) << path;
        EXPECT_EQ(row->server_streams, method->server_streaming()) << path;
        ++declared;
      }
    }
  }
  EXPECT_GE(declared, 40u);
}

TEST_F(V3Services, EveryMethodWithoutTheRightMessageEndsInAnError) {
  for (const auto& method : table.methods()) {
    rpc.finished.reset();
    rpc.requests.clear();
    handler = method->make(rpc);
    handler->on_message("\x07\xff");  // no wire type 7
    ASSERT_TRUE(rpc.finished) << method->path;
    EXPECT_EQ(rpc.finished->code(), Code::kInternal) << method->path;
    EXPECT_TRUE(idle()) << method->path;
  }
}

TEST_F(V3Services, AuthIsOff) {
  open("/etcdserverpb.Auth/Authenticate", AuthenticateRequest());
  reply(take<V3Read>(), ResponseHeader());
  expect_ended(Status::failed_precondition("etcdserver: authentication is not enabled"));
  rpc.finished.reset();
  open("/etcdserverpb.Auth/AuthStatus", AuthStatusRequest());
  reply(take<V3Read>(), ResponseHeader());
  expect_ended(Status::ok());
  EXPECT_FALSE(sent<AuthStatusResponse>().enabled());
}

TEST_F(V3Services, AMemberThatCannotCatchUpDoesNotSayThatAuthIsOff) {
  rpc.node.joining = true;
  open("/etcdserverpb.Auth/Authenticate", AuthenticateRequest());
  reply(take<V3Read>(), Status::unavailable("no leader"));
  expect_ended(Status::unavailable("no leader"));
}

class V3Health : public V3Test {
 protected:
  HealthCheckResponse::ServingStatus check(const std::string& service) {
    rpc.sent.clear();
    rpc.finished.reset();
    HealthCheckRequest request;
    request.set_service(service);
    open("/grpc.health.v1.Health/Check", request);
    return sent<HealthCheckResponse>().status();
  }
};

TEST_F(V3Health, EveryServiceIsServingWhileTheMemberIsHealthy) {
  for (const char* service : {"", "etcdserverpb.KV", "etcdserverpb.Watch", "grpc.health.v1.Health"})
    EXPECT_EQ(check(service), HealthCheckResponse::SERVING) << service;
  rpc.node.view.leader_id = 0;
  EXPECT_EQ(check(""), HealthCheckResponse::SERVING) << "an election is no illness";
  rpc.node.view.unhealthy_reason = "data directory is damaged";
  for (const char* service : {"", "etcdserverpb.KV"}) EXPECT_EQ(check(service), HealthCheckResponse::NOT_SERVING) << service;
}

TEST_F(V3Health, AServiceThatIsNotThereIsNotFound) {
  HealthCheckRequest request;
  request.set_service("etcdserverpb.K");
  open("/grpc.health.v1.Health/Check", request);
  expect_ended(Status::not_found("unknown service"));
}

TEST_F(V3Health, AWatchTellsEveryChangeOnce) {
  open("/grpc.health.v1.Health/Watch", HealthCheckRequest());
  EXPECT_EQ(sent<HealthCheckResponse>(0).status(), HealthCheckResponse::SERVING);
  wake();
  EXPECT_EQ(rpc.sent.size(), 1u);
  rpc.node.view.unhealthy_reason = "the disk is full";
  wake();
  wake();
  ASSERT_EQ(rpc.sent.size(), 2u);
  EXPECT_EQ(sent<HealthCheckResponse>(1).status(), HealthCheckResponse::NOT_SERVING);
  rpc.node.view.unhealthy_reason.clear();
  wake();
  EXPECT_EQ(sent<HealthCheckResponse>(2).status(), HealthCheckResponse::SERVING);
}

TEST_F(V3Health, AWatchOfAnUnknownServiceSaysSoAndWaits) {
  HealthCheckRequest request;
  request.set_service("nobody");
  open("/grpc.health.v1.Health/Watch", request);
  EXPECT_EQ(sent<HealthCheckResponse>().status(), HealthCheckResponse::SERVICE_UNKNOWN);
  EXPECT_FALSE(rpc.finished);
}

class V3Reflection : public V3Test {
 protected:
  using Request = grpc::reflection::v1::ServerReflectionRequest;
  using Response = grpc::reflection::v1::ServerReflectionResponse;

  Response ask(const Request& request) {
    rpc.sent.clear();
    open("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", request);
    return sent<Response>();
  }
};

TEST_F(V3Reflection, ListsTheServicesOfTheTable) {
  Request request;
  request.set_list_services("*");
  std::vector<std::string> names;
  const Response response = ask(request);
  for (const auto& service : response.list_services_response().service()) names.push_back(service.name());
  EXPECT_EQ(names, (std::vector<std::string>{"etcdserverpb.Auth", "etcdserverpb.Cluster", "etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Maintenance",
                                             "etcdserverpb.Watch", "grpc.health.v1.Health", "grpc.reflection.v1.ServerReflection",
                                             "grpc.reflection.v1alpha.ServerReflection", "v3electionpb.Election", "v3lockpb.Lock"}));
}

/// From the answer alone a client can build the service: the files are whole, and their imports are among them.
TEST_F(V3Reflection, FilesOfASymbolAreEnoughToBuildIt) {
  Request request;
  request.set_file_containing_symbol("v3lockpb.Lock");
  const Response response = ask(request);
  EXPECT_EQ(response.original_request().file_containing_symbol(), "v3lockpb.Lock");
  const auto& files = response.file_descriptor_response().file_descriptor_proto();
  ASSERT_GE(files.size(), 2);
  google::protobuf::DescriptorPool pool;
  for (int i = files.size() - 1; i >= 0; --i) {
    google::protobuf::FileDescriptorProto file;
    ASSERT_TRUE(file.ParseFromString(files[i]));
    ASSERT_NE(pool.BuildFile(file), nullptr) << file.name();
  }
  const auto* method = pool.FindMethodByName("v3lockpb.Lock.Lock");
  ASSERT_NE(method, nullptr);
  EXPECT_EQ(method->input_type()->FindFieldByName("lease")->number(), 2);

  request.set_file_by_filename("storage/etcd_api/lock.proto");
  EXPECT_EQ(ask(request).file_descriptor_response().file_descriptor_proto(0), files[0]);
}

TEST_F(V3Reflection, DescribesEveryServiceThatItLists) {
  Request request;
  request.set_list_services("*");
  const Response listed = ask(request);
  for (const auto& service : listed.list_services_response().service()) {
    request.set_file_containing_symbol(service.name());
    const auto files = ask(request).file_descriptor_response().file_descriptor_proto();
    google::protobuf::DescriptorPool pool;
    for (int i = files.size() - 1; i >= 0; --i) {
      google::protobuf::FileDescriptorProto file;
      ASSERT_TRUE(file.ParseFromString(files[i]));
      pool.BuildFile(file);
    }
    EXPECT_NE(pool.FindServiceByName(service.name()), nullptr) << service.name();
  }
}

TEST_F(V3Reflection, WhatIsNotOfAServiceIsNotFound) {
  Request request;
  for (const char* symbol : {"", "etcdserverpb.Nothing", "google.protobuf.FileDescriptorProto"}) {
    request.set_file_containing_symbol(symbol);
    EXPECT_EQ(ask(request).error_response().error_code(), 5) << symbol;
  }
  request.set_file_by_filename("/etc/passwd");
  EXPECT_EQ(ask(request).error_response().error_code(), 5);
  request.set_all_extension_numbers_of_type("etcdserverpb.PutRequest");
  EXPECT_EQ(ask(request).all_extension_numbers_response().base_type_name(), "etcdserverpb.PutRequest");
  EXPECT_EQ(ask(Request()).error_response().error_code(), 3) << "the stream goes on: every question has its answer";
  EXPECT_FALSE(rpc.finished);
}

}  // namespace
}  // namespace rallypoint::server
