// Http1Parser: one HTTP/1.x request, read by Beast's parser straight into strings that the session keeps from request
// to request; of the headers only those that somebody looks at. No allocation per header.
// RFC 9112 (syntax, body length), RFC 9110 10.1.1 (Expect).
#pragma once

#include <boost/beast/http/basic_parser.hpp>
#include <cstdint>
#include <string>

#include "server/clients/rpc/received_request.h"

namespace rallypoint::server {

/// What is kept of a request.
struct Http1Request : ReceivedRequest {
  int version = 11;  ///< 10 or 11
  int hosts = 0;  ///< how often the Host field stood there
  bool is_encoded = false;  ///< the body came in a transfer coding other than chunked, which we can't undo

  void clear() {
    method.clear();
    target.clear();
    content_type.clear();
    origin.clear();
    host.clear();
    accept_encoding.clear();
    if_none_match.clear();
    body.clear();
    metadata.clear();
    // A large body is rare; its memory is not kept for the life of the connection.
    if (body.capacity() > kKeptBodyBytes) body.shrink_to_fit();
    hosts = 0;
    expects_continue = wants_page = is_encoded = false;
  }
  static constexpr size_t kKeptBodyBytes = 64 << 10;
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
    body_limit_ = BodyLimit(request_.target, limits_);
    body_limit(body_limit_.sent_bytes_max());
  }
  void on_field_impl(boost::beast::http::field name, string_view text, string_view value, error_code&) override {
    if (is_header_done()) return;  // A trailer is no header (RFC 9110 6.5.1), but older versions of Beast pass it here.
    switch (name) {
      case boost::beast::http::field::host:
        ++request_.hosts;
        request_.host.assign(value.data(), value.size());
        break;
      case boost::beast::http::field::transfer_encoding:
        request_.is_encoded |= !boost::beast::iequals(value, "chunked");
        break;
      default: request_.add_field({text.data(), text.size()}, {value.data(), value.size()}); break;
    }
  }
  // Newer versions of Beast require this method, and older ones lack it, so it has no `override`.
  void on_trailer_field_impl(boost::beast::http::field, string_view, string_view, error_code&) {}
  void on_header_impl(error_code&) override {}
  void on_body_init_impl(const boost::optional<uint64_t>& length, error_code&) override {
    // Already checked against the limit, so a small promise can't make us reserve much.
    if (length && *length <= Http1Request::kKeptBodyBytes) request_.body.reserve(*length);
  }
  size_t on_body_impl(string_view part, error_code& error) override {
    // A string that doubles would copy megabytes in one turn of the loop.
    if (request_.body.size() >= Http1Request::kKeptBodyBytes) request_.body.reserve(content_length().value_or(0));
    request_.body.append(part.data(), part.size());
    if (!body_limit_.add({part.data(), part.size()})) error = boost::beast::http::error::body_limit;
    return part.size();
  }
  void on_chunk_header_impl(uint64_t, string_view, error_code&) override { ++chunks_; }
  size_t on_chunk_body_impl(uint64_t, string_view part, error_code& error) override { return on_body_impl(part, error); }
  void on_finish_impl(error_code&) override {}
  void on_response_impl(int, string_view, int, error_code&) override {}

  Http1Request& request_;
  const HttpLimits& limits_;
  BodyLimit body_limit_;
  uint64_t consumed_bytes_ = 0;
  uint64_t chunks_ = 0;
};

}  // namespace rallypoint::server
