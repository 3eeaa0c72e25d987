// RawClient: a blocking socket with a deadline on every read, which sends exactly the bytes it is told to. For tests
// of what no decent HTTP client would send, and of when bytes come.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace rallypoint::server {

class RawClient {
 public:
  explicit RawClient(uint16_t port);
  ~RawClient();
  RawClient(RawClient&& other) noexcept;

  [[nodiscard]] bool connected() const { return connected_; }
  void disconnect();
  /// Closes the sending half only.
  void end_sending();

  bool send(std::string_view bytes);

  /// Everything up to and including `mark`; "" if the connection or the time ended first.
  std::string read_until(std::string_view mark);
  std::string read_bytes(size_t count);
  /// A whole answer with a Content-Length: head and body in one.
  std::string read_answer();
  /// Everything until the server closes; "TIMEOUT" if it does not.
  std::string read_to_end();
  std::string ask(std::string_view request) { return send(request) ? read_answer() : ""; }

 private:
  bool receive();
  std::string take(size_t count);

  int socket_;
  bool connected_ = false;
  bool ended_ = false;
  std::string received_;
};

}  // namespace rallypoint::server
