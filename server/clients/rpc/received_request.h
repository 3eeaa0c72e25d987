// ReceivedRequest holds what a session keeps of an HTTP request. This file also has the rules that HTTP/1.1
// and HTTP/2 share: the size of a body, which web pages may ask, and the CORS fields of an answer.
// A session fills the request, and then calls refusal_by() and serve(). The net loop's thread only.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "server/clients/rpc/exchange.h"
#include "server/clients/rpc/limits.h"

namespace rallypoint::server {

class Router;

/// An answer that a session gives without a handler.
struct HttpRefusal {
  int status;
  std::string text;
};

struct ReceivedRequest {
  static constexpr size_t kMetadataMax = 32;

  std::string method;
  std::string target;
  std::string content_type;
  std::string origin;  ///< That of the page that asks, if a browser has sent the request.
  std::string host;
  std::string accept_encoding;
  std::string if_none_match;
  std::string body;
  std::vector<HttpField> metadata;
  bool wants_page = false;
  bool expects_continue = false;

  /// Keeps the field if a handler may ask for it. The name may have any case.
  void add_field(std::string_view name, std::string_view value);
  [[nodiscard]] WebGuard::Request for_guard(bool is_tls, std::string_view client) const {
    return {origin, host, is_tls, client};
  }
  /// Gives the complete request to its handler. It must not change until it is answered.
  void serve(const Router& router, Responder& responder);
};

/// Returns the answer to a request that the options cors and host-whitelist do not allow.
std::optional<HttpRefusal> refusal_by(const WebGuard& guard, const WebGuard::Request& request);

/// Calls `add` with the name and the value of each CORS field of an answer. etcd sends them on every answer,
/// but only browsers look at them, and those name their page's origin.
template <class Add>
void add_cors_fields(const WebGuard& guard, const WebGuard::Request& request, Add add) {
  if (request.origin.empty() || !guard.allows_origin(request)) return;
  add("Access-Control-Allow-Headers", "accept, content-type, authorization");
  add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE");
  add("Access-Control-Allow-Origin", guard.allows_all_origins() ? "*" : request.origin);
}

/// Counts the body of one request against the limit of its route.
class BodyLimit {
 public:
  BodyLimit() = default;
  BodyLimit(std::string_view target, const HttpLimits& limits);

  /// No allowed body is longer as it is sent.
  [[nodiscard]] uint64_t sent_bytes_max() const { return is_form_ ? 3 * bytes_max_ : bytes_max_; }
  /// Returns false if the body is too large with this part.
  [[nodiscard]] bool add(std::string_view part);
  [[nodiscard]] HttpRefusal refusal() const;

 private:
  uint64_t bytes_max_ = 0;
  uint64_t bytes_ = 0;
  uint64_t escapes_ = 0;
  bool is_form_ = false;  ///< The limit applies to the decoded size, in which %XX is one byte.
};

}  // namespace rallypoint::server
