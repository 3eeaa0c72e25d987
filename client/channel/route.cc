#include "client/channel/route.h"

#include <pthread.h>

#include <filesystem>
#include <map>
#include <mutex>
#include <utility>

#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

/// The contexts that some channel of this process uses.
struct SharedTlsContexts {
  /// It is never destroyed, because clients may outlive main(). A forked child starts with an empty one,
  /// because another thread may have held a mutex during the fork.
  static SharedTlsContexts& instance() {
    static SharedTlsContexts* contexts = [] {
      ::pthread_atfork(nullptr, nullptr, [] { contexts = new SharedTlsContexts; });
      return new SharedTlsContexts;
    }();
    return *contexts;
  }

  std::mutex mutex;
  /// The key includes the working directory, because paths may be relative.
  std::map<std::pair<TlsOptions, std::string>, std::weak_ptr<net::TlsContext>> by_options;
};

Result<std::shared_ptr<net::TlsContext>> find_tls_context(const TlsOptions& options) {
  SharedTlsContexts& shared = SharedTlsContexts::instance();
  const std::lock_guard lock(shared.mutex);
  std::erase_if(shared.by_options, [](const auto& entry) { return entry.second.expired(); });
  std::error_code ignored;
  auto& entry = shared.by_options[{options, std::filesystem::current_path(ignored).string()}];
  if (auto context = entry.lock()) return context;

  net::TlsSettings settings;
  settings.ca_file = options.ca_file;
  settings.cert_file = options.cert_file;
  settings.key_file = options.key_file;
  settings.skip_verification = options.insecure_skip_verify;
  settings.resume_sessions = options.resume_sessions;
  settings.protocols = {"h2"};
  auto created = net::TlsContext::create(net::TlsRole::kClient, std::move(settings));
  if (created.is_ok()) entry = *created;
  return created;
}

}  // namespace

Result<std::vector<Route>> make_routes(const std::vector<std::string>& endpoints, const TlsOptions& tls,
                                       const std::string& address) {
  if (endpoints.empty())
    return Status::invalid_argument("no endpoint was given; name at least one member as host:port");
  std::vector<Route> routes;
  for (const std::string& text : endpoints) {
    auto endpoint = parse_endpoint(text);
    RALLY_RETURN_IF_ERROR(endpoint.status());
    routes.push_back({std::move(*endpoint), nullptr});
    boost::system::error_code error;
    const auto known =
        boost::asio::ip::make_address(address.empty() ? routes.back().endpoint.host : address, error);
    if (error && !address.empty())
      return Status::invalid_argument("the option address is \"" + address +
                                      "\"; it must be an IP address or empty");
    if (!error) routes.back().address = known;
    if (!routes.back().endpoint.uses_tls.value_or(tls != TlsOptions())) continue;
    auto context = find_tls_context(tls);
    if (!context.is_ok()) return context.status().with_reason(Reason::kBadCertificate);
    routes.back().tls = std::move(*context);
  }
  return routes;
}

}  // namespace rallypoint::client
