// WebGuard decides which web pages may call this member, by the Origin and Host headers of a request.
// A page of any site can make a browser send a request. A hostile DNS name can even point at the member, so
// that the browser takes the member for a part of that site. Therefore a name counts as the member's own only
// if it is known.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace rallypoint::server {

class WebGuard {
 public:
  struct Settings {
    std::vector<std::string> origins;       ///< The option cors. Empty = all.
    std::vector<std::string> listed_hosts;  ///< The option host-whitelist. Empty = all.
    std::vector<std::string> own_hosts;     ///< The names in the member's URLs, and that of its machine.
  };

  struct Request {
    std::string_view origin;
    std::string_view host;
    bool is_tls = false;
  };

  WebGuard() = default;
  explicit WebGuard(const Settings& settings);

  [[nodiscard]] bool allows_all_origins() const { return origins_.empty(); }
  /// True if the page is the member's own, or the option cors names it.
  [[nodiscard]] bool trusts_origin(const Request& request) const;
  [[nodiscard]] bool allows_origin(const Request& request) const {
    return request.origin.empty() || allows_all_origins() || trusts_origin(request);
  }
  [[nodiscard]] bool allows_host(const Request& request) const {
    return !checks_hosts_ || request.host.empty() || is_own_host(request);
  }

 private:
  [[nodiscard]] bool is_own_host(const Request& request) const;

  std::vector<std::string> origins_;
  std::vector<std::string> hosts_;
  bool checks_hosts_ = false;
};

}  // namespace rallypoint::server
