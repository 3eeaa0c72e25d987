// Looks at the certificates that a member has loaded, for the doctor, the metrics and --check-config.
//
// Any thread may call these functions, but they reload files that have changed, so no event loop should.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "server/common/tls/member_tls.h"

namespace rallypoint::server {

/// The relative times are negative if they are in the past.
struct CertificateValidity {
  std::string use;  ///< "client port", "peer CA"
  int64_t starts_in_seconds = 0;
  int64_t expires_in_seconds = 0;
  int64_t expires_unix_seconds = 0;
};

/// Returns the validity of each own chain, and of the CA that each port depends on.
std::vector<CertificateValidity> certificates_in_use(const MemberTls& tls);

/// Returns a warning if the certificate is still valid, but for at most 30 days. The doctor warns as early.
std::optional<std::string> renewal_warning(const CertificateValidity& certificate);

/// Returns why clients or peers may refuse this member although its certificates are valid.
std::vector<std::string> certificate_mismatches(const Options& options, const MemberTls& tls);

/// Returns a warning if a client can enter the peer port, although the client port asks for a certificate.
std::optional<std::string> open_peer_port_warning(const MemberTls& tls);

}  // namespace rallypoint::server
