#include "server/common/config/security_options.h"

#include <algorithm>
#include <format>

#include "raft/base/option_text.h"
#include "raft/base/url_text.h"

namespace rallypoint::server {
namespace {

/// etcd has two sets of TLS options, and names them in two ways.
struct TlsOptionNames {
  std::string
      prefix;  ///< It stands before cert-file, key-file, trusted-ca-file, client-cert-auth and auto-tls.
  std::string side;  ///< It stands before crl-file and cert-allowed-*.
};

void require_tls_option(const OptionReading& reading, const std::string& given, const std::string& needed) {
  if (reading.is_set(given) && !reading.is_set(needed))
    reading.mistake.set("--" + given + ": TLS also needs --" + needed);
}

void require_key_pair(const OptionReading& reading, const std::string& prefix) {
  require_tls_option(reading, prefix + "cert-file", prefix + "key-file");
  require_tls_option(reading, prefix + "key-file", prefix + "cert-file");
}

/// `shared` has the settings that apply to all ports.
void complete_port_tls(const OptionReading& reading, const TlsOptionNames& names,
                       const net::TlsSettings& shared, PortTls& tls) {
  const auto& [prefix, side] = names;
  const std::string ca_option = prefix + "trusted-ca-file";
  net::TlsSettings& settings = tls.settings;
  if (!settings.cert_file.empty() && std::exchange(tls.is_automatic, false))
    reading.warnings.push_back("--" + prefix + "auto-tls is ignored, because --" + prefix +
                               "cert-file is set");

  // Without a CA no certificate is asked for, so these options would protect nothing.
  require_key_pair(reading, prefix);
  if (tls.client_cert_auth) require_tls_option(reading, prefix + "client-cert-auth", ca_option);
  require_tls_option(reading, side + "crl-file", ca_option);
  if (!settings.allowed_hosts.empty()) require_tls_option(reading, side + "cert-allowed-hostname", ca_option);
  if (!settings.allowed_common_names.empty())
    require_tls_option(reading, side + "cert-allowed-cn", ca_option);

  const net::TlsSettings versions = tls.is_configured() ? shared : net::TlsSettings();
  settings.version_min = versions.version_min;
  settings.version_max = versions.version_max;
  settings.cipher_suites = shared.cipher_suites;
  if (settings.version_min > settings.version_max)
    reading.mistake.set("--tls-min-version: it is higher than --tls-max-version");
}

void check_url_schemes(const OptionReading& reading, const std::string& option, const std::vector<Url>& urls,
                       const PortTls& tls, const TlsOptionNames& names) {
  const std::string dashes = "--" + names.prefix;
  for (const Url& url : urls) {
    const std::string subject = "--" + option + ": " + url.to_string();
    if (url.is_tls() && !tls.has_certificate())
      reading.mistake.set(
          std::format("{0} needs a TLS certificate; set {1}cert-file and {1}key-file ('rallypoint certs "
                      "create' makes them), or {1}auto-tls",
                      subject, dashes));
    if (!url.is_tls() && tls.is_configured())
      reading.warnings.push_back(subject + " accepts connections without TLS and without a certificate");
  }
}

bool is_only_local(const Url& url) {
  return url.is_unix() || url_text::is_loopback_host(url.host);
}

/// A certificate without a listener loses nothing while no traffic leaves the machine. A CA always does.
void check_tls_is_served(const PortTls& tls, const std::vector<Url>& urls, const TlsOptionNames& names,
                         OptionError& dropped) {
  if (std::ranges::any_of(urls, &Url::is_tls)) return;
  // A member without a certificate can still verify the peers that it calls.
  const bool verifies = !tls.settings.ca_file.empty() && (names.prefix.empty() || tls.has_certificate());
  const bool encrypts = tls.has_certificate() && !std::ranges::all_of(urls, is_only_local);
  if (!tls.client_cert_auth && !verifies && !encrypts) return;
  const char* option = tls.client_cert_auth ? "client-cert-auth"
                       : verifies           ? "trusted-ca-file"
                       : tls.is_automatic   ? "auto-tls"
                                            : "cert-file";
  dropped.set("--" + names.prefix + option + ": it protects nothing, because --listen-" + names.side +
              "urls has no TLS; write https:// there, or remove the TLS options");
}

}  // namespace

void check_security_has_effect(const OptionValues& values, const Options& options, OptionError& dropped) {
  if (values.contains("root-password-file") && !options.requires_authentication())
    dropped.set("--root-password-file: it is empty, so everybody would be served; give a path, or remove it");
  for (const auto& [side, tls] :
       {std::pair{"client", &options.client_tls}, std::pair{"peer", &options.peer_tls}})
    for (const std::string& name :
         {side + std::string("-cert-allowed-cn"), side + std::string("-cert-allowed-hostname")})
      if (const std::string list = text_value(values, name);
          !tls->settings.ca_file.empty() && !list.empty() && option_text::split_list(list).empty())
        dropped.set("--" + name +
                    ": the list is empty; name the allowed certificates, or remove it to accept all");

  std::vector<Url> urls = options.listen_client_urls;
  urls.insert(urls.end(), options.listen_client_http_urls.begin(), options.listen_client_http_urls.end());
  for (const Url& url : options.listen_metrics_urls)
    if (url.is_tls()) urls.push_back(url);
  for (const TcpStoreUrl& entry : options.listen_tcpstore_urls)
    if (entry.url.is_tls() && options.tcpstore_psk_file.empty()) urls.push_back(entry.url);
  check_tls_is_served(options.client_tls, urls, {"", "client-"}, dropped);
  check_tls_is_served(options.peer_tls, options.listen_peer_urls, {"peer-", "peer-"}, dropped);
  if (!options.tcpstore_psk_file.empty() && !options.listen_tcpstore_urls.empty() &&
      std::ranges::none_of(options.listen_tcpstore_urls, &Url::is_tls, &TcpStoreUrl::url))
    dropped.set(
        "--tcpstore-psk-file: it protects nothing, because --listen-tcpstore-urls has no TLS; write tls:// "
        "there");
}

void apply_tls_rules(const OptionReading& reading) {
  Options& options = reading.options;
  const TlsOptionNames client{"", "client-"}, peer{"peer-", "peer-"};
  const net::TlsSettings shared = options.client_tls.settings;
  complete_port_tls(reading, client, shared, options.client_tls);
  complete_port_tls(reading, peer, shared, options.peer_tls);
  require_key_pair(reading, "peer-client-");
  if (!options.peer_tls.is_configured())
    require_tls_option(reading, "peer-client-cert-file", "peer-cert-file");

  check_url_schemes(reading, "listen-client-urls", options.listen_client_urls, options.client_tls, client);
  if (options.job_key.empty())
    check_url_schemes(reading, "listen-peer-urls", options.listen_peer_urls, options.peer_tls, peer);
  check_url_schemes(reading, "listen-client-http-urls", options.listen_client_http_urls, options.client_tls,
                    client);
  for (const Url& url : options.listen_metrics_urls)
    if (url.is_tls()) check_url_schemes(reading, "listen-metrics-urls", {url}, options.client_tls, client);
  for (const TcpStoreUrl& entry : options.listen_tcpstore_urls)
    if (!entry.url.is_tls() || options.tcpstore_psk_file.empty())
      check_url_schemes(reading, "listen-tcpstore-urls", {entry.url}, options.client_tls, client);
}

}  // namespace rallypoint::server
