// Http1Parser: one HTTP/1.x request, read by Beast's parser straight into strings that the session keeps from request
// to request; of the headers only those that somebody looks at. No allocation per header.
// RFC 9112 (syntax, body length), RFC 9110 10.1.1 (Expect).
#pragma once

#include <boost/beast/http/basic_parser.hpp>
#include <algorithm>
#include <cctype>
#include <cstdint>
#include <string>
#include <vector>

#include "server/rpc/exchange.h"
#include "server/rpc/limits.h"

namespace rallypoint::server {

/// What is kept of a request.
struct Http1Request {
  std::string method;
  std::string target;
  std::string content_type;
  std::string origin;  ///< of the page that asks, if it is a browser
  std::string body;
  std::vector<HttpField> metadata;
  int version = 11;  ///< 10 or 11
  int hosts = 0;  ///< how often the Host field stood there
  bool expects_continue = false;
  bool is_encoded = false;  ///< the body came in a transfer coding other than chunked, which we can't undo

  void clear() {
    method.clear();
    target.clear();
    content_type.clear();
    origin.clear();
    body.clear();
    metadata.clear();
    // A large body is rare; its memory is not kept for the life of the connection.
    if (body.capacity() > kKeptBodyBytes) body.shrink_to_fit();
    hosts = 0;
    expects_continue = is_encoded = false;
  }
  static constexpr size_t kKeptBodyBytes = 64 << 10;
  static constexpr size_t kMetadataMax = 32;
};

class Http1Parser final : public boost::beast::http::basic_parser<true> {
 public:
  /// `request` is cleared and then filled; it must outlive the parser.
  Http1Parser(Http1Request& request, const HttpLimits& limits) : request_(request), limits_(limits) {
    request_.clear();
    eager(true);
    header_limit(limits.header_bytes_max);
    body_limit(limits.body_bytes_max);
  }

  /// Like put(), with a limit on all that is not body. Beast's own limit counts only the header bytes that it has not consumed
  /// yet, and nothing of chunk size lines, chunk extensions and trailers.
  size_t take(boost::asio::const_buffer input, boost::beast::error_code& error) {
    // Beast fails an assertion if it is called again with a part of the shortest chunked body.
    constexpr std::string_view kEmptyChunkedBody = "0\r\n\r\n";
    if (is_header_done() && chunked() && chunks_ == 0 && input.size() < kEmptyChunkedBody.size()) {
      error = boost::beast::http::error::need_more;
      return 0;
    }
    const size_t used = put(input, error);
    consumed_bytes_ += used;
    const bool needs_more = error == boost::beast::http::error::need_more;
    if (error && !needs_more) return used;
    const size_t unparsed = needs_more ? input.size() - used : 0;
    const uint64_t framing = consumed_bytes_ - request_.body.size() + unparsed;
    if (unparsed > limits_.header_bytes_max || framing > limits_.header_bytes_max + chunks_ * limits_.chunk_line_bytes)
      error = boost::beast::http::error::header_limit;
    return used;
  }

 private:
  using string_view = boost::beast::string_view;
  using error_code = boost::beast::error_code;

  void on_request_impl(boost::beast::http::verb, string_view method, string_view target, int version,
                       error_code&) override {
    request_.version = version;
    request_.method.assign(method.data(), method.size());
    request_.target.assign(target.data(), target.size());
    if (is_gateway(request_.target)) body_limit(limits_.gateway_body_bytes_max);
    is_form_ = request_.target.starts_with("/v2/keys");
    if (is_form_) body_limit(3 * limits_.body_bytes_max);
  }
  void on_field_impl(boost::beast::http::field name, string_view text, string_view value, error_code&) override {
    switch (name) {
      case boost::beast::http::field::content_type: request_.content_type.assign(value.data(), value.size()); break;
      case boost::beast::http::field::origin: request_.origin.assign(value.data(), value.size()); break;
      case boost::beast::http::field::host: ++request_.hosts; break;
      case boost::beast::http::field::expect:
        request_.expects_continue = boost::beast::iequals(value, "100-continue");
        break;
      case boost::beast::http::field::transfer_encoding:
        request_.is_encoded |= !boost::beast::iequals(value, "chunked");
        break;
      case boost::beast::http::field::authorization:
      case boost::beast::http::field::unknown: add_metadata({text.data(), text.size()}, {value.data(), value.size()}); break;
      default: break;
    }
  }
  void add_metadata(std::string_view text, std::string_view value) {
    std::string name(text);
    for (char& c : name) c = static_cast<char>(std::tolower(static_cast<unsigned char>(c)));
    if (name.starts_with("grpc-metadata-")) name.erase(0, 14);
    else if (name != "authorization" && name != "grpc-timeout" && !name.starts_with("rallypoint-")) return;
    if (request_.metadata.size() < Http1Request::kMetadataMax) request_.metadata.emplace_back(std::move(name), value);
  }
  void on_header_impl(error_code&) override {}
  void on_body_init_impl(const boost::optional<uint64_t>& length, error_code&) override {
    // Already checked against the limit, so a small promise can't make us reserve much.
    if (length && *length <= Http1Request::kKeptBodyBytes) request_.body.reserve(*length);
  }
  size_t on_body_impl(string_view part, error_code& error) override {
    // A string that doubles would copy megabytes in one turn of the loop.
    if (request_.body.size() >= Http1Request::kKeptBodyBytes) request_.body.reserve(content_length().value_or(0));
    request_.body.append(part.data(), part.size());
    if (is_form_) {  // The limit applies to the decoded size, in which %XX is one byte.
      escapes_ += static_cast<size_t>(std::count(part.begin(), part.end(), '%'));
      if (request_.body.size() > limits_.body_bytes_max + 2 * escapes_) error = boost::beast::http::error::body_limit;
    }
    return part.size();
  }
  void on_chunk_header_impl(uint64_t, string_view, error_code&) override { ++chunks_; }
  size_t on_chunk_body_impl(uint64_t, string_view part, error_code& error) override { return on_body_impl(part, error); }
  void on_finish_impl(error_code&) override {}
  void on_response_impl(int, string_view, int, error_code&) override {}

  Http1Request& request_;
  const HttpLimits& limits_;
  bool is_form_ = false;
  size_t escapes_ = 0;
  uint64_t consumed_bytes_ = 0;
  uint64_t chunks_ = 0;
};

}  // namespace rallypoint::server
