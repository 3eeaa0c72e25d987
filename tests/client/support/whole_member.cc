#include "tests/client/support/whole_member.h"

#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <string>

#include "server/clients/client_port/http_server.h"
#include "server/lifecycle/member/node.h"
#include "storage/engine/rocks_engine.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::client {

uint16_t free_port() {
  const int fd = ::socket(AF_INET, SOCK_STREAM, 0);
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  socklen_t size = sizeof address;
  EXPECT_EQ(::bind(fd, reinterpret_cast<sockaddr*>(&address), size), 0);
  EXPECT_EQ(::getsockname(fd, reinterpret_cast<sockaddr*>(&address), &size), 0);
  ::close(fd);
  return ntohs(address.sin_port);
}

namespace {

std::string new_directory() {
  char directory[] = "/tmp/rallypoint-client-test-XXXXXX";
  EXPECT_NE(::mkdtemp(directory), nullptr);
  return directory;
}

server::Options options_for(const std::string& directory) {
  const std::string peer = "http://127.0.0.1:" + std::to_string(free_port());
  auto parsed =
      server::parse_options({"--name", "n1", "--data-dir", directory + "/data", "--listen-peer-urls", peer,
                             "--initial-advertise-peer-urls", peer, "--initial-cluster", "n1=" + peer,
                             "--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls",
                             "http://127.0.0.1:1", "--heartbeat-interval", "20", "--election-timeout", "100"},
                            {});
  EXPECT_TRUE(parsed.options.has_value()) << parsed.error;
  parsed.options->net_threads = 1;
  return *parsed.options;
}

server::Bootstrapped bootstrapped(const server::Options& options, storage::FileSystem& file_system) {
  server::Lifecycle lifecycle(options, file_system,
                              {{storage::open_rocks_engine}, server::random_id, nullptr});
  EXPECT_TRUE(lifecycle.load({}).is_ok());
  EXPECT_EQ(lifecycle.judge({}, {}).kind, server::Lifecycle::Verdict::Kind::kRestart);  // It founds alone.
  EXPECT_TRUE(lifecycle.finish().is_ok() && lifecycle.load({}).is_ok());
  auto result = lifecycle.take_node();
  EXPECT_TRUE(result.is_ok()) << result.status();
  return std::move(*result);
}

}  // namespace

struct WholeMember::Parts {
  const std::string directory = new_directory();
  const server::Options options = options_for(directory);
  storage::PosixFileSystem file_system;
  server::Node node{options, file_system, bootstrapped(options, file_system)};
  server::HttpServer http{options, node};
};

WholeMember::WholeMember() : parts_(std::make_unique<Parts>()) {
  EXPECT_TRUE(parts_->node.listen().is_ok());
  const Status listens = parts_->http.listen();
  EXPECT_TRUE(listens.is_ok()) << listens;
  parts_->http.start();
  parts_->node.start();
  lead_to(parts_->http.port());
}

WholeMember::~WholeMember() {
  parts_->node.stop();
  parts_->http.stop();
  const std::string directory = parts_->directory;
  parts_.reset();
  std::filesystem::remove_all(directory);
}

}  // namespace rallypoint::client
