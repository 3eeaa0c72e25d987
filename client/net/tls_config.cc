#include "client/net/tls_config.h"

#include <openssl/err.h>

#include <algorithm>
#include <cstdlib>
#include <string_view>

#include "client/net/tls_chain.h"
#include "client/net/tls_stream.h"
#include "raft/base/host_port.h"
#include "raft/base/reason.h"

namespace rallypoint::net {
namespace {

/// A client that has sessions with more servers forgets one of them.
constexpr size_t kClientSessionsMax = 256;
constexpr long kSessionSeconds = 24L * 3600;
/// An error message quotes at most so much of a name from the other side.
constexpr size_t kQuotedNameBytesMax = 256;

/// The paths that are compiled into a static OpenSSL are those of the build machine.
void trust_system_authorities(SSL_CTX* context) {
  const char* file = std::getenv("SSL_CERT_FILE");
  const char* directory = std::getenv("SSL_CERT_DIR");
  SSL_CTX_load_verify_dir(context, directory != nullptr ? directory : "/etc/ssl/certs");
  if (file != nullptr && *file != '\0') {
    SSL_CTX_load_verify_file(context, file);
  } else {
    for (const char* bundle :
         {"/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
          "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"})
      if (SSL_CTX_load_verify_file(context, bundle) == 1) break;
  }
  ERR_clear_error();
}

/// Translates IANA names into OpenSSL's list for TLS 1.2. As in etcd, the suites of TLS 1.3 are always on.
Result<std::string> openssl_cipher_list(const std::vector<std::string>& suites) {
  if (suites.empty()) return std::string("ECDHE+AESGCM+AES128:ECDHE+AESGCM:ECDHE+CHACHA20");
  std::string list;
  for (const std::string& suite : suites) {
    // Lists that were written for etcd may name these broken ciphers, which OpenSSL does not have.
    if (suite.find("_3DES_") != std::string::npos || suite.find("_RC4_") != std::string::npos) continue;
    const std::string standard = suite.ends_with("POLY1305") ? suite + "_SHA256" : suite;  // Go's old names
    const std::string name = OPENSSL_cipher_name(standard.c_str());
    if (name == "(NONE)")
      return Status::invalid_argument("the cipher suite \"" + suite + "\" is unknown; use names such as " +
                                      "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256");
    if (!name.starts_with("TLS_")) list += name + ":";
  }
  return list;
}

/// Requires 2048 bits of RSA keys and refuses SHA-1, whatever the build of OpenSSL prefers. As in etcd, the
/// signature on this side's own certificate is left for the other side to judge.
void set_security_level(SSL_CTX* context) {
  static const auto standard = SSL_CTX_get_security_callback(context);
  SSL_CTX_set_security_level(context, 2);
  SSL_CTX_set_security_callback(context, [](const SSL* connection, const SSL_CTX* owner, int check, int bits,
                                            int algorithm, void* subject, void* extra) {
    return check == SSL_SECOP_CA_MD ? 1 : standard(connection, owner, check, bits, algorithm, subject, extra);
  });
}

/// Lists the issuer and the serial number of each certificate, which is all that revocation lists name. A
/// session keeps the result, because it keeps no chain.
std::string chain_ids(const Certificates& chain) {
  std::string ids;
  const auto append = [&ids](auto encode, const auto* object) {
    unsigned char* bytes = nullptr;
    if (const int size = encode(object, &bytes); size > 0) ids.append(bytes, bytes + size);
    OPENSSL_free(bytes);
  };
  for (const auto& certificate : chain) {
    append(i2d_X509_NAME, X509_get_issuer_name(certificate.get()));
    append(i2d_ASN1_INTEGER, X509_get0_serialNumber(certificate.get()));
  }
  return ids;
}

/// OpenSSL and Go each refuse chains that the other accepts, and both kinds are in use.
ChainVerdict find_trusted_chain(X509_STORE_CTX& store, const std::string& host) {
  if (X509_verify_cert(&store) != 1) return verify_as_go_does(store, host);
  ChainVerdict verdict;
  STACK_OF(X509)* chain = X509_STORE_CTX_get1_chain(&store);
  while (X509* certificate = sk_X509_shift(chain)) verdict.chain.emplace_back(certificate, OpenSslFree());
  sk_X509_free(chain);
  return verdict;
}

Reason reason_of_rejection(int error, bool is_authority) {
  if (error == X509_V_ERR_CERT_HAS_EXPIRED)
    return is_authority ? Reason::kAuthorityExpired : Reason::kCertificateExpired;
  return error == X509_V_ERR_CERT_NOT_YET_VALID ? Reason::kCertificateNotYetValid : Reason::kBadCertificate;
}

std::string describe_rejection(int error, const X509& certificate, const std::string& server) {
  switch (error) {
    case X509_V_ERR_CERT_HAS_EXPIRED:
    case X509_V_ERR_CERT_NOT_YET_VALID:
      return validity_problem(certificate);
    case X509_V_ERR_CERT_REVOKED:
      return "is revoked";
    case X509_V_ERR_CERT_REJECTED:
      return "has none of the allowed names";
    case X509_V_ERR_INVALID_PURPOSE:
      return std::string("lacks the key usage ") + (server.empty() ? "clientAuth" : "serverAuth");
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
      return "is self-signed and not trusted";
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
      return "is signed by an unknown authority; check the CA file";
    case X509_V_ERR_EE_KEY_TOO_SMALL:
      return "has a key that is too weak or unusual; use ECDSA P-256, or RSA with at least 2048 bits";
    case X509_V_ERR_CA_MD_TOO_WEAK:
      return "has a signature that is too weak; have it signed with SHA-256";
    case X509_V_ERR_INVALID_CA:
      return "has signed a certificate, but is no CA; it needs the basic constraint CA:TRUE";
    case X509_V_ERR_KEYUSAGE_NO_CERTSIGN:
      return "has signed a certificate, but lacks the key usage keyCertSign";
    case X509_V_ERR_PATH_LENGTH_EXCEEDED:
      return "has a path length that allows fewer intermediate CAs";
    case X509_V_ERR_PERMITTED_VIOLATION:
    case X509_V_ERR_EXCLUDED_VIOLATION:
      return "has name constraints that forbid a name in a certificate below it";
    case X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION:
      return "has a critical extension that is not supported";
    case X509_V_ERR_HOSTNAME_MISMATCH: {
      std::string hosts;
      for (const std::string& host : hosts_of(certificate)) hosts += host + ", ";
      if (hosts.empty()) return "has no subject alternative name";
      return "is valid for " + hosts.substr(0, kQuotedNameBytesMax) + "not for " +
             std::string(split_host_port(server).host);
    }
    default:
      return std::string("is invalid: ") + X509_verify_cert_error_string(error);
  }
}

int select_protocol(SSL*, const unsigned char** chosen, unsigned char* chosen_size,
                    const unsigned char* offered, unsigned offered_size, void* protocols) {
  const auto& own = *static_cast<const std::string*>(protocols);
  const int result = SSL_select_next_proto(const_cast<unsigned char**>(chosen), chosen_size,
                                           reinterpret_cast<const unsigned char*>(own.data()),
                                           static_cast<unsigned>(own.size()), offered, offered_size);
  return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_NOACK;
}

/// OpenSSL verifies nothing when it resumes, so a session would outlive its certificate.
bool has_expired_certificate(SSL_SESSION* session) {
  const X509* certificate = SSL_SESSION_get0_peer(session);
  return certificate != nullptr && !validity_problem(*certificate).empty();
}

SSL_TICKET_RETURN check_ticket(SSL*, SSL_SESSION* session, const unsigned char*, size_t,
                               SSL_TICKET_STATUS status, void*) {
  if ((status != SSL_TICKET_SUCCESS && status != SSL_TICKET_SUCCESS_RENEW) ||
      has_expired_certificate(session))
    return SSL_TICKET_RETURN_IGNORE_RENEW;
  return status == SSL_TICKET_SUCCESS ? SSL_TICKET_RETURN_USE : SSL_TICKET_RETURN_USE_RENEW;
}

}  // namespace

Status TlsConfig::initialize() {
  handle_.reset(SSL_CTX_new(role_ == TlsRole::kServer ? TLS_server_method() : TLS_client_method()));
  if (!handle_) return Status::internal("can't set up TLS: " + take_openssl_error());
  SSL_CTX_set_options(handle(),
                      SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA);
  // An idle connection keeps no buffers. Without NO_AUTO_CHAIN, each handshake would verify this side's own
  // certificate and send the CA, which the other side would have to parse.
  SSL_CTX_set_mode(handle(), SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
                                 SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  SSL_CTX_set_read_ahead(handle(), 1);  // One system call reads both the header and the body of a record.
  RALLY_RETURN_IF_ERROR(set_algorithms());
  RALLY_RETURN_IF_ERROR(set_own_certificate());
  set_verification();
  set_protocols();
  set_resumption();
  set_shared_key();
  return Status::ok();
}

Status TlsConfig::set_algorithms() {
  const Result<std::string> ciphers = openssl_cipher_list(settings_.cipher_suites);
  if (!ciphers.is_ok()) return ciphers.status();
  const bool allows_12 = settings_.version_min == TlsVersion::k12 && !ciphers->empty();
  const bool allows_13 = settings_.version_max == TlsVersion::k13;
  if (!allows_12 && !allows_13)
    return Status::invalid_argument("the TLS versions and cipher suites together allow no connection");
  SSL_CTX_set_min_proto_version(handle(), allows_12 ? TLS1_2_VERSION : TLS1_3_VERSION);
  SSL_CTX_set_max_proto_version(handle(), allows_13 ? TLS1_3_VERSION : TLS1_2_VERSION);
  set_security_level(handle());
  SSL_CTX_set_ciphersuites(handle(),
                           "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256");
  // The default list also has finite field groups, with which one handshake can take 100 times as long.
  SSL_CTX_set1_groups_list(handle(), "X25519:P-256:P-384:P-521");
  if (allows_12 && SSL_CTX_set_cipher_list(handle(), ciphers->c_str()) != 1)
    return Status::invalid_argument("can't use the cipher suites: " + take_openssl_error());
  return Status::ok();
}

Status TlsConfig::set_own_certificate() {
  const auto& [chain, key] = material_.own;
  if (chain.empty()) return Status::ok();
  bool ok = SSL_CTX_use_certificate(handle(), chain[0].get()) == 1 &&
            SSL_CTX_use_PrivateKey(handle(), key.get()) == 1;
  for (size_t i = 1; ok && i < chain.size(); ++i) ok = SSL_CTX_add1_chain_cert(handle(), chain[i].get()) == 1;
  if (ok) return Status::ok();
  return Status::invalid_argument("can't use the certificate in " + settings_.cert_file + ": " +
                                  take_openssl_error());
}

void TlsConfig::set_verification() {
  // Such a client trusts no CA, so a server cannot get by with a certificate in place of the key.
  if (role_ == TlsRole::kClient && !material_.shared_key.empty())
    return SSL_CTX_set_verify(handle(), SSL_VERIFY_PEER, nullptr);
  if (role_ == TlsRole::kServer ? material_.authorities.empty() : settings_.skip_verification) return;
  if (material_.authorities.empty()) trust_system_authorities(handle());
  for (const auto& authority : material_.authorities)
    X509_STORE_add_cert(SSL_CTX_get_cert_store(handle()), authority.get());
  // As in etcd, an intermediate CA in the file is trusted without its root, and a common name is no host
  // name.
  X509_VERIFY_PARAM* rules = SSL_CTX_get0_param(handle());
  X509_VERIFY_PARAM_set_flags(rules, X509_V_FLAG_PARTIAL_CHAIN);
  X509_VERIFY_PARAM_set_hostflags(rules,
                                  X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
  SSL_CTX_set_verify(handle(), SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
  SSL_CTX_set_cert_verify_callback(handle(), verify_chain, this);
}

void TlsConfig::set_protocols() {
  for (const std::string& protocol : settings_.protocols)
    protocols_ += static_cast<char>(protocol.size()) + protocol;
  if (protocols_.empty()) return;
  if (role_ == TlsRole::kServer) return SSL_CTX_set_alpn_select_cb(handle(), select_protocol, &protocols_);
  SSL_CTX_set_alpn_protos(handle(), reinterpret_cast<const unsigned char*>(protocols_.data()),
                          static_cast<unsigned>(protocols_.size()));
}

void TlsConfig::set_resumption() {
  SSL_CTX_set_session_cache_mode(handle(), SSL_SESS_CACHE_OFF);
  SSL_CTX_set_timeout(handle(), kSessionSeconds);
  // For each ticket OpenSSL parses the client's certificate again, and its default is two.
  SSL_CTX_set_num_tickets(handle(), settings_.resume_sessions ? 1 : 0);
  if (!settings_.resume_sessions) {
    SSL_CTX_set_options(handle(), SSL_OP_NO_TICKET);
  } else if (role_ == TlsRole::kServer) {
    const unsigned char name[] = "rallypoint";  // Sessions with a client certificate need some name.
    SSL_CTX_set_session_id_context(handle(), name, sizeof name);
    SSL_CTX_set_session_ticket_cb(handle(), nullptr, check_ticket, nullptr);
  } else {
    SSL_CTX_set_session_cache_mode(handle(), SSL_SESS_CACHE_CLIENT | SSL_SESS_CACHE_NO_INTERNAL);
    SSL_CTX_sess_set_new_cb(handle(), keep_session);
  }
}

void TlsConfig::set_shared_key() {
  if (material_.shared_key.empty()) return;
  SSL_CTX_set_min_proto_version(handle(), TLS1_3_VERSION);
  SSL_CTX_set_ciphersuites(handle(), "TLS_AES_128_GCM_SHA256");
  SSL_CTX_set_psk_find_session_callback(handle(), find_shared_key);
  SSL_CTX_set_psk_use_session_callback(handle(), offer_shared_key);
}

SSL_SESSION* TlsConfig::new_shared_key_session(SSL* connection) const {
  constexpr unsigned char kAes128GcmSha256[] = {0x13, 0x01};
  const std::string& key = material_.shared_key;
  OpenSslPtr<SSL_SESSION> session(SSL_SESSION_new());
  if (!session || SSL_SESSION_set1_master_key(
                      session.get(), reinterpret_cast<const unsigned char*>(key.data()), key.size()) != 1)
    return nullptr;
  SSL_SESSION_set_cipher(session.get(), SSL_CIPHER_find(connection, kAes128GcmSha256));
  SSL_SESSION_set_protocol_version(session.get(), TLS1_3_VERSION);
  return session.release();
}

int TlsConfig::find_shared_key(SSL* connection, const unsigned char* identity, size_t size,
                               SSL_SESSION** found) {
  const TlsConfig& self = *static_cast<TlsStream*>(SSL_get_app_data(connection))->config_;
  *found = nullptr;
  if (std::string(identity, identity + size) != self.settings_.psk_identity) return 1;
  *found = self.new_shared_key_session(connection);
  return *found != nullptr ? 1 : 0;
}

int TlsConfig::offer_shared_key(SSL* connection, const EVP_MD*, const unsigned char** identity, size_t* size,
                                SSL_SESSION** offered) {
  const TlsConfig& self = *static_cast<TlsStream*>(SSL_get_app_data(connection))->config_;
  *identity = reinterpret_cast<const unsigned char*>(self.settings_.psk_identity.data());
  *size = self.settings_.psk_identity.size();
  *offered = self.new_shared_key_session(connection);
  return *offered != nullptr ? 1 : 0;
}

bool TlsConfig::revokes_any(std::string_view ids) const {
  const auto* next = reinterpret_cast<const unsigned char*>(ids.data());
  for (const auto* end = next + ids.size(); next < end && !material_.revoked.empty();) {
    const std::shared_ptr<X509_NAME> issuer(d2i_X509_NAME(nullptr, &next, end - next), X509_NAME_free);
    const std::shared_ptr<ASN1_INTEGER> serial(d2i_ASN1_INTEGER(nullptr, &next, end - next),
                                               ASN1_INTEGER_free);
    if (!issuer || !serial) return true;
    // As in etcd, the file is trusted as it is: a list that is out of date must not lock everybody out.
    for (const auto& list : material_.revoked)
      if (X509_NAME_cmp(issuer.get(), X509_CRL_get_issuer(list.get())) == 0 &&
          X509_CRL_get0_by_serial(list.get(), nullptr, serial.get()) == 1)
        return true;
  }
  return false;
}

void TlsConfig::apply_policy(ChainVerdict& verdict) const {
  for (const auto& link : verdict.chain)
    if (!material_.revoked.empty() && revokes_any(chain_ids({link}))) {
      verdict.error = X509_V_ERR_CERT_REVOKED;
      verdict.culprit = link.get();
      return;
    }
  X509& certificate = *verdict.chain.at(0);
  const auto& names = settings_.allowed_common_names;
  const auto& hosts = settings_.allowed_hosts;
  const auto matches = [&](const std::string& host) {  // Release 0.1.0 also takes a partial wildcard here.
    return is_valid_for(certificate, host) ||
           X509_check_host(&certificate, host.data(), host.size(), X509_CHECK_FLAG_NEVER_CHECK_SUBJECT,
                           nullptr) == 1;
  };
  if ((!names.empty() && std::ranges::count(names, common_name_of(certificate)) == 0) ||
      (!hosts.empty() && std::ranges::none_of(hosts, matches)))
    verdict.error = X509_V_ERR_CERT_REJECTED;
  verdict.culprit = &certificate;
}

int TlsConfig::verify_chain(X509_STORE_CTX* store, void* self) {
  const auto& config = *static_cast<const TlsConfig*>(self);
  const auto* connection =
      static_cast<SSL*>(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx()));
  auto& stream = *static_cast<TlsStream*>(SSL_get_app_data(connection));
  ChainVerdict verdict = find_trusted_chain(*store, stream.host_);
  if (verdict.error == X509_V_OK) config.apply_policy(verdict);
  if (verdict.error == X509_V_OK && !config.settings_.crl_file.empty()) {
    const std::string ids = chain_ids(verdict.chain);
    if (SSL_SESSION_set1_ticket_appdata(SSL_get_session(connection), ids.data(), ids.size()) != 1)
      verdict.error = X509_V_ERR_OUT_OF_MEM;
  }
  X509_STORE_CTX_set_error(store, verdict.error);
  if (verdict.error == X509_V_OK) return 1;
  const bool is_authority = verdict.culprit != verdict.chain[0].get();
  stream.failure_ = stream.other_side() + (is_authority ? "'s CA certificate \"" : "'s certificate \"") +
                    common_name_of(*verdict.culprit).substr(0, kQuotedNameBytesMax) + "\" " +
                    describe_rejection(verdict.error, *verdict.culprit, stream.server_);
  stream.failure_reason_ = reason_of_rejection(verdict.error, is_authority);
  return 0;
}

// Sessions are copied in both directions, because OpenSSL invalidates that of a connection which breaks.
int TlsConfig::keep_session(SSL* connection, SSL_SESSION* session) {
  const auto& stream = *static_cast<TlsStream*>(SSL_get_app_data(connection));
  TlsConfig& self = *stream.config_;
  OpenSslPtr<SSL_SESSION> copy(SSL_SESSION_dup(session));
  const std::lock_guard lock(self.sessions_mutex_);
  if (self.sessions_.size() == kClientSessionsMax) self.sessions_.erase(self.sessions_.begin());
  if (copy) self.sessions_[stream.server_] = std::move(copy);
  return 0;
}

void TlsConfig::offer_session(SSL& connection, const std::string& server) {
  const std::lock_guard lock(sessions_mutex_);
  const auto found = sessions_.find(server);
  if (found == sessions_.end() || has_expired_certificate(found->second.get())) return;
  const OpenSslPtr<SSL_SESSION> copy(SSL_SESSION_dup(found->second.get()));
  SSL_set_session(&connection, copy.get());
}

}  // namespace rallypoint::net
