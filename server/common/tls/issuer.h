// Makes certificates and revocation lists, for `rallypoint certs` and --auto-tls. New keys are ECDSA P-256.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "client/net/tls_files.h"

namespace rallypoint::server {

/// All members have this name, so that --peer-cert-allowed-cn keeps clients of the same CA off the peer port
/// and needs no change when a member is added.
inline constexpr const char* kMemberCommonName = "rallypoint-member";

enum class CertificateKind : uint8_t { kAuthority, kMember, kClient };

struct CertificateRequest {
  CertificateKind kind = CertificateKind::kClient;
  std::string common_name;
  /// A member's DNS names and IP addresses. The loopback hosts are added.
  std::vector<std::string> hosts;
  int days = 0;
  /// If it is null, a new key is made.
  std::shared_ptr<EVP_PKEY> key;
};

/// True for a DNS name, which may begin with "*.", and for an IP address that one can connect to.
bool is_certificate_host(const std::string& host);

/// Without an authority, the certificate is self-signed.
Result<net::KeyPair> issue_certificate(const CertificateRequest& request, const net::KeyPair* authority);

/// These replace the file by the rules of storage/fs/replaced_file.h. Only its owner can read a new key file.
Status write_key(const std::string& path, const EVP_PKEY& key);
Status write_certificates(const std::string& path, const net::Certificates& certificates);
/// The new list has the entries of the authority's `earlier` lists too. Lists of other CAs stay in the file.
Status write_revocation_list(const std::string& path, const net::KeyPair& authority,
                             const net::Certificates& revoked, const net::RevocationLists& earlier);

}  // namespace rallypoint::server
