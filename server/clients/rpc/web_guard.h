// WebGuard decides which web pages may call this member, by the Origin and Host headers of a request.
// A page of any site can make a browser send a request. A hostile DNS name can even point at the member, so
// that the browser takes the member for a part of that site. Therefore a name counts as the member's own only
// if it is known.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace rallypoint::server {

class WebGuard {
 public:
  struct Settings {
    std::vector<std::string> origins;       ///< The option cors. "*" allows all.
    std::vector<std::string> listed_hosts;  ///< The option host-whitelist. "*" allows all.
    std::vector<std::string> own_hosts;     ///< The names in the member's URLs, and that of its machine.
    bool is_only_on_loopback = false;       ///< No other machine can reach the member's client ports.
  };

  struct Request {
    std::string_view origin;
    std::string_view host;
    bool is_tls = false;
    std::string_view client;  ///< The client's address.
  };

  WebGuard() = default;
  explicit WebGuard(const Settings& settings);

  [[nodiscard]] bool allows_all_origins() const { return allows_all_origins_; }
  /// True if the page is the member's own, or the option cors names it.
  [[nodiscard]] bool trusts_origin(const Request& request) const;
  [[nodiscard]] bool allows_origin(const Request& request) const {
    return request.origin.empty() || allows_all_origins() || trusts_origin(request);
  }
  [[nodiscard]] bool allows_host(const Request& request) const;

 private:
  [[nodiscard]] bool is_own_host(const Request& request) const;

  std::vector<std::string> origins_;
  std::vector<std::string> hosts_;
  bool allows_all_origins_ = false;
  /// A member in a network has names that it cannot know, such as those of load balancers. So it checks the
  /// name only if it has got a list. A metrics port may be in the network although the client ports are not.
  enum class HostCheck : uint8_t { kNone, kOfLocalClients, kOfAll } host_check_ = HostCheck::kNone;
};

}  // namespace rallypoint::server
