#include "server/clients/rpc/received_request.h"

#include <algorithm>
#include <boost/beast/core/string.hpp>
#include <cctype>

#include "server/clients/rpc/router.h"

namespace rallypoint::server {

void ReceivedRequest::add_field(std::string_view name, std::string_view value) {
  const auto is = [name](std::string_view wanted) { return boost::beast::iequals(name, wanted); };
  const auto begins = [name](std::string_view prefix) {
    return boost::beast::iequals(name.substr(0, prefix.size()), prefix);
  };
  constexpr std::string_view kMetadataPrefix = "grpc-metadata-";
  if (is("content-type")) {
    content_type = value;
  } else if (is("origin")) {
    origin = value;
  } else if (is("accept")) {
    // Browsers name both types. Java's HTTP client names only the first.
    wants_page = value.starts_with("text/html,application/xhtml+xml");
  } else if (is("accept-encoding")) {
    accept_encoding = value;
  } else if (is("if-none-match")) {
    if_none_match = value;
  } else if (is("expect")) {
    expects_continue = boost::beast::iequals(value, "100-continue");
  } else if (is("authorization") || is("grpc-timeout") || begins("rallypoint-") || begins(kMetadataPrefix)) {
    if (metadata.size() == kMetadataMax) return;
    std::string key(name.substr(begins(kMetadataPrefix) ? kMetadataPrefix.size() : 0));
    for (char& c : key) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
    metadata.emplace_back(std::move(key), value);
  }
}

void ReceivedRequest::serve(const Router& router, Responder& responder) {
  if (method == "OPTIONS") return responder.respond(ResponseHead(200), "");  // A browser asks whether it may.
  HttpRequest request;
  request.method = method;
  request.target = target;
  // Absolute form (RFC 9112 3.2.2), as a client sends it to a proxy.
  if (request.target.starts_with("http://") || request.target.starts_with("https://")) {
    const size_t slash = request.target.find('/', request.target.find("//") + 2);
    request.target = slash == std::string_view::npos ? std::string_view("/") : request.target.substr(slash);
  }
  const size_t mark = request.target.find('?');
  request.path = request.target.substr(0, mark);
  if (mark != std::string_view::npos) request.query = request.target.substr(mark + 1);
  request.content_type = content_type;
  request.body = body;
  request.body_storage = &body;
  request.metadata = metadata;
  request.accept_encoding = accept_encoding;
  request.if_none_match = if_none_match;
  request.wants_page = wants_page;
  router.find(request.path).handle(request, responder);
}

std::optional<HttpRefusal> refusal_by(const WebGuard& guard, const WebGuard::Request& request) {
  if (!guard.allows_host(request))
    return HttpRefusal{421,
                       "421 Misdirected Request: this member does not know the name in the Host header. Add "
                       "it to the option host-whitelist.\n"};
  if (!guard.allows_origin(request))
    return HttpRefusal{403,
                       "403 Forbidden: web pages of this origin may not call this member. Open the console "
                       "by an IP address, or add its origin to the option cors.\n"};
  return std::nullopt;
}

BodyLimit::BodyLimit(std::string_view target, const HttpLimits& limits)
    : bytes_max_(is_gateway(target) ? limits.gateway_body_bytes_max : limits.body_bytes_max),
      is_form_(target.starts_with("/v2/keys")) {}

bool BodyLimit::add(std::string_view part) {
  bytes_ += part.size();
  if (is_form_) escapes_ += static_cast<uint64_t>(std::ranges::count(part, '%'));
  return bytes_ <= std::min(bytes_max_ + 2 * escapes_, sent_bytes_max());
}

HttpRefusal BodyLimit::refusal() const {
  return {413, "413 Request Entity Too Large: the limit is " + std::to_string(bytes_max_) +
                   " bytes (option max-request-bytes)\n"};
}

}  // namespace rallypoint::server
