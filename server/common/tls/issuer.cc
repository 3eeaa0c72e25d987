#include "server/common/tls/issuer.h"

#include <arpa/inet.h>
#include <openssl/pem.h>
#include <openssl/rand.h>

#include <algorithm>
#include <cctype>
#include <set>

#include "storage/fs/replaced_file.h"

namespace rallypoint::server {
namespace {

/// Certificates are valid from a day ago, so that machines whose clock is behind accept them.
constexpr long kBackdateSeconds = 24L * 3600;

bool is_ip_address(const std::string& host) {
  in6_addr address;
  return ::inet_pton(AF_INET, host.c_str(), &address) == 1 ||
         ::inet_pton(AF_INET6, host.c_str(), &address) == 1;
}

std::string alternative_names(std::vector<std::string> hosts) {
  hosts.insert(hosts.end(), {"localhost", "127.0.0.1", "::1"});
  std::set<std::string> seen;
  std::string names;
  for (const std::string& host : hosts)
    if (seen.insert(host).second) names += (is_ip_address(host) ? ",IP:" : ",DNS:") + host;
  return names.substr(1);
}

bool add_extensions(X509* certificate, X509* issuer, const CertificateRequest& request) {
  X509V3_CTX context{};
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  const auto add = [&](int type, const std::string& value) {
    const net::OpenSslPtr<X509_EXTENSION> extension(
        X509V3_EXT_nconf_nid(nullptr, &context, type, value.c_str()));
    return extension && X509_add_ext(certificate, extension.get(), -1) == 1;
  };
  // Python 3.13 refuses certificates without the key identifiers.
  if (!add(NID_subject_key_identifier, "hash") || !add(NID_authority_key_identifier, "keyid:always"))
    return false;
  if (request.kind == CertificateKind::kAuthority)
    return add(NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
           add(NID_key_usage, "critical,keyCertSign,cRLSign");
  if (!add(NID_basic_constraints, "critical,CA:FALSE") || !add(NID_key_usage, "critical,digitalSignature"))
    return false;
  if (request.kind == CertificateKind::kClient) return add(NID_ext_key_usage, "clientAuth");
  return add(NID_ext_key_usage, "serverAuth,clientAuth") &&
         add(NID_subject_alt_name, alternative_names(request.hosts));
}

template <class WritePem>
Status replace_pem_file(const std::string& path, mode_t mode, WritePem write_pem) {
  const net::OpenSslPtr<BIO> text(BIO_new(BIO_s_secmem()));
  if (!text || !write_pem(text.get()))
    return Status::internal("can't write " + path + ": " + net::take_openssl_error());
  char* bytes = nullptr;
  const auto size = static_cast<size_t>(BIO_get_mem_data(text.get(), &bytes));
  storage::ReplacedFile file(path, mode);
  file.write({bytes, size});
  return file.finish();
}

}  // namespace

bool is_certificate_host(const std::string& host) {
  if (is_ip_address(host)) return host != "0.0.0.0" && host != "::";
  const std::string name = host.substr(host.starts_with("*.") ? 2 : 0);
  const auto is_allowed = [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '-' || c == '_' || c == '.';
  };
  return name.size() <= 253 && name.find_first_not_of("0123456789.") != std::string::npos &&
         ("." + name + ".").find("..") == std::string::npos &&
         std::all_of(name.begin(), name.end(), is_allowed);
}

Result<net::KeyPair> issue_certificate(const CertificateRequest& request, const net::KeyPair* authority) {
  net::KeyPair pair{{std::shared_ptr<X509>(X509_new(), net::OpenSslFree())}, request.key};
  if (!pair.key) pair.key.reset(EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"), net::OpenSslFree());
  const net::KeyPair& signer = authority != nullptr ? *authority : pair;
  X509* certificate = pair.chain[0].get();
  const auto* name = reinterpret_cast<const unsigned char*>(request.common_name.c_str());
  uint64_t serial = 0;
  const bool ok = certificate != nullptr && pair.key &&
                  RAND_bytes(reinterpret_cast<unsigned char*>(&serial), sizeof serial) == 1 &&
                  X509_set_version(certificate, X509_VERSION_3) == 1 &&
                  ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), serial) == 1 &&
                  X509_gmtime_adj(X509_getm_notBefore(certificate), -kBackdateSeconds) != nullptr &&
                  X509_time_adj_ex(X509_getm_notAfter(certificate), request.days, 0, nullptr) != nullptr &&
                  X509_NAME_add_entry_by_NID(X509_get_subject_name(certificate), NID_commonName,
                                             MBSTRING_UTF8, name, -1, -1, 0) == 1 &&
                  X509_set_issuer_name(certificate, X509_get_subject_name(signer.chain[0].get())) == 1 &&
                  X509_set_pubkey(certificate, pair.key.get()) == 1 &&
                  add_extensions(certificate, signer.chain[0].get(), request) &&
                  X509_sign(certificate, signer.key.get(), EVP_sha256()) > 0;
  if (ok) return pair;
  return Status::invalid_argument("can't make a certificate for \"" + request.common_name +
                                  "\": " + net::take_openssl_error());
}

Status write_key(const std::string& path, const EVP_PKEY& key) {
  return replace_pem_file(path, 0600, [&](BIO* file) {
    return PEM_write_bio_PrivateKey(file, &key, nullptr, nullptr, 0, nullptr, nullptr) == 1;
  });
}

Status write_certificates(const std::string& path, const net::Certificates& certificates) {
  return replace_pem_file(path, 0644, [&](BIO* file) {
    return std::all_of(certificates.begin(), certificates.end(),
                       [&](const auto& one) { return PEM_write_bio_X509(file, one.get()) == 1; });
  });
}

Status write_revocation_list(const std::string& path, const net::KeyPair& authority,
                             const net::Certificates& revoked, const net::RevocationLists& earlier) {
  const net::OpenSslPtr<X509_CRL> list(X509_CRL_new());
  const std::shared_ptr<ASN1_TIME> now(X509_gmtime_adj(nullptr, 0), ASN1_TIME_free);
  bool ok = list && now && X509_CRL_set_version(list.get(), X509_CRL_VERSION_2) == 1 &&
            X509_CRL_set_issuer_name(list.get(), X509_get_subject_name(authority.chain[0].get())) == 1 &&
            X509_CRL_set1_lastUpdate(list.get(), now.get()) == 1 &&
            X509_CRL_set1_nextUpdate(list.get(), X509_get0_notAfter(authority.chain[0].get())) == 1;
  const auto add = [&](const ASN1_INTEGER* serial, const ASN1_TIME* date) {
    if (!ok || X509_CRL_get0_by_serial(list.get(), nullptr, serial) == 1) return;
    X509_REVOKED* entry = X509_REVOKED_new();
    ok = entry != nullptr && X509_REVOKED_set_serialNumber(entry, const_cast<ASN1_INTEGER*>(serial)) == 1 &&
         X509_REVOKED_set_revocationDate(entry, const_cast<ASN1_TIME*>(date)) == 1 &&
         X509_CRL_add0_revoked(list.get(), entry) == 1;
  };
  net::RevocationLists foreign;
  for (const auto& old : earlier) {
    if (X509_NAME_cmp(X509_CRL_get_issuer(old.get()), X509_get_subject_name(authority.chain[0].get())) != 0) {
      foreign.push_back(old);
      continue;
    }
    const STACK_OF(X509_REVOKED)* entries = X509_CRL_get_REVOKED(old.get());
    for (int i = 0; i < sk_X509_REVOKED_num(entries); ++i)
      add(X509_REVOKED_get0_serialNumber(sk_X509_REVOKED_value(entries, i)),
          X509_REVOKED_get0_revocationDate(sk_X509_REVOKED_value(entries, i)));
  }
  for (const auto& certificate : revoked) add(X509_get0_serialNumber(certificate.get()), now.get());
  if (!ok || X509_CRL_sign(list.get(), authority.key.get(), EVP_sha256()) <= 0)
    return Status::internal("can't make a revocation list: " + net::take_openssl_error());
  return replace_pem_file(path, 0644, [&](BIO* file) {
    const auto write = [&](const auto& one) { return PEM_write_bio_X509_CRL(file, one.get()) == 1; };
    return write(list) && std::ranges::all_of(foreign, write);
  });
}

}  // namespace rallypoint::server
