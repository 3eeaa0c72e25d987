// Any bytes on a connection to the client port, with its sessions for HTTP/1 and HTTP/2 and all its routes,
// and to the gRPC listener of the Lighthouse. The parts of an input arrive one by one, and the target runs
// the event loop between them. Both servers listen in this process: on a Unix socket, and on loopback.
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/local/stream_protocol.hpp>

#include "client/lighthouse/grpc_listener.h"
#include "server/clients/client_port/http_server.h"
#include "server/clients/rpc/http_counters.h"
#include "server/common/obs/logging.h"
#include "server/common/threads/loop_executor.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"

namespace rallypoint::fuzz::ports_target {
namespace {

namespace asio = boost::asio;
using namespace server;

/// A node that answers each call with an error.
class RefusingBackend final : public Backend {
 public:
  void submit(std::vector<Request>&& requests) override {
    for (const Request& request : requests) std::visit([](const auto& each) { refuse(each); }, request);
  }
  ClusterView cluster_view() const override {
    ClusterView view;
    view.member_id = view.leader_id = 1;
    view.members = {{1, "n1", {"http://a:1"}, {"http://a:2"}}};
    return view;
  }
  uint64_t cluster_id() const override { return 1; }

 private:
  static void refuse(const CancelCall&) {}
  static void refuse(const CancelWatch&) {}
  static void refuse(const auto& request) {
    std::vector<Reply> replies(1);
    replies[0].token = request.call.token;
    replies[0].body = Status::unavailable("etcdserver: request timed out");
    request.call.sink->deliver(std::move(replies));
  }
};

/// Sends the parts, and takes what the server answers.
template <class Socket>
void converse(asio::io_context& loop, Socket& socket, std::string_view input) {
  boost::system::error_code error;
  const auto serve = [&] {
    static std::string answer(64 << 10, '\0');
    do {
      loop.restart();
      loop.poll();
    } while (socket.read_some(asio::buffer(answer), error) != 0);
  };
  socket.non_blocking(true);
  for (const std::string& part : parts_of(input)) {
    socket.write_some(asio::buffer(part), error);
    serve();
  }
  socket.shutdown(Socket::shutdown_send, error);
  serve();
  // A reset leaves no port in TIME_WAIT.
  socket.set_option(asio::socket_base::linger(true, 0), error);
  socket.close(error);
  serve();
}

class ClientPort {
 public:
  ClientPort() {
    RALLY_CHECK(init_logging("error", {"stderr"}, "fuzz").is_ok());
    RALLY_CHECK(server_.listen().is_ok());
    server_.start();
  }
  ~ClientPort() {
    server_.stop();
    executor_.discard_work();
    shutdown_logging();
  }

  void serve(std::string_view input) {
    asio::local::stream_protocol::socket socket(client_loop_);
    socket.connect(path_);
    converse(executor_.context(), socket, input);
  }

 private:
  [[nodiscard]] Options options() const {
    Options small;
    small.listen_client_urls = {{"unix", path_, 0}};
    small.max_request_bytes = 1024;
    small.bcrypt_cost = 4;
    return small;
  }

  const std::string path_ = scratch_folder() + "/socket";
  asio::io_context client_loop_;
  RefusingBackend backend_;
  LoopExecutor executor_;
  HttpServer server_{options(), backend_, &executor_};
};

void client_port(std::string_view input) {
  static ClientPort port;
  port.serve(input);
}

/// A call is echoed, refused or held, by the length of its message. A held one must be cancelled in the end.
void lighthouse_listener(std::string_view input) {
  using client::GrpcListener;
  static asio::io_context loop;
  int held = 0;
  const auto handle = [&](const GrpcListener::Request& request,
                          const GrpcListener::Respond& respond) -> std::function<void()> {
    RALLY_CHECK(!request.timeout || request.timeout->us > 0);
    if (request.message.size() % 3 == 2) return ++held, [&] { --held; };
    respond(request.message.size() % 3 == 0 ? Status::ok() : Status::unavailable(request.message),
            request.message);
    return nullptr;
  };
  {
    const auto listener = GrpcListener::listen(loop, 0, handle);
    asio::ip::tcp::socket socket(loop);
    socket.connect({asio::ip::address_v4::loopback(), (*listener)->port()});
    socket.set_option(asio::ip::tcp::no_delay(true));
    converse(loop, socket, input);
  }
  RALLY_CHECK(held == 0, "held", held);
  loop.restart();
  loop.poll();
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  return run_chosen(data, size, {client_port, lighthouse_listener});
}

const Target kTarget("ports", test_input);

}  // namespace rallypoint::fuzz::ports_target
