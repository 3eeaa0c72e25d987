// Reads certificates, keys and revocation lists into OpenSSL's objects. Only source files include this
// header.
//
// A file may be PEM or DER. PEM may have a byte order mark, UTF-16, CRLF, indentation, and other text
// between its blocks. An error names the file and the cause.
#pragma once

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <memory>
#include <string>
#include <vector>

#include "raft/base/status.h"

namespace rallypoint::net {

struct OpenSslFree {
  void operator()(BIO* bio) const { BIO_free(bio); }
  void operator()(EVP_PKEY* key) const { EVP_PKEY_free(key); }
  void operator()(GENERAL_NAMES* names) const { GENERAL_NAMES_free(names); }
  void operator()(SSL_CTX* context) const { SSL_CTX_free(context); }
  void operator()(SSL_SESSION* session) const { SSL_SESSION_free(session); }
  void operator()(X509* certificate) const { X509_free(certificate); }
  void operator()(X509_CRL* list) const { X509_CRL_free(list); }
  void operator()(X509_EXTENSION* extension) const { X509_EXTENSION_free(extension); }
};
template <class T>
using OpenSslPtr = std::unique_ptr<T, OpenSslFree>;

using Certificates = std::vector<std::shared_ptr<X509>>;
using RevocationLists = std::vector<std::shared_ptr<X509_CRL>>;

struct KeyPair {
  Certificates chain;  ///< The first certificate belongs to the key.
  std::shared_ptr<EVP_PKEY> key;
};

/// These return at least one item.
Result<Certificates> read_certificates(const std::string& path);
Result<RevocationLists> read_revocation_lists(const std::string& path);
/// Fails if the key does not belong to a certificate of the file. It never asks for a passphrase.
Result<KeyPair> read_key_pair(const std::string& cert_path, const std::string& key_path);
/// Returns the bytes of the file, of which there must be 32 to 256.
Result<std::string> read_shared_key(const std::string& path);

/// Returns the subject's last common name, as etcd does, or an empty string.
std::string common_name_of(const X509& certificate);
/// Returns the DNS names and IP addresses for which the certificate is valid.
std::vector<std::string> hosts_of(const X509& certificate);
/// Returns "expired on DATE" or "is not valid before DATE", or an empty string if it is valid now.
std::string validity_problem(const X509& certificate);
/// Returns the reason of this thread's first OpenSSL error, and clears the errors.
std::string take_openssl_error();

}  // namespace rallypoint::net
