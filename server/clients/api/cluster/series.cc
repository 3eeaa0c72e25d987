// Series.Read. The member answers from its own memory, without the node loop.
#include "server/clients/api/cluster/handlers.h"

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

std::unique_ptr<RpcHandler> make_handler(For<v1::SeriesRequest>, Rpc& rpc, const RallySettings&) {
  return std::make_unique<SeriesHandler>(rpc);
}

}  // namespace rallypoint::server
