#include "server/config/security_options.h"

#include <algorithm>

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"
#include "server/config/quantity_options.h"

namespace rallypoint::server {
namespace {

constexpr Duration kCertificateYear{365 * quantity::kDay.us};
constexpr int64_t kCertificateYearsMax = 1000;
/// A larger number was probably meant as days.
constexpr int64_t kPlausibleCertificateYearsMax = 100;
/// From here on, a number of seconds that is whole minutes in milliseconds was probably meant that way.
constexpr uint64_t kDoubtfulTokenSeconds = 120'000;

/// etcd has two sets of TLS options, and names them in two ways.
struct TlsOptionNames {
  std::string
      prefix;  ///< It stands before cert-file, key-file, trusted-ca-file, client-cert-auth and auto-tls.
  std::string side;  ///< It stands before crl-file and cert-allowed-*.
};

class SecurityOptionReader {
 public:
  SecurityOptionReader(const OptionValues& values, OptionError& mistake, std::vector<std::string>& warnings)
      : values_(values), mistake_(mistake), warnings_(warnings), quantities_(values, mistake, warnings) {}

  void take_tls(Options& options) {
    const TlsOptionNames client{"", "client-"}, peer{"peer-", "peer-"};
    options.client_tls = read_port_tls(client);
    options.peer_tls = read_port_tls(peer);
    options.tcpstore_psk_file = text("tcpstore-psk-file");
    take_peer_client_pair(options);
    for (const std::string prefix : {"experimental-", ""})
      take_flag(values_, prefix + "peer-skip-client-san-verification",
                options.peer_skip_client_san_verification, mistake_);
    if (options.client_tls.is_automatic || options.peer_tls.is_automatic)
      take_certificate_years(options.self_signed_cert_years);

    check_urls("listen-client-urls", options.listen_client_urls, options.client_tls, client);
    check_urls("listen-peer-urls", options.listen_peer_urls, options.peer_tls, peer);
    // Earlier releases ignored this option, so a member that they started must still start.
    if (!options.client_tls.has_certificate() &&
        std::erase_if(options.listen_client_http_urls, [](const Url& url) { return url.is_tls(); }) != 0)
      warnings_.emplace_back(
          "an https URL in --listen-client-http-urls has no effect here; it needs --cert-file");
    for (const Url& url : options.listen_client_http_urls)
      check_urls("listen-client-http-urls", {url}, options.client_tls, client);
    for (const Url& url : options.listen_metrics_urls)
      if (url.is_tls()) check_urls("listen-metrics-urls", {url}, options.client_tls, client);
    for (const TcpStoreUrl& entry : options.listen_tcpstore_urls)
      if (!entry.url.is_tls() || options.tcpstore_psk_file.empty())
        check_urls("listen-tcpstore-urls", {entry.url}, options.client_tls, client);
  }

  void take_authentication(Options& options) {
    if (!text("auth-token").empty()) options.auth_token = read_token_type();
    options.root_password_file = text("root-password-file");
    options.metrics_password_file = text("metrics-password-file");
    options.audit_log = text("audit-log");
    take_token_seconds(options.auth_token_ttl);
    OptionError bad_cost;  // etcd also starts with a cost that is out of range.
    take_number(values_, "bcrypt-cost", 4, 31, options.bcrypt_cost, bad_cost);
    if (!bad_cost.text.empty()) warnings_.push_back(bad_cost.text + "; the default is used");
  }

  void take_web_rules(Options& options) {
    options.cors = read_allow_list("cors", "none");
    options.host_whitelist = read_allow_list("host-whitelist", "localhost");
  }

 private:
  void take_certificate_years(uint64_t& out) {
    const std::string name = "self-signed-cert-validity";
    if (!quantities_.has(name)) return;
    const int64_t years = quantity::parse_time_in(text(name), kCertificateYear).value_or(0);
    if (years <= 0)
      return quantities_.refuse(name, "is not a number of years above 0, or a time such as 730d");
    out = static_cast<uint64_t>(std::min(years, kCertificateYearsMax));
    if (years > kPlausibleCertificateYearsMax)
      quantities_.warn(name, "makes certificates for " + std::to_string(out) + " years; for days, add a d");
    else if (quantity::parse_time(text(name), kCertificateYear) != Duration{years * kCertificateYear.us})
      quantities_.warn(name, "is rounded up to whole years, so " + std::to_string(years * 365) + "d is used");
  }

  void take_token_seconds(uint64_t& out) {
    const std::string name = "auth-token-ttl";
    if (text(name).empty()) return;
    const auto time =
        quantities_.read_time(name, {quantity::kSecond, Duration::seconds(UINT32_MAX), quantity::kSecond});
    if (!time) return;
    if (text(name).starts_with('-')) return quantities_.refuse(name, "is negative; write a time such as 5m");
    if (time->us != 0) out = static_cast<uint64_t>(time->us / quantity::kSecond.us);
    if (quantity::parse_count(text(name)) >= kDoubtfulTokenSeconds && out % 60'000 == 0 && out % 86'400 != 0)
      quantities_.warn(name, "counts seconds, so tokens last " + quantity::format_time(*time) +
                                 "; you probably meant " + quantity::format_time({time->us / 1000}));
  }

  /// Leaves out the settings that etcd accepts, but with which no token would work or which it ignores.
  std::string read_token_type() {
    std::vector<std::string> items = option_text::split_list(text("auth-token"));
    if (items.size() > 1 && items[0] == "simple") {
      warnings_.emplace_back("--auth-token: the settings after simple are ignored; see --auth-token-ttl");
      return "simple";
    }
    const auto ends_at_once = [](const std::string& item) {
      const auto time = item.starts_with("ttl=") ? quantity::parse_time(item.substr(4)) : std::nullopt;
      return time && time->us <= 0;
    };
    if (items.size() < 2 || items[0] != "jwt" || std::erase_if(items, ends_at_once) == 0)
      return text("auth-token");
    warnings_.emplace_back(
        "--auth-token: tokens would expire at once with this ttl, so the default 5m is used");
    std::string rest;
    for (const std::string& item : items) rest += (rest.empty() ? "" : ",") + item;
    return rest;
  }

  /// The result is empty if all are allowed. So a list without items becomes one that allows nothing more.
  [[nodiscard]] std::vector<std::string> read_allow_list(const std::string& name, const char* nothing) const {
    std::vector<std::string> list = option_text::split_list(text(name));
    if (list.empty() && !text(name).empty()) return {nothing};
    if (std::ranges::count(list, "*") != 0) list.clear();
    return list;
  }

  [[nodiscard]] std::string text(const std::string& name) const { return text_value(values_, name); }

  void require(const std::string& given, const std::string& needed) {
    if (!text(given).empty() && text(needed).empty())
      mistake_.set("--" + given + ": TLS also needs --" + needed);
  }

  void require_pair(const std::string& prefix) {
    require(prefix + "cert-file", prefix + "key-file");
    require(prefix + "key-file", prefix + "cert-file");
  }

  void warn_unused(const std::string& name) {
    if (!text(name).empty())
      warnings_.push_back("--" + name + " has no effect here; connections are not encrypted");
  }

  void take_version(const std::string& name, net::TlsVersion& out) {
    std::string version = option_text::to_lower(text(name));
    if (version.empty()) return;
    version.erase(0, version.find_first_not_of("tlsv "));
    if (version != "1.2" && version != "1.3")
      mistake_.set("--" + name + ": \"" + text(name) + "\" is not one of TLS1.2, TLS1.3");
    out = version == "1.2" ? net::TlsVersion::k12 : net::TlsVersion::k13;
  }

  PortTls read_port_tls(const TlsOptionNames& names) {
    const auto& [prefix, side] = names;
    const std::string ca_option = prefix + "trusted-ca-file";
    PortTls tls;
    net::TlsSettings& settings = tls.settings;
    settings.cert_file = text(prefix + "cert-file");
    settings.key_file = text(prefix + "key-file");
    settings.ca_file = text(ca_option);
    settings.crl_file = text(side + "crl-file");
    settings.allowed_common_names = option_text::split_list(text(side + "cert-allowed-cn"));
    settings.allowed_hosts = option_text::split_list(text(side + "cert-allowed-hostname"));
    settings.cipher_suites = option_text::split_list(text("cipher-suites"));
    take_flag(values_, prefix + "client-cert-auth", tls.client_cert_auth, mistake_);
    take_flag(values_, prefix + "auto-tls", tls.is_automatic, mistake_);
    if (!settings.cert_file.empty() && std::exchange(tls.is_automatic, false))
      warnings_.push_back("--" + prefix + "auto-tls is ignored, because --" + prefix + "cert-file is set");

    // Without a CA no certificate is asked for, so these options would protect nothing.
    require_pair(prefix);
    if (tls.client_cert_auth) require(prefix + "client-cert-auth", ca_option);
    require(side + "crl-file", ca_option);
    if (!settings.allowed_hosts.empty()) require(side + "cert-allowed-hostname", ca_option);
    if (prefix.empty() && !tls.has_certificate())
      warn_unused("client-cert-allowed-cn");  // Existing plain deployments set it.
    else if (!settings.allowed_common_names.empty())
      require(side + "cert-allowed-cn", ca_option);

    if (!tls.has_certificate() && settings.ca_file.empty()) return tls;
    take_version("tls-min-version", settings.version_min);
    take_version("tls-max-version", settings.version_max);
    if (settings.version_min > settings.version_max)
      mistake_.set("--tls-min-version: it is higher than --tls-max-version");
    return tls;
  }

  void take_peer_client_pair(Options& options) {
    if (!options.peer_tls.has_certificate() && options.peer_tls.settings.ca_file.empty()) {
      warn_unused("peer-client-cert-file");
      return warn_unused("peer-client-key-file");
    }
    require_pair("peer-client-");
    options.peer_client_cert_file = text("peer-client-cert-file");
    options.peer_client_key_file = text("peer-client-key-file");
  }

  void check_urls(const std::string& option, const std::vector<Url>& urls, const PortTls& tls,
                  const TlsOptionNames& names) {
    const std::string dashes = "--" + names.prefix;
    for (const Url& url : urls) {
      const std::string subject = "--" + option + ": " + url.to_string();
      if (url.is_tls() && !tls.has_certificate())
        mistake_.set(subject + " needs a TLS certificate; set " + dashes + "cert-file and " + dashes +
                     "key-file ('rallypoint certs create' makes them), or " + dashes + "auto-tls");
      if (!url.is_tls() && (tls.has_certificate() || !tls.settings.ca_file.empty()))
        warnings_.push_back(subject + " accepts connections without TLS and without a certificate");
    }
  }

  const OptionValues& values_;
  OptionError& mistake_;
  std::vector<std::string>& warnings_;
  QuantityOptions quantities_;
};

bool is_only_local(const Url& url) {
  return url.is_unix() || url.host == "localhost" || url.host == "::1" || url.host.starts_with("127.");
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

void take_security_options(const OptionValues& values, Options& options, OptionError& mistake,
                           std::vector<std::string>& warnings) {
  SecurityOptionReader reader(values, mistake, warnings);
  reader.take_tls(options);
  reader.take_authentication(options);
  reader.take_web_rules(options);
}

}  // namespace rallypoint::server
