// TlsStream runs TLS on a connected socket, which it does not own. No call waits for the socket or raises
// SIGPIPE, and an idle stream holds no buffers. Code that uses Asio takes Stream (client/net/stream.h).
//
// One thread uses it at a time. It may move to another thread, for example after the handshake.
#pragma once

#include <sys/types.h>

#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/status.h"

struct bio_st;
struct ssl_st;

namespace rallypoint::net {

class TlsConfig;
class TlsContext;
struct RevocableChain;

class TlsStream {
 public:
  enum class Progress : uint8_t { kDone, kWantsRead, kWantsWrite, kFailed };

  /// A client must give the name or IP address that the server's certificate has to be valid for. It resumes
  /// its last session with the same `host` and `port`. A server gives neither. `context` must live until the
  /// handshake has ended.
  TlsStream(TlsContext& context, int socket, const std::string& host = "", uint16_t port = 0);
  TlsStream(const TlsStream&) = delete;
  TlsStream& operator=(const TlsStream&) = delete;
  ~TlsStream();

  /// Continues the handshake, which takes about a millisecond of CPU in all. After kFailed, errno is set.
  /// In TLS 1.3 a client learns only from its first receive() that its certificate was refused.
  Progress handshake();

  /// Works like recv(2). errno is EPROTO for an error of TLS, which failure() describes.
  ssize_t receive(char* data, size_t size);
  /// True if receive() may have something to report although the socket is not readable.
  [[nodiscard]] bool has_input() const { return has_input_; }
  /// Works like send(2), with one more rule: the next call must begin with all bytes that this one did not
  /// take, because they may be encrypted already. Their address may change.
  ssize_t send(const char* data, size_t size);
  /// Announces the end of the output, if the socket has room for that.
  void send_close_notify();

  /// Describes the error of TLS. It is empty if there was none, or if only the socket failed.
  [[nodiscard]] const std::string& failure() const { return failure_; }
  /// It is kNone unless the error is about a certificate.
  [[nodiscard]] Reason failure_reason() const { return failure_reason_; }
  /// On a server, these describe the client's verified certificate. They are empty if it has none.
  [[nodiscard]] std::string common_name() const;
  [[nodiscard]] std::vector<std::string> hosts() const;
  [[nodiscard]] bool is_resumed() const;
  /// It is null without revocation lists. When it is revoked, receive() and send() fail.
  [[nodiscard]] const std::shared_ptr<const RevocableChain>& revocable_chain() const {
    return revocable_chain_;
  }

 private:
  friend class TlsConfig;

  /// Interprets an OpenSSL call that did not succeed.
  Progress classify(int result);
  void fail_if_revoked();
  [[nodiscard]] std::string other_side() const { return server_.empty() ? "the client" : "the server"; }
  /// Describes the error in OpenSSL's queue.
  [[nodiscard]] std::pair<std::string, Reason> describe_error() const;
  static int read_socket(bio_st* bio, char* data, int size);
  static int write_socket(bio_st* bio, const char* data, int size);

  TlsContext& context_;
  std::shared_ptr<TlsConfig> config_;
  std::shared_ptr<const RevocableChain> revocable_chain_;
  ssl_st* ssl_;
  const int socket_;
  int error_ = 0;         ///< It is the errno of every call after the stream has failed.
  int socket_reads_ = 0;  ///< It counts those of the current call.
  bool has_input_ = false;
  bool socket_drained_ = false;  ///< The current call does not read the socket again.
  bool input_ended_ = false;
  Reason failure_reason_ = Reason{};
  std::string server_;  ///< It is "host:port" on a client, and empty on a server.
  std::string host_;    ///< The server's certificate must be valid for it. It is empty on a server.
  std::string failure_;
};

}  // namespace rallypoint::net
