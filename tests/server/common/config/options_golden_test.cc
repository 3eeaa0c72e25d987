// Pins what the released options do with good, extreme and bad values, as a flag, a variable and a key of the
// file. testdata/options.txt has the fields that each value changes, and its warnings or its error. It shows
// a variable or the file only where that differs from the flag. RALLY_REWRITE=1 writes it.
#include <gtest/gtest.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <format>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>

#include "server/common/config/options.h"
#include "server/common/config/options_table.h"
#include "server/common/config/shareable_options.h"
#include "server/common/system/memory.h"

namespace rallypoint::server::options_golden {
namespace {

using Texts = std::vector<std::string>;

constexpr const char* kGoldenPath = "tests/server/common/config/testdata/options.txt";

struct Trial {
  std::string names;   ///< separated by spaces
  std::string values;  ///< separated by |
  std::string beside;  ///< other options as name=value, separated by spaces
};

// NOLINTBEGIN(bugprone-throwing-static-initialization): A test may end if it has no memory.
const std::string kClientTls = "listen-client-urls=https://127.0.0.1:1 cert-file=/c key-file=/k";
const std::string kPeerTls = "listen-peer-urls=https://127.0.0.1:2 peer-cert-file=/c peer-key-file=/k";
const Trial kTrials[] = {
    {"name data-dir initial-cluster-token wal-dir", "|a| a "},
    {"join-secret-file wanted-size-file tcpstore-psk-file root-password-file metrics-password-file audit-log "
     "cert-file key-file trusted-ca-file client-crl-file client-cert-allowed-cn client-cert-allowed-hostname "
     "peer-cert-file peer-key-file peer-trusted-ca-file peer-crl-file peer-cert-allowed-cn "
     "peer-cert-allowed-hostname peer-client-cert-file peer-client-key-file",
     "|/a"},
    {"config-file", "|false|/no/such/file"},
    {"group-access keep-store-keys enable-v2 enable-grpc-gateway import-etcd-data "
     "allow-join "
     "client-cert-auth auto-tls peer-client-cert-auth peer-auto-tls peer-skip-client-san-verification "
     "experimental-peer-skip-client-san-verification",
     "true|false|maybe"},
    {"listen-client-urls advertise-client-urls listen-peer-urls listen-client-http-urls listen-metrics-urls "
     "initial-advertise-peer-urls",
     "|,|http://0.0.0.0:1,http://localhost:2379|https://127.0.0.1:1|a"},
    {"listen-tcpstore-urls", "|a=tcp://h:1,b=tcp+strict://h:1|a=tls://h:1|a=udp://h:1|a=tcp://h|a"},
    {"initial-cluster", "|default=http://h:1,b=http://h:2|b=http://h:1|a=http://h:1,b=http://h:1|a=b|a"},
    {"initial-cluster-state", "|new|existing|New"},
    {"join", "|,|h,n=http://h:2380,h:1|h:x"},
    {"metrics", "|basic|extensive|all"},
    {"cors host-whitelist", "|,|a, b|a,*"},
    {"compat", "|0.2|v0.3|none"},
    {"v2-deprecation", "|not-yet|write-only|gone|a"},
    {"enable-v2", "true|false", "v2-deprecation=gone"},
    {"max-learners experimental-max-learners", "|-1|0|1|2|a"},
    {"max-learners", "|1", "experimental-max-learners=0"},
    {"backup-dir restore-from", "|/a|-|s3://a|default.rallypoint/a"},
    {"backup-interval", "|999ms|1s|366d|367d|0x10d|5", "backup-dir=/b"},
    {"backup-keep", "|0|1|10000|10001|a"},
    {"client-crl-file client-cert-allowed-cn client-cert-allowed-hostname", ",|a,b",
     kClientTls + " trusted-ca-file=/t"},
    {"peer-crl-file peer-cert-allowed-cn peer-cert-allowed-hostname", ",|a,b",
     kPeerTls + " peer-trusted-ca-file=/t"},
    {"client-cert-auth auto-tls", "true", kClientTls + " trusted-ca-file=/t"},
    {"peer-client-cert-auth peer-auto-tls", "true", kPeerTls + " peer-trusted-ca-file=/t"},
    {"peer-client-cert-file", "|/a", kPeerTls + " peer-client-key-file=/b"},
    {"tls-min-version tls-max-version cipher-suites self-signed-cert-validity", "|a,b"},
    {"tls-min-version tls-max-version", "|TLS1.2|tlsv1.3|1.1", kClientTls},
    {"tls-max-version", "1.2|1.3", kPeerTls + " tls-min-version=1.3"},
    {"self-signed-cert-validity", "|0|100|101|1001|400d", "auto-tls=true"},
    {"auth-token", "|simple,ttl=1h|jwt,ttl=0s,priv-key=k|a"},
    {"auth-token-ttl", "|-1|0|500ms|1|1h|300000|4294967296|a"},
    {"bcrypt-cost", "|3|4|31|32"},
    {"heartbeat-interval", "|0|1|150|0.2s|60000|60001"},
    {"election-timeout", "|4|5|1s|50000|50001", "heartbeat-interval=1"},
    {"snapshot-count max-txn-ops max-concurrent-streams", "|-1|0|1|1e5|100001|4294967296"},
    {"threads max-client-connections", "|0|1|8192|8193|1000000|1000001"},
    {"catch-up-log-bytes max-request-bytes quota-backend-bytes memory-bytes",
     "|-1|-0|0|8|1KiB|32MiB|64Mi|1e19"},
    {"watch-progress-notify-interval experimental-watch-progress-notify-interval grpc-keepalive-interval "
     "grpc-keepalive-timeout warning-apply-duration experimental-warning-apply-duration "
     "warning-unary-request-duration experimental-warning-unary-request-duration",
     "|-1s|0|1us|5s|36501d|2000000000"},
    {"watch-progress-notify-interval", "0|1s|20", "experimental-watch-progress-notify-interval=5s"},
    {"warning-apply-duration", "0|1ns|a", "experimental-warning-apply-duration=5s"},
    {"auto-compaction-mode", "|periodic|revision|a"},
    {"auto-compaction-retention", "|-1h|0|5ms|1|1000|a"},
    {"auto-compaction-retention", "|0|99|100|1h|a", "auto-compaction-mode=revision"},
    {"log-level", "|DEBUG|warning|fatal|a"},
    {"log-outputs", "|,|stdout,/a"},
    {"log-format", "|JSON|console|a"},
    {"pre-vote logger strict-reconfig-check client-cert-file force-new-cluster unsafe-no-fsync discovery",
     "true|false"},
    {"proxy", "on|readonly"},
};
// NOLINTEND(bugprone-throwing-static-initialization)

Texts split(const std::string& text, char separator) {
  Texts parts;
  std::istringstream in(text);
  for (std::string part; std::getline(in, part, separator);) parts.push_back(part);
  return parts;
}

std::string replaced(std::string text, const std::string& from, const std::string& to) {
  for (size_t at = 0; (at = text.find(from, at)) != std::string::npos; at += to.size())
    text.replace(at, from.size(), to);
  return text;
}

template <typename T>
std::string show(const T& value) {
  if constexpr (std::is_same_v<T, std::string>) {
    return "'" + value + "'";
  } else if constexpr (std::is_same_v<T, Url>) {
    return value.to_string();
  } else if constexpr (std::is_same_v<T, InitialMember>) {
    return value.name + show(value.peer_urls);
  } else if constexpr (std::is_same_v<T, TcpStoreUrl>) {
    return value.run + "=" + show(value.url) + "+" + value.dialect;
  } else if constexpr (std::is_same_v<T, std::optional<uint64_t>>) {
    return value ? show(*value) : "none";
  } else if constexpr (std::is_scalar_v<T>) {
    return std::to_string(static_cast<uint64_t>(value));
  } else {
    std::string items;
    for (const auto& item : value) items += (items.empty() ? "" : ",") + show(item);
    return "[" + items + "]";
  }
}

/// Returns the error, or all fields and warnings. The order of warnings is not pinned.
std::set<std::string> facts_of(const ParsedOptions& parsed) {
  if (!parsed.options)
    return {"EXIT " + show(parsed.exit_code) +
            replaced(replaced(parsed.error, "rallypoint:", ""), "\nTry --help.\n", "")};
  const Options& options = *parsed.options;
  // clang-format off
// NOLINTBEGIN(bugprone-macro-parentheses): The arguments are names of fields.
#define F(field) #field "=" + show(options.field)
#define TLS(side) F(side.settings.cert_file), F(side.settings.key_file), F(side.settings.ca_file), \
    F(side.settings.crl_file), F(side.settings.allowed_common_names), F(side.settings.allowed_hosts), \
    F(side.settings.version_min), F(side.settings.version_max), F(side.settings.cipher_suites), \
    F(side.is_automatic), F(side.client_cert_auth)
// NOLINTEND(bugprone-macro-parentheses)
  std::set<std::string> facts = {
      F(name), F(data_dir), F(group_access), F(listen_client_urls), F(listen_client_http_urls),
      F(advertise_client_urls), F(listen_peer_urls), F(initial_advertise_peer_urls), F(initial_cluster),
      F(initial_cluster_is_new), F(initial_cluster_token), F(join), F(allow_join), F(join_secret_file),
      F(wanted_size_file), F(backup_dir), F(backup_interval.us), F(backup_keep), F(restore_from),
      F(import_etcd_data), F(etcd_wal_dir), F(restore_bump_revision), F(heartbeat_interval_ms),
      F(election_timeout_ms), F(leader_silence_ms), F(snapshot_count), F(max_request_bytes),
      F(quota_backend_bytes), F(max_txn_ops), F(watch_progress_notify_ms), F(extensive_metrics),
      F(listen_metrics_urls), F(serves_gateway), F(serves_v2), F(adds_learners),
      F(listen_tcpstore_urls), F(keep_store_keys), F(cors), F(host_whitelist), F(max_concurrent_streams),
      F(grpc_keepalive_interval_ms), F(grpc_keepalive_timeout_ms), F(auto_compaction.mode),
      F(auto_compaction.revisions), F(auto_compaction.time.us), F(max_client_connections),
      F(catch_up_log_bytes), F(threads), F(log_level), F(log_outputs), F(logs_json), F(warning_apply_us),
      F(warning_request_us), TLS(client_tls), TLS(peer_tls), F(peer_client_cert_file),
      F(peer_client_key_file), F(peer_skip_client_san_verification), F(self_signed_cert_years),
      F(tcpstore_psk_file), F(auth_token), F(auth_token_ttl), F(bcrypt_cost), F(root_password_file),
      F(metrics_password_file), F(audit_log), std::string("compat=") + compat_name(options.compat)};
  // clang-format on
  static const uint64_t usable_bytes = usable_memory_bytes();
  if (options.memory_bytes != usable_bytes) facts.insert(F(memory_bytes));
#undef TLS
#undef F
  for (const std::string& warning : parsed.warnings) facts.insert("WARNING " + warning);
  return facts;
}

std::string variable_of(const std::string& name) {
  std::string variable = "ETCD_";
  for (const char c : name) variable += c == '-' ? '_' : static_cast<char>(std::toupper(c));
  return variable;
}

/// Gives the settings, each name=value, through one source. Leaves out the facts in `known`.
std::string outcome(const std::string& source, const Texts& settings, const std::set<std::string>& known) {
  const std::string path = testing::TempDir() + "options_golden_" + show(::getpid());
  Texts flags, variables, noise = {"--config-file " + path + ": "};
  std::string file = "max-wals: 1\n";  // A file without any value has a warning of its own.
  for (const std::string& setting : settings) {
    const std::string name = setting.substr(0, setting.find('=')), value = setting.substr(name.size() + 1);
    if (source == "flag") flags.push_back("--" + setting);
    if (source == "variable") variables.push_back(variable_of(name) + "=" + value);
    file += std::format("{}: '{}'\n", name, value);
    noise.push_back(" (" + variable_of(name) + " sets --" + name + ")");
  }
  if (source == "file") {
    std::ofstream(path) << file;
    flags = {"--config-file=" + path};
  }
  std::string text;
  for (const std::string& fact : facts_of(parse_options(flags, variables)))
    if (!known.contains(fact) && !fact.starts_with("WARNING --max-wals"))
      text += (text.empty() ? "" : " | ") + fact;
  ::unlink(path.c_str());
  for (const std::string& words : noise) text = replaced(text, words, "");
  return text.empty() ? "no change" : replaced(replaced(text, path, "FILE"), "\n", " | ");
}

void record(const Trial& trial, std::ostream& out) {
  Texts settings = split(trial.beside, ' '), flags;
  for (const std::string& setting : settings) flags.push_back("--" + setting);
  static const std::set<std::string> defaults = facts_of(parse_options({}, {}));
  const ParsedOptions before = parse_options(flags, {});
  const std::set<std::string> known = before.options ? facts_of(before) : defaults;
  if (!settings.empty()) out << "\nbeside " << trial.beside << ": " << outcome("flag", settings, defaults);
  out << "\n";
  settings.emplace_back();
  for (const std::string& name : split(trial.names, ' ')) {
    out << name << (find_option(name)->is_security ? " (security)" : "")
        << (shareable_options({{name, "a"}}).at(0).ends_with("=a") ? "" : " (secret)") << "\n";
    for (const std::string& value : split(trial.values, '|')) {
      settings.back() = std::format("{}={}", name, value);
      const std::string of_flag = outcome("flag", settings, known);
      std::string line = std::format("  '{}': {}", value, of_flag);
      for (const std::string source : {"variable", "file"})
        if (const std::string other = outcome(source, settings, known); other != of_flag)
          line += std::format(" || {}: {}", source, other);
      out << line << "\n";
    }
  }
}

TEST(OptionsGolden, EachValueHasItsRecordedResult) {
  std::ostringstream out;
  out << "defaults\n  " << replaced(outcome("flag", {}, {}), " | ", "\n  ") << "\n";
  for (const Trial& trial : kTrials) record(trial, out);
  if (std::getenv("RALLY_REWRITE") != nullptr) std::ofstream(kGoldenPath) << out.str();
  std::ifstream in(kGoldenPath);
  const Texts found = split(out.str(), '\n');
  const Texts pinned = split(std::string(std::istreambuf_iterator<char>(in), {}), '\n');
  ASSERT_EQ(found.size(), pinned.size()) << kGoldenPath;
  for (size_t i = 0; i < found.size(); ++i) EXPECT_EQ(found[i], pinned[i]) << kGoldenPath << ":" << i + 1;
}

}  // namespace
}  // namespace rallypoint::server::options_golden
