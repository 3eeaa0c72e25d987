#include "server/common/tls/certs_command.h"

#include <algorithm>
#include <cctype>
#include <cstdio>
#include <filesystem>
#include <map>

#include "raft/base/option_text.h"
#include "raft/base/quantity.h"
#include "raft/base/typed_text.h"
#include "raft/base/visible_text.h"
#include "server/common/config/options.h"
#include "server/common/tls/certificate_directory.h"

namespace rallypoint::server {
namespace {

constexpr const char* kCertsUsage =
    R"(usage: rallypoint certs create [--member NAME=HOST[,HOST...]]... [--client USER]...
       rallypoint certs renew [NAME...]
       rallypoint certs revoke NAME...

create   Makes certificates, and prints the options that use them. The first call also makes
         the CA. Its defaults are --member default=localhost and --client root.
renew    Gives the named certificates, or all, new dates. Their keys stay the same.
revoke   Adds the certificates to crl.pem, and deletes them and their keys.

  --dir PATH   The directory of the CA and the certificates. [certs]
  --days N     How long the certificates are valid: days, or a time such as 12w. The CA is
               valid for 10 years more. [730]
)";
constexpr int kAuthorityExtraDays = 3650;
constexpr int64_t kCertificateDaysMax = 36500;
constexpr size_t kCommonNameBytesMax = 64;  // RFC 5280 A.1

struct CertsArguments {
  std::string verb;
  std::string directory = "certs";
  int days = 730;
  std::map<std::string, std::vector<std::string>> members;  ///< The first host goes into the printed URLs.
  std::vector<std::string> clients;
  std::vector<std::string> names;  ///< They follow renew and revoke.
};

Status check_certificate_name(const std::string& name) {
  const auto is_forbidden = [](unsigned char c) { return c < ' ' || c == '/'; };
  if (name.empty() || name.size() > kCommonNameBytesMax ||
      std::any_of(name.begin(), name.end(), is_forbidden))
    return Status::invalid_argument("the name \"" + name.substr(0, kCommonNameBytesMax) +
                                    "\" must have 1 to 64 bytes and no slash");
  if (option_text::to_lower(name) == "ca" || name == kMemberCommonName)
    return Status::invalid_argument("the name \"" + name + "\" is reserved");
  return Status::ok();
}

/// Reads NAME=HOST,HOST. It also takes the text of --initial-cluster, and hosts that are their own names.
Status add_members(const std::string& text, CertsArguments& given) {
  std::string name;
  for (const std::string& item : option_text::split_list(text)) {
    const size_t equals = item.find('=');
    std::string host(option_text::trim(std::string_view(item).substr(equals + 1)));
    for (const std::string& candidate : {host, "https://" + host, host + ":0", "https://" + host + ":0"})
      if (const auto url = Url::parse(candidate); url.is_ok() && !url->is_unix()) host = url->host;
    if (host.ends_with('.')) host.pop_back();
    if (!is_certificate_host(host))
      return Status::invalid_argument("--member: \"" + host +
                                      "\" is not the DNS name or IP address of a machine");
    if (equals != std::string::npos) name = option_text::trim(std::string_view(item).substr(0, equals));
    RALLY_RETURN_IF_ERROR(check_certificate_name(name.empty() ? host : name));
    given.members[name.empty() ? host : name].push_back(host);
  }
  return Status::ok();
}

Status take_certs_option(const std::string& option, const std::string& value, CertsArguments& given) {
  if (option == "--dir") {
    given.directory = value;
  } else if (option == "--days") {
    const int64_t days = quantity::parse_time_in(value, quantity::kDay).value_or(0);
    // 6m is more likely meant as months than as minutes.
    const bool is_below_a_day =
        quantity::parse_time(value, quantity::kDay).value_or(Duration{}) < quantity::kDay;
    if (is_below_a_day || days > kCertificateDaysMax)
      return Status::invalid_argument("--days: \"" + value +
                                      "\" is not a whole number from 1 to 36500, or a time such as 90d");
    given.days = static_cast<int>(days);
  } else if (option == "--member") {
    RALLY_RETURN_IF_ERROR(add_members(value, given));
  } else if (option == "--client") {
    for (const std::string& name : option_text::split_list(value))
      RALLY_RETURN_IF_ERROR(check_certificate_name(given.clients.emplace_back(name)));
  } else {
    return Status::invalid_argument("unknown option " + option);
  }
  return value.empty() ? Status::invalid_argument(option + " needs a value") : Status::ok();
}

Result<CertsArguments> parse_certs_arguments(const std::vector<std::string>& arguments) {
  CertsArguments given;
  for (size_t i = 1; i < arguments.size(); ++i) {
    const std::string& word = arguments[i];
    if (word.starts_with('-')) {
      const size_t equals = word.find('=');
      const bool has_next = i + 1 < arguments.size() && !arguments[i + 1].starts_with("--");
      const std::string value = equals != std::string::npos ? word.substr(equals + 1)
                                : has_next                  ? arguments[++i]
                                                            : "";
      RALLY_RETURN_IF_ERROR(take_certs_option(word.substr(0, equals), value, given));
    } else if (given.verb.empty()) {
      given.verb = word;
    } else {
      RALLY_RETURN_IF_ERROR(check_certificate_name(given.names.emplace_back(word)));
    }
  }
  if (given.verb != "create" && given.verb != "renew" && given.verb != "revoke")
    return Status::invalid_argument("give one of create, renew and revoke");
  if (given.verb == "create" && !given.names.empty())
    return Status::invalid_argument("write --member or --client before \"" + given.names[0] + "\"");
  if (given.verb != "create" && (!given.members.empty() || !given.clients.empty()))
    return Status::invalid_argument(given.verb + " takes names without --member and --client");
  if (given.verb == "revoke" && given.names.empty()) return Status::invalid_argument("revoke needs a name");
  return given;
}

/// Returns " --name value", quoted for a shell.
std::string shell_option(const std::string& name, const std::string& value) {
  const auto is_safe = [](unsigned char c) {
    return std::isalnum(c) != 0 ||
           std::string_view("/.,:=_-@").find(static_cast<char>(c)) != std::string_view::npos;
  };
  if (std::all_of(value.begin(), value.end(), is_safe)) return " --" + name + " " + value;
  std::string quoted;
  for (const char c : value) quoted += c == '\'' ? std::string("'\\''") : std::string(1, c);
  return " --" + name + " '" + quoted + "'";
}

constexpr const char* kContinueLine = " \\\n ";

std::string member_tls_options(const CertificateDirectory& directory, const std::string& name) {
  std::string text;
  for (const std::string prefix : {"", "peer-"})
    text += kContinueLine + shell_option(prefix + "cert-file", directory.path(name + ".crt")) +
            shell_option(prefix + "key-file", directory.path(name + ".key")) + kContinueLine +
            shell_option(prefix + "trusted-ca-file", directory.path("ca.crt")) + " --" + prefix +
            "client-cert-auth" +
            shell_option(prefix.empty() ? "client-crl-file" : "peer-crl-file", directory.path("crl.pem"));
  return text + kContinueLine + shell_option("peer-cert-allowed-cn", kMemberCommonName);
}

/// A name may resolve to a loopback address on its own machine, so such a member listens on all addresses.
std::string listen_url_for(Url url) {
  const bool is_name = url.host.find(':') == std::string::npos &&
                       url.host.find_first_not_of("0123456789.") != std::string::npos;
  if (is_name && url.host != "localhost") url.host = "0.0.0.0";
  return url.to_string();
}

std::string commands_to_use(const CertificateDirectory& directory, const CertsArguments& given) {
  std::map<std::string, int> members_on_host;
  std::map<std::string, std::string> url_options;
  std::string cluster, endpoints;
  for (const auto& [name, hosts] : given.members) {
    const auto port = static_cast<uint16_t>(2379 + 10 * members_on_host[hosts[0]]++);
    const Url client{"https", hosts[0], port}, peer{"https", hosts[0], static_cast<uint16_t>(port + 1)};
    cluster += (cluster.empty() ? "" : ",") + name + "=" + peer.to_string();
    endpoints += (endpoints.empty() ? "" : ",") + client.to_string();
    url_options[name] = kContinueLine + shell_option("listen-client-urls", listen_url_for(client)) +
                        shell_option("advertise-client-urls", client.to_string()) + kContinueLine +
                        shell_option("listen-peer-urls", listen_url_for(peer)) +
                        shell_option("initial-advertise-peer-urls", peer.to_string());
  }
  std::string text;
  for (const auto& [name, urls] : url_options) {
    text += "\n# Member " + name + " needs ca.crt, crl.pem, " + name + ".crt and " + name + ".key.\n";
    text += "rallypoint" + shell_option("name", name) + urls + member_tls_options(directory, name);
    text += directory.is_new() ? kContinueLine + shell_option("initial-cluster", cluster) + "\n"
                               : "\n# Add --initial-cluster. For a running cluster, 'rallypoint member add' "
                                 "prints the settings.\n";
  }
  for (const std::string& name : given.clients) {
    text += "\n# Client " + name + " needs ca.crt, " + name + ".crt and " + name +
            ".key. etcdctl takes the same options.\n";
    text += "rallypoint" +
            shell_option("endpoints", endpoints.empty() ? "https://localhost:2379" : endpoints) +
            kContinueLine + shell_option("cacert", directory.path("ca.crt")) +
            shell_option("cert", directory.path(name + ".crt")) +
            shell_option("key", directory.path(name + ".key")) + " endpoint health\n";
  }
  return text;
}

Status create_certificates(CertificateDirectory& directory, CertsArguments given) {
  if (directory.is_new() && given.members.empty()) given.members["default"] = {"localhost"};
  if (directory.is_new() && given.clients.empty()) given.clients = {"root"};
  if (given.members.empty() && given.clients.empty())
    return Status::already_exists(given.directory +
                                  " has a CA already; add certificates with --member or --client");
  for (const auto& [name, hosts] : given.members)
    RALLY_RETURN_IF_ERROR(
        directory.issue(name, {CertificateKind::kMember, kMemberCommonName, hosts, given.days}));
  for (const std::string& name : given.clients)
    RALLY_RETURN_IF_ERROR(directory.issue(name, {CertificateKind::kClient, name, {}, given.days}));
  std::printf("# The certificates are valid for %d days. Keep %s secret: no member or client needs it.\n%s",
              given.days, directory.path("ca.key").c_str(), commands_to_use(directory, given).c_str());
  return Status::ok();
}

Status execute_certs(const CertsArguments& given) {
  if (const std::string doubt = doubt_about_path(given.directory); !doubt.empty())
    std::fprintf(stderr, "Warning: --dir \"%s\" %s.\n", visible(given.directory).c_str(), doubt.c_str());
  CertificateDirectory directory(
      (std::filesystem::path(given.directory) / "").parent_path());  // It has no final slash.
  RALLY_RETURN_IF_ERROR(directory.open(given.verb == "create", given.days + kAuthorityExtraDays));
  if (given.verb == "create") return create_certificates(directory, given);
  for (const std::string& name : given.names.empty() ? directory.names() : given.names) {
    if (given.verb == "renew") {
      RALLY_RETURN_IF_ERROR(directory.renew(name, given.days));
      std::printf("Renewed %s for %d days.\n", directory.path(name + ".crt").c_str(), given.days);
    } else {
      RALLY_RETURN_IF_ERROR(directory.revoke(name));
      std::printf("Revoked %s. Copy %s to all members.\n", name.c_str(), directory.path("crl.pem").c_str());
    }
  }
  return Status::ok();
}

}  // namespace

std::optional<int> run_certs_command(const std::vector<std::string>& arguments) {
  const bool is_help_topic = arguments.size() >= 2 && arguments[0] == "help" && arguments[1] == "certs";
  if (!is_help_topic && (arguments.empty() || arguments[0] != "certs")) return std::nullopt;
  const auto is_help = [](const std::string& word) { return word == "--help" || word == "-h"; };
  if (is_help_topic || std::any_of(arguments.begin(), arguments.end(), is_help)) {
    std::fputs(kCertsUsage, stdout);
    return 0;
  }
  const Result<CertsArguments> given = parse_certs_arguments(arguments);
  const Status status = given.is_ok() ? execute_certs(*given) : given.status();
  if (status.is_ok()) return 0;
  std::fprintf(stderr, "rallypoint certs: %s\n%s", status.message().c_str(),
               given.is_ok() ? "" : kCertsUsage);
  return given.is_ok() ? 1 : 2;
}

}  // namespace rallypoint::server
