// Verifies a chain of certificates by the rules of Go's crypto/x509, which etcd uses. TlsConfig asks it when
// OpenSSL has refused a chain. Only source files of this folder include this header.
//
// OpenSSL picks one issuer by its name and key id, and never tries another. Go tries each certificate of that
// name whose key made the signature. Go also ignores the key usage of the first certificate, and Netscape's
// extensions. Weak keys and signatures are refused here, although Go may accept them.
#pragma once

#include <string>
#include <vector>

#include "client/net/tls_files.h"

namespace rallypoint::net {

struct ChainVerdict {
  int error = X509_V_OK;          ///< An X509_V_* code.
  const X509* culprit = nullptr;  ///< The certificate that has the error.
  Certificates chain;             ///< From the other side's certificate to a CA. It keeps `culprit` alive.
};

/// `store` has the certificates that the other side sent, and the trusted CAs. `host` is the name or IP
/// address that a server must be valid for. It is empty if the other side is a client.
ChainVerdict verify_as_go_does(X509_STORE_CTX& store, const std::string& host);

/// True if a subject alternative name matches the name or IP address, by the rules of OpenSSL or of Go.
bool is_valid_for(X509& certificate, const std::string& host);

}  // namespace rallypoint::net
