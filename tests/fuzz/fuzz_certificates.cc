// Any bytes as a file of certificates, keys or revocations, and as the chain that the other side of a TLS
// connection sends.
#include <openssl/err.h>

#include <array>

#include "client/net/tls_chain.h"
#include "client/net/tls_files.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"

namespace rallypoint::fuzz::certificates_target {
namespace {

using namespace net;

void describe(X509& certificate, const std::string& host) {
  (void)common_name_of(certificate);
  (void)hosts_of(certificate);
  (void)validity_problem(certificate);
  (void)is_valid_for(certificate, host);
}

void file(std::string_view content) {
  const std::string path = scratch_file("certificates", content);
  if (const auto certificates = read_certificates(path); certificates.is_ok()) {
    describe(*certificates->at(0), "a.example");
    (void)read_key_pair(path, path);
  } else if (const auto lists = read_revocation_lists(path); lists.is_ok()) {
    RALLY_CHECK(!lists->empty());
  }
  ERR_clear_error();
}

/// Returns null if `der` is no certificate.
OpenSslPtr<X509> decode(std::string_view der) {
  const auto* bytes = reinterpret_cast<const unsigned char*>(der.data());
  return OpenSslPtr<X509>(d2i_X509(nullptr, &bytes, static_cast<long>(der.size())));
}

/// A changed certificate has a wrong signature, which would hide all other rules. So each is signed anew,
/// with the key that the certificates of the corpus have.
OpenSslPtr<X509> signed_anew(std::string_view der) {
  static constexpr std::array<unsigned char, 32> kZeros{};
  static const OpenSslPtr<EVP_PKEY> key(
      EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nullptr, kZeros.data(), kZeros.size()));
  OpenSslPtr<X509> certificate = decode(der);
  return certificate && X509_sign(certificate.get(), key.get(), nullptr) > 0 ? std::move(certificate)
                                                                             : nullptr;
}

/// The parts are the host, the trusted CA, and the certificates that were sent.
void chain(std::string_view input) {
  const auto parts = parts_of(input, 3);
  std::vector<OpenSslPtr<X509>> certificates;
  for (size_t i = 1; i < parts.size(); ++i)
    if (auto certificate = signed_anew(parts[i])) certificates.push_back(std::move(certificate));
  ERR_clear_error();
  if (certificates.size() < 2) return;
  const std::shared_ptr<X509_STORE> trusted(X509_STORE_new(), X509_STORE_free);
  X509_STORE_add_cert(trusted.get(), certificates[0].get());
  const std::shared_ptr<STACK_OF(X509)> sent(sk_X509_new_null(), [](auto* stack) { sk_X509_free(stack); });
  for (size_t i = 1; i < certificates.size(); ++i) sk_X509_push(sent.get(), certificates[i].get());
  const std::shared_ptr<X509_STORE_CTX> store(X509_STORE_CTX_new(), X509_STORE_CTX_free);
  RALLY_CHECK(X509_STORE_CTX_init(store.get(), trusted.get(), certificates[1].get(), sent.get()) == 1);

  const ChainVerdict verdict = verify_as_go_does(*store, parts[0]);
  RALLY_CHECK(verdict.culprit != nullptr && verdict.chain.at(0).get() == certificates[1].get());
  RALLY_CHECK(verdict.error != X509_V_OK || X509_cmp(verdict.chain.back().get(), certificates[0].get()) == 0);
  describe(*certificates[1], parts[0]);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  return run_chosen(data, size, {file, chain});
}

const Target kTarget("certificates", test_input);

}  // namespace rallypoint::fuzz::certificates_target
