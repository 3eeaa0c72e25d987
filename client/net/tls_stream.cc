#include "client/net/tls_stream.h"

#include <openssl/err.h>
#include <sys/socket.h>

#include <cerrno>
#include <tuple>

#include "client/net/tls_config.h"
#include "raft/base/reason.h"

namespace rallypoint::net {
namespace {

/// Then a call returns, so that records without data can't keep an event loop busy.
constexpr int kSocketReadsPerCallMax = 8;

/// SSL_get_error() needs an empty queue. Looking at the queue costs much less than clearing it.
void clear_stale_errors() {
  if (ERR_peek_error() != 0) ERR_clear_error();
}

/// Returns the host as a certificate would name it.
std::string expect_host(SSL* ssl, std::string host) {
  if (host.ends_with('.')) host.pop_back();
  if (host.empty()) host = "localhost";  // An empty name would switch the check off.
  X509_VERIFY_PARAM* rules = SSL_get0_param(ssl);
  if (std::string address = host.substr(0, host.find('%'));
      X509_VERIFY_PARAM_set1_ip_asc(rules, address.c_str()) == 1)
    return address;
  if (X509_VERIFY_PARAM_set1_host(rules, host.data(), host.size()) != 1)
    X509_VERIFY_PARAM_set1_host(rules, "invalid", 0);
  SSL_set_tlsext_host_name(ssl, host.c_str());
  return host;
}

}  // namespace

TlsStream::TlsStream(TlsContext& context, int socket, const std::string& host, uint16_t port)
    : context_(context), config_(context.refresh()), ssl_(SSL_new(config_->handle())), socket_(socket) {
  // OpenSSL's own socket BIO raises SIGPIPE, and reads until the socket reports EAGAIN.
  static const BIO_METHOD* const method = [] {
    BIO_METHOD* made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "rallypoint socket");
    BIO_meth_set_read(made, read_socket);
    BIO_meth_set_write(made, write_socket);
    BIO_meth_set_ctrl(made,
                      [](BIO*, int command, long, void*) { return command == BIO_CTRL_FLUSH ? 1L : 0L; });
    return made;
  }();
  BIO* bio = BIO_new(method);
  RALLY_CHECK(ssl_ != nullptr && bio != nullptr);
  BIO_set_data(bio, this);
  SSL_set_bio(ssl_, bio, bio);
  SSL_set_app_data(ssl_, this);
  if (config_->role() == TlsRole::kServer) {
    SSL_set_accept_state(ssl_);
    return;
  }
  SSL_set_connect_state(ssl_);
  server_ = host + ":" + std::to_string(port);
  host_ = expect_host(ssl_, host);
  config_->offer_session(*ssl_, server_);
}

TlsStream::~TlsStream() {
  SSL_free(ssl_);
}

// Both functions tell OpenSSL to retry after any failure, and record the cause for classify(). So OpenSSL can
// still write after the other side has closed its half. Our protocols detect truncated messages themselves.
int TlsStream::read_socket(BIO* bio, char* data, int size) {
  auto& self = *static_cast<TlsStream*>(BIO_get_data(bio));
  BIO_clear_retry_flags(bio);
  if (!self.socket_drained_) {
    const ssize_t got = ::recv(self.socket_, data, static_cast<size_t>(size), MSG_DONTWAIT);
    self.socket_drained_ = got < size || ++self.socket_reads_ == kSocketReadsPerCallMax;
    if (got > 0) return static_cast<int>(got);
    if (got == 0) self.input_ended_ = true;
    if (got < 0 && errno != EAGAIN) self.error_ = errno;
  }
  BIO_set_retry_read(bio);
  return -1;
}

int TlsStream::write_socket(BIO* bio, const char* data, int size) {
  auto& self = *static_cast<TlsStream*>(BIO_get_data(bio));
  BIO_clear_retry_flags(bio);
  const ssize_t sent = ::send(self.socket_, data, static_cast<size_t>(size), MSG_DONTWAIT | MSG_NOSIGNAL);
  if (sent >= 0) return static_cast<int>(sent);
  if (errno != EAGAIN) self.error_ = errno;
  BIO_set_retry_write(bio);
  return -1;
}

TlsStream::Progress TlsStream::classify(int result) {
  const int reason = SSL_get_error(ssl_, result);
  if (reason == SSL_ERROR_ZERO_RETURN) {
    input_ended_ = true;
  } else if (reason != SSL_ERROR_WANT_READ && reason != SSL_ERROR_WANT_WRITE) {
    if (failure_.empty()) std::tie(failure_, failure_reason_) = describe_error();
    ERR_clear_error();
    error_ = EPROTO;
  }
  if (error_ != 0) return Progress::kFailed;
  return reason == SSL_ERROR_WANT_WRITE ? Progress::kWantsWrite : Progress::kWantsRead;
}

std::pair<std::string, Reason> TlsStream::describe_error() const {
  const int reason = ERR_GET_LIB(ERR_peek_error()) == ERR_LIB_SSL ? ERR_GET_REASON(ERR_peek_error()) : 0;
  switch (reason) {
    case SSL_R_WRONG_VERSION_NUMBER:
    case SSL_R_HTTP_REQUEST:
      return {other_side() + " does not use TLS on this port; check http:// and https:// in the URL",
              Reason::kNone};
    case SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE:
      return {"the client sent no certificate", Reason::kBadCertificate};
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED:
      return {"the server requires a client certificate", Reason::kBadCertificate};
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
    case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
      return {other_side() +
                  " refused our certificate: " + SSL_alert_desc_string_long(reason - SSL_AD_REASON_OFFSET),
              reason == SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED ? Reason::kOwnCertificateExpired
                                                              : Reason::kOwnCertificateRefused};
    default:
      return {"TLS failed: " + take_openssl_error(), Reason::kNone};
  }
}

TlsStream::Progress TlsStream::handshake() {
  clear_stale_errors();
  socket_drained_ = false;
  socket_reads_ = 0;
  const int result = SSL_do_handshake(ssl_);
  if (result == 1) {
    has_input_ = SSL_has_pending(ssl_) == 1;
    void* ids = nullptr;
    size_t size = 0;
    SSL_SESSION_get0_ticket_appdata(SSL_get_session(ssl_), &ids, &size);
    if (size != 0) revocable_chain_ = context_.watch_revocation({static_cast<const char*>(ids), size});
    return Progress::kDone;
  }
  const Progress progress = classify(result);
  if (input_ended_ && error_ == 0) error_ = ECONNRESET;
  errno = error_;
  return error_ != 0 ? Progress::kFailed : progress;
}

void TlsStream::fail_if_revoked() {
  if (!revocable_chain_ || !revocable_chain_->is_revoked || error_ != 0) return;
  failure_ = other_side() + "'s certificate is revoked";
  failure_reason_ = Reason::kBadCertificate;
  error_ = EPROTO;
}

ssize_t TlsStream::receive(char* data, size_t size) {
  fail_if_revoked();
  clear_stale_errors();
  socket_drained_ = false;
  socket_reads_ = 0;
  size_t total = 0;
  while (total < size && error_ == 0 && !input_ended_) {
    size_t got = 0;
    if (SSL_read_ex(ssl_, data + total, size - total, &got) != 1) {
      classify(0);
      break;
    }
    total += got;
    if (socket_drained_ && SSL_has_pending(ssl_) == 0) break;
  }
  has_input_ = total == size || socket_reads_ == kSocketReadsPerCallMax || error_ != 0 || input_ended_;
  if (total != 0 || (input_ended_ && error_ == 0)) return static_cast<ssize_t>(total);
  errno = error_ != 0 ? error_ : EAGAIN;
  return -1;
}

ssize_t TlsStream::send(const char* data, size_t size) {
  fail_if_revoked();
  clear_stale_errors();
  size_t total = 0;
  while (total < size && error_ == 0) {
    size_t sent = 0;
    if (SSL_write_ex(ssl_, data + total, size - total, &sent) != 1) {
      // Only an unfinished handshake message makes a write wait for input. The caller would spin on it.
      if (classify(0) == Progress::kWantsRead) error_ = ECONNABORTED;
      break;
    }
    total += sent;
  }
  if (total != 0 || size == 0) return static_cast<ssize_t>(total);
  errno = error_ != 0 ? error_ : EAGAIN;
  return -1;
}

void TlsStream::send_close_notify() {
  if (error_ != 0 || SSL_is_init_finished(ssl_) == 0 || (SSL_get_shutdown(ssl_) & SSL_SENT_SHUTDOWN) != 0)
    return;
  SSL_shutdown(ssl_);
  clear_stale_errors();
}

std::string TlsStream::common_name() const {
  const X509* certificate = SSL_get0_peer_certificate(ssl_);
  return certificate != nullptr ? common_name_of(*certificate) : "";
}

std::vector<std::string> TlsStream::hosts() const {
  const X509* certificate = SSL_get0_peer_certificate(ssl_);
  return certificate != nullptr ? hosts_of(*certificate) : std::vector<std::string>();
}

bool TlsStream::is_resumed() const {
  return SSL_session_reused(ssl_) == 1;
}

}  // namespace rallypoint::net
