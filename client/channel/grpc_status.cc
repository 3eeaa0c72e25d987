#include "client/channel/grpc_status.h"

#include <charconv>

#include "raft/base/byte_order.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"

namespace rallypoint::client {
namespace {

int hex(char c) { return c >= '0' && c <= '9' ? c - '0' : c >= 'a' && c <= 'f' ? c - 'a' + 10 : c >= 'A' && c <= 'F' ? c - 'A' + 10 : -1; }

/// grpc-message is percent-encoded.
std::string decoded(std::string_view text) {
  std::string out;
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '%' && i + 2 < text.size() && hex(text[i + 1]) >= 0 && hex(text[i + 2]) >= 0) {
      out.push_back(static_cast<char>(hex(text[i + 1]) * 16 + hex(text[i + 2])));
      i += 2;
    } else {
      out.push_back(text[i]);
    }
  }
  return out;
}

/// gRPC's table of HTTP statuses. It knows only 502 to 504, but proxies report a failed member with others too.
Code code_of_http(int status) {
  switch (status) {
    case 400: return Code::kInternal;
    case 401: return Code::kUnauthenticated;
    case 403: return Code::kPermissionDenied;
    case 404: return Code::kUnimplemented;
    case 408:
    case 429: return Code::kUnavailable;
    default: return status >= 500 ? Code::kUnavailable : Code::kUnknown;
  }
}

}  // namespace

void append_grpc_message(std::string& out, std::string_view message) {
  out.push_back('\0');
  append_big_endian(out, static_cast<uint32_t>(message.size()));
  out.append(message);
}

GrpcMessage next_grpc_message(std::string_view& bytes) {
  GrpcMessage message;
  if (bytes.size() < 5) return message;
  message.size_known = true;
  message.size = big_endian_at<uint32_t>(bytes, 1);
  if (bytes.size() - 5 < message.size) return message;
  message.complete = true;
  message.body = bytes.substr(5, message.size);
  bytes.remove_prefix(5 + message.size);
  return message;
}

int http1_status_of(std::string_view bytes) {
  constexpr size_t kStatusAt = 9, kStatusEnd = 12;
  int status = 0;
  if (bytes.starts_with("HTTP/1.") && bytes.size() >= kStatusEnd) std::from_chars(bytes.data() + kStatusAt, bytes.data() + kStatusEnd, status);
  return status;
}

void GrpcStatus::take(std::string_view name, std::string_view value) {
  const auto number = [&] {
    int parsed = -1;
    std::from_chars(value.data(), value.data() + value.size(), parsed);
    return parsed;
  };
  if (name == ":status") http_ = number();
  else if (name == "content-type") has_other_type_ = !value.starts_with("application/grpc");
  else if (name == "grpc-status") code_ = number();
  else if (name == "grpc-message") message_ = decoded(value);
  else if (name == kReasonTrailer) reason_ = value;
}

std::optional<Status> GrpcStatus::result(std::string_view source) const {
  if (code_) {
    if (*code_ == 0) return Status::ok();
    return known_texts::received_error(*code_ < 0 || *code_ > 16 ? Code::kUnknown : static_cast<Code>(*code_), message_, reason_);
  }
  if (page_status() == 0) return std::nullopt;
  const char* advice = http_ >= 500 ? "a proxy there may have no working member" : "check the endpoint, and that a proxy there passes gRPC on over HTTP/2";
  return Status(code_of_http(http_), std::string(source) + " answered with HTTP status " + std::to_string(http_) + " and no gRPC status; " + advice);
}

}  // namespace rallypoint::client
