// Router: which handler serves a path. Filled once at start, then read by all net loops without locks.
// A route is a prefix of whole path segments: "/v2/keys" serves /v2/keys and /v2/keys/a, not /v2/keysx; the longest
// match wins; "" serves whatever begins with a slash. A page (add_page) serves its own path only. gRPC's /package.Service/Method paths fit the same table.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "server/clients/rpc/exchange.h"

namespace rallypoint::server {

/// It has no default, so a route without one does not compile.
struct RoutePermission {
  RoutePermission(Permission both) : to_read(both), to_change(both) {}  // NOLINT: implicit by design
  RoutePermission(Permission read, Permission change) : to_read(read), to_change(change) {}
  Permission to_read;  ///< GET and HEAD
  Permission to_change;
};

class Router {
 public:
  struct Route {
    std::string prefix;
    RoutePermission permission;
    std::unique_ptr<Handler> handler;
    bool is_page;
    /// If it is set, it serves the requests without a password or token that `permission` does not admit.
    std::unique_ptr<Handler> without_login = nullptr;
  };

  void add(Route route);
  void add(std::string prefix, RoutePermission permission, std::unique_ptr<Handler> handler) {
    add({std::move(prefix), permission, std::move(handler), false});
  }
  void add_page(std::string path, RoutePermission permission, std::unique_ptr<Handler> handler) {
    add({std::move(path), permission, std::move(handler), true});
  }
  /// The handler for a path; one that answers 404 if there is none.
  [[nodiscard]] const Handler& find(std::string_view path) const;
  /// For the gate, which wraps the handlers before the server starts.
  std::vector<Route>& routes() { return routes_; }

 private:
  std::vector<Route> routes_;  // longest prefix first
};

}  // namespace rallypoint::server
