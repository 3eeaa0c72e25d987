#include "client/channel/local_agent.h"

#include <openssl/sha.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <array>
#include <boost/algorithm/hex.hpp>
#include <boost/algorithm/string/case_conv.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/local/stream_protocol.hpp>
#include <iterator>

namespace rallypoint::client {
namespace {

constexpr int kAnswerMs = 1000;

/// The form is that of client/python/rallypoint/node_name.py.
std::string socket_name(const std::string& host, const std::string& port) {
  const std::string key =
      "member-key/" + std::to_string(::geteuid()) + '/' + boost::to_lower_copy(host) + '/' + port;
  std::array<unsigned char, SHA256_DIGEST_LENGTH> digest{};
  SHA256(reinterpret_cast<const unsigned char*>(key.data()), key.size(), digest.data());
  std::string name = std::string(1, '\0') + "rallypoint/";
  boost::algorithm::hex_lower(digest, std::back_inserter(name));
  return name;
}

}  // namespace

std::string ask_local_agent(const std::string& host, const std::string& port) {
  boost::asio::io_context context;
  boost::asio::local::stream_protocol::socket socket(context);
  const boost::asio::local::stream_protocol::endpoint agent(socket_name(host, port));
  boost::system::error_code error;
  if (socket.open(agent.protocol(), error) || socket.non_blocking(true, error)) return {};
  // Asio's own call would wait for an agent that is stopped.
  if (::connect(socket.native_handle(), agent.data(), static_cast<socklen_t>(agent.size())) != 0) return {};
  // Any user can take such a name.
  ucred owner{};
  socklen_t size = sizeof owner;
  if (::getsockopt(socket.native_handle(), SOL_SOCKET, SO_PEERCRED, &owner, &size) != 0 ||
      owner.uid != ::geteuid())
    return {};
  pollfd answer{socket.native_handle(), POLLIN, 0};
  ::poll(&answer, 1, kAnswerMs);
  std::array<char, 256> key{};
  return {key.data(), socket.read_some(boost::asio::buffer(key), error)};
}

}  // namespace rallypoint::client
