// TlsConfig is OpenSSL's context for one version of the files: it configures handshakes, verifies the other
// side and keeps sessions. A reload makes a new one, so no session outlives a change of the CAs or the
// revocation lists. Only source files of this folder include this header. It is thread safe.
#pragma once

#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>

#include "client/net/tls_context.h"
#include "client/net/tls_files.h"

namespace rallypoint::net {

struct ChainVerdict;

/// The content of the files that TlsSettings names.
struct TlsMaterial {
  KeyPair own;
  Certificates authorities;
  RevocationLists revoked;
  std::string shared_key;
};

class TlsConfig {
 public:
  TlsConfig(TlsRole role, TlsSettings settings, TlsMaterial material)
      : role_(role), settings_(std::move(settings)), material_(std::move(material)) {}
  /// Call this once, before anything else. It fails if OpenSSL refuses the settings or the material.
  Status initialize();

  [[nodiscard]] SSL_CTX* handle() const { return handle_.get(); }
  [[nodiscard]] TlsRole role() const { return role_; }
  [[nodiscard]] const TlsMaterial& material() const { return material_; }
  /// True if a list names a certificate of a chain. `ids` is the application data of the chain's session.
  [[nodiscard]] bool revokes_any(std::string_view ids) const;
  /// Makes a client offer its last session with `server`, if it has one.
  void offer_session(SSL& connection, const std::string& server);

 private:
  Status set_algorithms();
  Status set_own_certificate();
  void set_verification();
  void set_protocols();
  void set_resumption();
  void set_shared_key();
  /// Applies the revocation lists and the allowed names to a trusted chain.
  void apply_policy(ChainVerdict& verdict) const;

  // OpenSSL calls these.
  static int verify_chain(X509_STORE_CTX* store, void* self);
  static int keep_session(SSL* connection, SSL_SESSION* session);
  [[nodiscard]] SSL_SESSION* new_shared_key_session(SSL* connection) const;
  static int offer_shared_key(SSL* connection, const EVP_MD* digest, const unsigned char** identity,
                              size_t* size, SSL_SESSION** offered);
  static int find_shared_key(SSL* connection, const unsigned char* identity, size_t size,
                             SSL_SESSION** found);

  const TlsRole role_;
  const TlsSettings settings_;
  const TlsMaterial material_;
  std::string protocols_;  ///< It has ALPN's wire format.
  OpenSslPtr<SSL_CTX> handle_;
  std::mutex sessions_mutex_;
  std::map<std::string, OpenSslPtr<SSL_SESSION>> sessions_;  ///< A client keeps one for each server.
};

}  // namespace rallypoint::net
