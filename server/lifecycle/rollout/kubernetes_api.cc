#include "server/lifecycle/rollout/kubernetes_api.h"

#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>
#include <boost/json/parse.hpp>
#include <chrono>
#include <fstream>

#include "client/net/resolver.h"
#include "client/net/stream.h"
#include "raft/base/option_text.h"
#include "server/common/config/image_defaults.h"

namespace rallypoint::server {
namespace {

constexpr const char* kServiceAccountFolder = "/var/run/secrets/kubernetes.io/serviceaccount/";
constexpr auto kKubernetesCallTimeout = std::chrono::seconds(30);
/// Kubernetes stores no larger object. A longer answer is cut off, and then fails to parse.
constexpr size_t kKubernetesAnswerBytesMax = 4 << 20;

}  // namespace

Result<KubernetesApi> KubernetesApi::of_this_pod() {
  const std::vector<std::string> environment = process_environment();
  KubernetesApi api;
  api.host_ = value_of_variable(environment, "KUBERNETES_SERVICE_HOST");
  const auto port = option_text::parse_unsigned(value_of_variable(environment, "KUBERNETES_SERVICE_PORT"));
  if (api.host_.empty() || !port || *port > UINT16_MAX)
    return Status::failed_precondition("this process runs in no pod of Kubernetes");
  api.port_ = static_cast<uint16_t>(*port);
  net::TlsSettings settings;
  settings.ca_file = std::string(kServiceAccountFolder) + "ca.crt";
  auto tls = net::TlsContext::create(net::TlsRole::kClient, std::move(settings));
  if (!tls.is_ok()) return tls.status();
  api.tls_ = std::move(*tls);
  return api;
}

Result<std::string> KubernetesApi::exchange(const std::string& request) {
  namespace asio = boost::asio;
  using Error = net::Stream::Error;
  const Result<net::Addresses> addresses = net::resolve_blocking(host_, port_);
  if (!addresses.is_ok()) return addresses.status();
  asio::io_context loop;
  net::Stream stream{net::Stream::Socket(loop)};
  std::string answer(kKubernetesAnswerBytesMax, '\0');
  size_t received = 0;
  Error outcome = asio::error::timed_out;
  const auto on_read = [&](Error error, size_t size) { outcome = error, received = size; };
  const auto on_written = [&](Error error, size_t) {
    error ? on_read(error, 0) : asio::async_read(stream, asio::buffer(answer), on_read);
  };
  const auto on_handshake = [&](Error error) {
    error ? on_read(error, 0) : asio::async_write(stream, asio::buffer(request), on_written);
  };
  stream.socket().async_connect(addresses->front(), [&](Error error) {
    error ? on_read(error, 0) : stream.async_handshake(*tls_, host_, port_, on_handshake);
  });
  loop.run_for(kKubernetesCallTimeout);
  if (received == 0)
    return Status::unavailable("Kubernetes at " + host_ + " does not answer: " + stream.describe(outcome));
  answer.resize(received);
  return answer;
}

Result<boost::json::value> KubernetesApi::call(const std::string& method, const std::string& path) {
  std::string token;  // The kubelet renews it, so each call reads it again.
  std::ifstream(std::string(kServiceAccountFolder) + "token") >> token;
  // With HTTP/1.0, the body is not in chunks, and ends with the connection.
  const Result<std::string> answer =
      exchange(method + " " + path + " HTTP/1.0\r\nAuthorization: Bearer " + token + "\r\n\r\n");
  if (!answer.is_ok()) return answer.status();
  const std::string body = answer->substr(std::min(answer->find("\r\n\r\n"), answer->size()));
  boost::system::error_code error;
  boost::json::value object = boost::json::parse(body, error);
  if (answer->starts_with("HTTP/1.0 20") && !error) return object;
  return Status(answer->starts_with("HTTP/1.0 404") ? Code::kNotFound : Code::kUnavailable,
                method + " " + path + " has failed: " + std::string(option_text::trim(body)));
}

}  // namespace rallypoint::server
