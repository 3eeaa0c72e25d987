#include "server/common/tls/certificate_checks.h"

#include <algorithm>
#include <ctime>
#include <optional>

#include "client/net/tls_chain.h"
#include "client/net/tls_config.h"
#include "server/common/config/options.h"

namespace rallypoint::server {
namespace {

net::TlsMaterial material_of(const std::shared_ptr<net::TlsContext>& context) {
  return context != nullptr ? context->refresh()->material() : net::TlsMaterial();
}

int64_t seconds_until(const ASN1_TIME* time) {
  int days = 0, seconds = 0;
  ASN1_TIME_diff(&days, &seconds, nullptr, time);
  return int64_t{days} * 24 * 3600 + seconds;
}

CertificateValidity validity_of(const X509& certificate, const std::string& use) {
  std::tm end{};
  ASN1_TIME_to_tm(X509_get0_notAfter(&certificate), &end);
  return {use, seconds_until(X509_get0_notBefore(&certificate)),
          seconds_until(X509_get0_notAfter(&certificate)), ::timegm(&end)};
}

/// Returns the CAs of the file that have signed a certificate of the own chain.
net::Certificates issuers_in(const net::TlsMaterial& material) {
  net::Certificates issuers;
  for (const auto& authority : material.authorities)
    if (std::ranges::any_of(material.own.chain, [&](const auto& own) {
          return X509_cmp(authority.get(), own.get()) == 0 ||
                 X509_verify(own.get(), X509_get0_pubkey(authority.get())) == 1;
        }))
      issuers.push_back(authority);
  net::take_openssl_error();
  return issuers;
}

void add_chain(const net::Certificates& chain, const std::string& use,
               std::vector<CertificateValidity>& out) {
  for (size_t i = 0; i < chain.size(); ++i)
    out.push_back(validity_of(*chain[i], i == 0 ? use : use + "'s intermediate CA"));
}

/// A file may have CAs that are no longer used. So it counts the issuer of the own certificate if the file
/// has one, and of several candidates the one that lasts longest.
void add_authority(const net::TlsMaterial& material, const std::string& use,
                   std::vector<CertificateValidity>& out) {
  const net::Certificates issuers = issuers_in(material);
  std::optional<CertificateValidity> longest;
  for (const auto& authority : issuers.empty() ? material.authorities : issuers)
    if (auto validity = validity_of(*authority, use);
        !longest || validity.expires_in_seconds > longest->expires_in_seconds)
      longest = std::move(validity);
  if (longest) out.push_back(*longest);
}

void check_hosts(const net::Certificates& chain, const std::vector<Url>& urls, const std::string& option,
                 std::vector<std::string>& out) {
  for (const Url& url : urls) {
    if (chain.empty() || url.scheme != "https" || url.host == "0.0.0.0" || url.host == "::") continue;
    if (!net::is_valid_for(*chain[0], url.host))
      out.push_back("--" + option + " is not valid for " + url.host +
                    ", which this member advertises; add that host to the certificate");
  }
}

}  // namespace

std::vector<CertificateValidity> certificates_in_use(const MemberTls& tls) {
  const net::TlsMaterial clients = material_of(tls.clients), from_peers = material_of(tls.from_peers),
                         to_peers = material_of(tls.to_peers);
  std::vector<CertificateValidity> all;
  add_chain(clients.own.chain, "client port", all);
  add_authority(clients, "client CA", all);
  add_chain(from_peers.own.chain, "peer port", all);
  const bool is_same_pair = !from_peers.own.chain.empty() && !to_peers.own.chain.empty() &&
                            X509_cmp(from_peers.own.chain[0].get(), to_peers.own.chain[0].get()) == 0;
  if (!is_same_pair) add_chain(to_peers.own.chain, "peer client", all);
  add_authority(to_peers, "peer CA", all);
  return all;
}

std::optional<std::string> renewal_warning(const CertificateValidity& certificate) {
  constexpr int64_t kDaySeconds = int64_t{24} * 3600, kWarningDays = 30;
  const int64_t days = (certificate.expires_in_seconds + kDaySeconds - 1) / kDaySeconds;
  if (certificate.expires_in_seconds <= 0 || days > kWarningDays) return std::nullopt;
  return "the certificate of the " + certificate.use + " expires within " + std::to_string(days) +
         (days == 1 ? " day" : " days") + "; renew it";
}

std::vector<std::string> certificate_mismatches(const Options& options, const MemberTls& tls) {
  std::vector<std::string> all;
  check_hosts(material_of(tls.clients).own.chain, options.advertise_client_urls, "cert-file", all);
  const net::TlsMaterial peer = material_of(tls.from_peers);
  check_hosts(peer.own.chain, options.initial_advertise_peer_urls, "peer-cert-file", all);
  if (!peer.own.chain.empty() && !peer.authorities.empty() && issuers_in(peer).empty())
    all.emplace_back(
        "no CA of --peer-trusted-ca-file has signed --peer-cert-file, so members with the same CA file "
        "refuse "
        "this one; add its CA or its intermediate CAs");
  return all;
}

std::optional<std::string> open_peer_port_warning(const MemberTls& tls) {
  const net::Certificates of_clients = material_of(tls.clients).authorities;
  if (!tls.from_peers || of_clients.empty()) return std::nullopt;
  const std::string danger = ", which gives access to all data whatever the roles say; ";
  const net::Certificates of_peers = material_of(tls.from_peers).authorities;
  if (of_peers.empty())
    return "anybody can connect to the peer port" + danger +
           "set --peer-trusted-ca-file and --peer-cert-allowed-cn";
  const net::TlsSettings& rules = tls.from_peers->settings();
  if (!rules.allowed_common_names.empty() || !rules.allowed_hosts.empty()) return std::nullopt;
  bool admits_clients = false;
  for (const auto& client_ca : of_clients)
    for (const auto& peer_ca : of_peers) {
      EVP_PKEY* key = X509_get0_pubkey(peer_ca.get());
      admits_clients |=
          EVP_PKEY_eq(X509_get0_pubkey(client_ca.get()), key) == 1 || X509_verify(client_ca.get(), key) == 1;
    }
  net::take_openssl_error();
  if (!admits_clients) return std::nullopt;
  return "the certificates of clients also open the peer port" + danger +
         "set --peer-cert-allowed-cn, or give members a CA of their own";
}

}  // namespace rallypoint::server
