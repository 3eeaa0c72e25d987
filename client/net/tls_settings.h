// TlsSettings describes one side of TLS connections with plain values. The fields have the meaning of etcd's
// options. TlsContext (client/net/tls_context.h) loads the files.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace rallypoint::net {

enum class TlsVersion : uint8_t { k12, k13 };

struct TlsSettings {
  /// This side's certificate, followed by its intermediate CAs. A client may have none.
  std::string cert_file;
  /// The certificate's key. If this is empty, cert_file must contain the key.
  std::string key_file;
  /// The CAs that may sign the other side's certificate. With them, a server requires a certificate from
  /// each client. Without them, a client trusts the CAs of the system.
  std::string ca_file;
  /// Lists of revoked certificates.
  std::string crl_file;
  /// If this is not empty, the other side's common name must be in it.
  std::vector<std::string> allowed_common_names;
  /// If this is not empty, the other side's certificate must be valid for one of these hosts.
  std::vector<std::string> allowed_hosts;
  TlsVersion version_min = TlsVersion::k12;
  TlsVersion version_max = TlsVersion::k13;
  /// The IANA names of the cipher suites for TLS 1.2. By default, all with ECDHE and AEAD are allowed.
  std::vector<std::string> cipher_suites;
  /// The protocols for ALPN, the preferred one first, for example "h2".
  std::vector<std::string> protocols;
  /// A client accepts any certificate. Traffic is encrypted, but the server could be anybody.
  bool skip_verification = false;
  /// If this is false, every handshake is a full one, and a server sends no tickets.
  bool resume_sessions = true;
  /// Both sides may have a pre-shared key in place of certificates, as PyTorch's TCPStore does. The file
  /// holds the raw key. They use TLS 1.3, and the client sends this identity.
  std::string psk_file;
  std::string psk_identity;
  /// The pre-shared key itself, in place of psk_file.
  std::string psk;

  friend bool operator==(const TlsSettings&, const TlsSettings&) = default;
};

}  // namespace rallypoint::net
