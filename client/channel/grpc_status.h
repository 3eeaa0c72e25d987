// The parts of gRPC's protocol over HTTP/2 that a client needs: length-prefixed messages, and the status in the trailers
// (or, of a call that failed at once, in the headers). Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "raft/base/status.h"

namespace rallypoint::client {

void append_grpc_message(std::string& out, std::string_view message);

struct GrpcMessage {
  bool size_known = false;
  size_t size = 0;
  bool complete = false;
  std::string_view body;
};
/// Takes the next message off `bytes`, if it is there.
GrpcMessage next_grpc_message(std::string_view& bytes);

/// Returns the status in bytes that begin like "HTTP/1.1 503", or 0.
int http1_status_of(std::string_view bytes);

/// Collects the header fields of an answer.
class GrpcStatus {
 public:
  void take(std::string_view name, std::string_view value);
  /// The status, if the server has told one. An answer that is not gRPC's is Unavailable, Unimplemented or Unknown by its HTTP status.
  /// `source` names the server in the message.
  [[nodiscard]] std::optional<Status> result(std::string_view source = "the server") const;
  /// The HTTP status of an answer that is not gRPC's, such as a proxy's error page. Otherwise 0.
  [[nodiscard]] int page_status() const { return code_ || (http_ == 200 && !has_other_type_) ? 0 : http_; }
  /// False if the body is not made of gRPC's messages.
  [[nodiscard]] bool has_messages() const { return http_ == 200 && !has_other_type_; }

 private:
  int http_ = 0;
  bool has_other_type_ = false;  ///< the content type is not gRPC's
  std::optional<int> code_;
  std::string message_;
  std::string reason_;
};

}  // namespace rallypoint::client
