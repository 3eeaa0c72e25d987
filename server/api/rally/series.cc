#include "server/api/rally/series.h"

#include "rendezvous/series.pb.h"

namespace rallypoint::server {
namespace {

class SeriesHandler final : public RpcHandler {
 public:
  explicit SeriesHandler(Rpc& rpc) : rpc_(rpc) {}

  void on_message(std::string_view message) override {
    const Result<Bytes> response = rpc_.backend().read_series(rpc_.call().caller, message);
    if (!response.is_ok()) return rpc_.finish(response.status());
    rpc_.send(*response);
    rpc_.finish(Status::ok());
  }
  void on_reply(Reply&&) override {}

 private:
  Rpc& rpc_;
};

}  // namespace

RpcMethod series_method(Permission permission) {
  RpcMethod method(permission);
  method.path = "/rallypoint.v1.Series/Read";
  method.gateway_paths = {"/series/read"};
  method.request = v1::SeriesRequest::descriptor();
  method.response = v1::SeriesResponse::descriptor();
  method.make = [](Rpc& rpc) { return std::make_unique<SeriesHandler>(rpc); };
  return method;
}

}  // namespace rallypoint::server
