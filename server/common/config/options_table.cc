#include "server/common/config/options_table.h"

#include <sstream>

#include "raft/base/check.h"
#include "raft/base/option_defaults.h"
#include "raft/base/quantity.h"
#include "server/common/config/option_parsers.h"

namespace rallypoint::server {
namespace {

OptionDefault described(const char* text) {
  return {text, true};
}

std::string mebibytes_text(uint64_t bytes) {
  return (std::ostringstream() << static_cast<double>(bytes) / (1 << 20) << "MiB").str();
}

std::string tls_version_text(net::TlsVersion version) {
  return version == net::TlsVersion::k12 ? "TLS1.2" : "TLS1.3";
}

/// Binds a field of Options to a parser of option_parsers.h. It compiles only if their types agree.
#define INTO(field, ...) \
  [](const GivenOption& given) { option_parsers::__VA_ARGS__(given, given.options.field); }

/// A row is {name, name of the value, INTO(field, parser), default, help, properties, alias}.
/// The rows are read in this order, so a parser may look at the fields of earlier rows.
void add_supported_options(std::vector<OptionRow>& table) {
  using enum OptionRow::Property;
  const auto add_group = [&](std::string_view group, std::initializer_list<OptionRow> rows) {
    for (const OptionRow& row : rows) table.emplace_back(row).group = group;
  };
  // clang-format off
  add_group("Member", {
    // parse_options() reads it before all others.
    {"config-file", "FILE", nullptr, {},
     "Reads options from a YAML or JSON file. Flags and variables may add others, except those for the "
     "member's name, data, addresses, peers and history."},
    {"name", "NAME", INTO(name, exact_text), {"default"},
     "The name of this member. It must be unique in the cluster.", kNotBesideFile},
    {"data-dir", "PATH", INTO(data_dir, exact_text), described("./NAME.rallypoint"),
     "The directory for this member's data. No other member may ever use it.", kNotBesideFile},
    {"group-access", "", INTO(group_access, flag), {},
     "Lets the group of data-dir and backup-dir read them, as a backup program may need. They hold password "
     "hashes and the keys that sign tokens."},
    {"listen-client-urls", "URLS", INTO(listen_client_urls, urls), {"http://127.0.0.1:2379"},
     "The URLs on which clients are served: http, https, unix or unixs. localhost means both IPv4 and IPv6. "
     "An address that is given with both http and https serves both.", kNotBesideFile},
    {"advertise-client-urls", "URLS", INTO(advertise_client_urls, urls), described("listen-client-urls"),
     "The URLs that clients are told to use.", kNotBesideFile},
    {"listen-peer-urls", "URLS", INTO(listen_peer_urls, peer_urls),
     {std::string(option_defaults::kListenPeerUrl)},
     "The URLs on which the other members are served.", kNotBesideFile},
    {"listen-client-http-urls", "URLS", INTO(listen_client_http_urls, urls), {},
     "Additional URLs for clients, which are not advertised. Every client URL serves both HTTP and gRPC.",
     kNotBesideFile},
    {"listen-metrics-urls", "URLS", INTO(listen_metrics_urls, urls), {},
     "Additional URLs that serve only /metrics, /health, /livez and /readyz.", kNotBesideFile},
    {"listen-tcpstore-urls", "RUN=URL,...", INTO(listen_tcpstore_urls, tcpstore_urls), {},
     "Ports for PyTorch's TCPStore protocol, each for the worker store of one run. A URL is tcp://HOST:PORT "
     "or tls://HOST:PORT. tcp+strict:// refuses PyTorch before 2.2. The protocol itself has no "
     "authentication.", kNotBesideFile},
    {"metrics", "basic|extensive", INTO(extensive_metrics, metrics_level), {"basic"},
     "With extensive, /metrics also reports the duration of calls (grpc_server_handling_seconds).",
     kMayBeEmpty},
    {"cors", "ORIGINS", INTO(cors, list), {"none"},
     "The origins whose web pages may call this member, such as https://ops.example.com, or * for all. The "
     "member's own console always may.", kSecurity},
    {"host-whitelist", "NAMES", INTO(host_whitelist, host_names), {},
     "The host names under which this member serves HTTP without TLS, or * for all. IP addresses, localhost, "
     "the machine's name and the names in the member's client URLs are always served. Without this option, "
     "other names are served only by a member that listens beyond loopback.", kSecurity},
    {"keep-store-keys", "", INTO(keep_store_keys, flag), {},
     "This member writes keep into each command for the worker store of attempt 0, so that those keys last "
     "until they are cleared, as in release 0.1.0."},
    {"compat", "0.2|0.3|0.4|none", INTO(compat, compat), {"none"},
     "This member treats jobs and the folder member/ as that release did, and reports the same release of "
     "etcd, for programs that rely on it. "
     "Give all members the same value. docs/reference/compatibility.md lists the differences."},
    {"etcd-version", "X.Y.Z", INTO(etcd_version, etcd_version), described("3.7.1, or 3.5.33 with --compat"),
     "The release of etcd that this member reports, for clients and scripts that expect a certain one. It "
     "changes nothing else."},
    {"enable-v2", "", INTO(serves_v2, flag), {"true"},
     "With =false, this member does not serve the v2 API."},
    {"v2-deprecation", "STAGE", INTO(serves_v2, v2_stage), {"not-yet"},
     "write-only and the later stages mean --enable-v2=false. No stage deletes the v2 keys.", kMayBeEmpty},
    {"enable-grpc-gateway", "", INTO(serves_gateway, flag), {"true"},
     "With =false, this member serves neither the JSON gateway nor the web console."},
  });

  add_group("Cluster (read only when the data directory is empty)", {
    {"initial-advertise-peer-urls", "URLS", INTO(initial_advertise_peer_urls, urls),
     described("this member's URLs in initial-cluster, or listen-peer-urls"),
     "The URLs that the other members are told to use.", kNotBesideFile},
    {"initial-cluster", "NAME=URL,...", INTO(initial_cluster, members), described("this member alone"),
     "All members of the cluster. Give each member the same list.", kNotBesideFile},
    {"initial-cluster-state", "new|existing", INTO(initial_cluster_is_new, cluster_state), {"new"},
     "new creates a cluster. existing joins a cluster after 'member add'.", kNotBesideFile},
    {"initial-cluster-token", "TEXT", INTO(initial_cluster_token, cluster_token), {"etcd-cluster"},
     "Distinguishes clusters whose members have the same URLs.", kSecret | kNotBesideFile},
    {"import-etcd-data", "", INTO(import_etcd_data, flag), {},
     "Takes over the keys, leases and users that a stopped etcd has left in data-dir. The files of etcd are "
     "kept in etcd-member/. Give it to all members."},
  });

  add_group("Joining and the size of the cluster", {
    // take_join_options() reads it, because its scheme follows from this member's peer URLs.
    {"join", "HOST:PORT,...", nullptr, {},
     "The peer addresses of some members. If the data directory is empty, this member asks to be added. "
     "With wanted-size-file and no running cluster, the first ones of this list found a cluster.",
     kNotBesideFile},
    {"allow-join", "", INTO(allow_join, flag), {},
     "Lets this member, while it leads, add members that ask to join. Give it to all members.",
     kNotBesideFile},
    {"join-secret-file", "FILE", INTO(join_secret_file, text), {},
     "A member that asks to join must have the same text in this file as the leader.", kSecurity},
    {"wanted-size-file", "FILE", INTO(wanted_size_file, text), {},
     "A file with the wanted number of members, from 1 to 9. It may change at any time. The leader removes "
     "surplus members, the last by name first, and they wait until they are wanted again.", kNotBesideFile},
    {"max-learners", "N", INTO(adds_learners, learner_count), {"1"},
     "With 0, this member refuses 'member add --learner'. A larger number than 1 counts as 1.", kMayBeEmpty,
     "experimental-max-learners"},
  });

  add_group("Backups", {
    {"backup-dir", "PATH", INTO(backup_dir, backup_directory), {},
     "Saves dated backups in this directory, and verifies each. Give it to all members. They may share the "
     "directory or have one each."},
    {"backup-interval", "TIME",
     INTO(backup_interval, BackupInterval{.low = quantity::kSecond, .high = {366 * quantity::kDay.us}}),
     {"1h"},
     "The time between two backups, such as 30m, 6h or 1d.", kMayBeEmpty},
    {"backup-keep", "N", INTO(backup_keep, Number{.low = 1, .high = 10'000}), {"24"},
     "The number of good backups that stay. The disk needs room for one more. Files of other clusters are "
     "never deleted.", kMayBeEmpty},
    {"restore-from", "FILE", INTO(restore_from, backup_path), {},
     "Restores this backup if an empty cluster would otherwise be founded: this member's directory is "
     "empty, and no other member has data. At all other starts it has no effect. Of directories of "
     "scheduled backups, the members take the newest that any of them has.", kNotBesideFile},
  });

  add_group("TLS for client, metrics and TCPStore ports", {
    {"cert-file", "FILE", INTO(client_tls.settings.cert_file, text), {},
     "This member's certificate, followed by any intermediate CAs. All TLS files are reloaded when they "
     "change.", kSecurity},
    {"key-file", "FILE", INTO(client_tls.settings.key_file, text), {},
     "The key of cert-file.", kSecurity},
    {"trusted-ca-file", "FILE", INTO(client_tls.settings.ca_file, text), {},
     "Requires each client to have a certificate from one of these CAs.", kSecurity, "ca-file"},
    {"client-cert-auth", "", INTO(client_tls.client_cert_auth, flag), {},
     "Takes the common name of a client's certificate as its user name. It needs trusted-ca-file.",
     kSecurity},
    {"client-crl-file", "FILE", INTO(client_tls.settings.crl_file, text), {},
     "Refuses the client certificates in this revocation list.", kSecurity},
    {"client-cert-allowed-cn", "NAMES", INTO(client_tls.settings.allowed_common_names, list), {},
     "Accepts only client certificates with one of these common names.", kSecurity},
    {"client-cert-allowed-hostname", "HOSTS", INTO(client_tls.settings.allowed_hosts, list), {},
     "Accepts only client certificates that are valid for one of these hosts.", kSecurity},
    {"auto-tls", "", INTO(client_tls.is_automatic, flag), {},
     "Makes a self-signed certificate in DATA-DIR/fixtures/client if cert-file is not set.", kSecurity},
    {"tcpstore-psk-file", "FILE", INTO(tcpstore_psk_file, text), {},
     "TCPStore ports with tls:// use this pre-shared key of 32 to 256 bytes in place of certificates.",
     kSecurity},
  });

  add_group("TLS between members", {
    {"peer-cert-file", "FILE", INTO(peer_tls.settings.cert_file, text), {},
     "This member's certificate for the other members, followed by any intermediate CAs.", kSecurity},
    {"peer-key-file", "FILE", INTO(peer_tls.settings.key_file, text), {},
     "The key of peer-cert-file.", kSecurity},
    {"peer-trusted-ca-file", "FILE", INTO(peer_tls.settings.ca_file, text), {},
     "Requires the other members to have a certificate from one of these CAs, in both directions.",
     kSecurity, "peer-ca-file"},
    {"peer-client-cert-auth", "", INTO(peer_tls.client_cert_auth, flag), {},
     "Refuses to start without peer-trusted-ca-file.", kSecurity},
    {"peer-client-cert-file", "FILE", INTO(peer_client_cert_file, text), described("peer-cert-file"),
     "A separate certificate for the connections that this member opens.", kSecurity},
    {"peer-client-key-file", "FILE", INTO(peer_client_key_file, text), {},
     "The key of peer-client-cert-file.", kSecurity},
    {"peer-crl-file", "FILE", INTO(peer_tls.settings.crl_file, text), {},
     "Refuses the member certificates in this revocation list.", kSecurity},
    {"peer-cert-allowed-cn", "NAMES", INTO(peer_tls.settings.allowed_common_names, list), {},
     "Accepts connections only from certificates with one of these common names.", kSecurity},
    {"peer-cert-allowed-hostname", "HOSTS", INTO(peer_tls.settings.allowed_hosts, list), {},
     "Accepts connections only from certificates that are valid for one of these hosts.", kSecurity},
    {"peer-skip-client-san-verification", "", INTO(peer_skip_client_san_verification, flag), {},
     "Accepts a member that connects from an address which its certificate does not name, for example "
     "through NAT.", {}, "experimental-peer-skip-client-san-verification"},
    {"peer-auto-tls", "", INTO(peer_tls.is_automatic, flag), {},
     "Makes a self-signed certificate if peer-cert-file is not set. Traffic is encrypted, but members are "
     "not verified.", kSecurity},
  });

  add_group("TLS for all ports", {
    // apply_tls_rules() gives these three to the peer port too.
    {"tls-min-version", "VERSION", INTO(client_tls.settings.version_min, tls_version),
     {tls_version_text(net::TlsSettings().version_min)},
     "The lowest version: TLS1.2 or TLS1.3.", kSecurity | kMayBeEmpty},
    {"tls-max-version", "VERSION", INTO(client_tls.settings.version_max, tls_version),
     {tls_version_text(net::TlsSettings().version_max)},
     "The highest version.", kSecurity | kMayBeEmpty},
    {"cipher-suites", "LIST", INTO(client_tls.settings.cipher_suites, list),
     described("ECDHE with AES-GCM or ChaCha20"),
     "The IANA names of the cipher suites for TLS 1.2. Those of TLS 1.3 are always on.", kSecurity},
    {"self-signed-cert-validity", "YEARS|TIME", INTO(self_signed_cert_years, CertificateYears{.high = 1000}),
     {"1"},
     "The time for which the certificates of auto-tls and peer-auto-tls are valid, rounded up to years."},
  });

  add_group("Authentication", {
    {"auth-token", "TYPE", INTO(auth_token, token_type), {"simple"},
     "The kind of tokens: simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=5m,audience=NAME.",
     kSecurity | kSecret | kMayBeEmpty},
    {"auth-token-ttl", "SECONDS|TIME", INTO(auth_token_ttl, TokenSeconds{.high = UINT32_MAX}), {"5m"},
     "The time for which a simple token is valid.", kSecurity | kMayBeEmpty},
    {"bcrypt-cost", "N", INTO(bcrypt_cost, Number{.low = 4, .high = 31}), {"10"},
     "The cost of password hashes, from 4 to 31. Each step doubles the time of a login."},
    {"root-password-file", "FILE", INTO(root_password_file, text), {},
     "Gives the user root the password in this file, at each start and when the file changes, and enables "
     "authentication. While that is off, it serves no client. Give it to all members.", kSecurity},
    {"metrics-password-file", "FILE", INTO(metrics_password_file, text), {},
     "The same for the user metrics, but it does not enable authentication. That user is created with the "
     "role metrics, which can read the training jobs and no other keys.", kSecurity},
    {"audit-log", "FILE", INTO(audit_log, text), {},
     "Records who did what from which address, without values or secrets.", kSecurity},
  });

  add_group("Timing and limits", {
    {"heartbeat-interval", "MS|TIME",
     INTO(heartbeat_interval_ms, RaftMilliseconds{.low = 1, .high = 60'000}), {"100ms"},
     "The time between the leader's heartbeats. Choose about the round-trip time between members."},
    {"election-timeout", "MS|TIME", INTO(election_timeout_ms, RaftMilliseconds{.low = 5, .high = 50'000}),
     {quantity::format_time(option_defaults::kElectionTimeout)},
     "Members start an election after this time without a message from the leader. It must be at least 5 "
     "heartbeats. If it is not set, followers replace a silent leader sooner: after 600 ms or 6 heartbeats, "
     "whichever is longer, up to the default."},
    {"snapshot-count", "N", INTO(snapshot_count, Count{}), {std::to_string(option_defaults::kSnapshotCount)},
     "The log is truncated after this many entries, except for what --catch-up-log-bytes keeps."},
    {"catch-up-log-bytes", "SIZE", INTO(catch_up_log_bytes, Size{}),
     described("the size of the data, or 0 if that is below 17 MB"),
     "The leader keeps so much of the log on its disk for a member that is away. A member that has missed "
     "more gets a snapshot."},
    // An entry that fits into no frame (TransportOptions::frame_bytes_max) would end all replication.
    {"max-request-bytes", "SIZE",
     INTO(max_request_bytes,
          Size{.low = 1024, .high = 32 << 20, .plausible_min = 10'000, .warns_of_zero = true}),
     {mebibytes_text(option_defaults::kMaxRequestBytes)},
     "The largest request of a client after decoding. More than 32MiB counts as 32MiB."},
    {"quota-backend-bytes", "SIZE", INTO(quota_backend_bytes, quota),
     {quantity::format_size(option_defaults::kQuotaBackendBytes)},
     "The limit for the keys and values of all revisions. Above it, puts fail until space is freed. The v2 "
     "tree and the jobs that have not ended may each take as much again. A negative number means no limit."},
    // A transaction is applied in one step, in which the member serves no other write.
    {"max-txn-ops", "N", INTO(max_txn_ops, Count{.high = 100'000, .warns_of_zero = true}),
     {std::to_string(option_defaults::kMaxTxnOps)},
     "The most operations in each list of a transaction. More than 100000 counts as 100000."},
    {"watch-progress-notify-interval", "TIME",
     INTO(watch_progress_notify_ms, Time{.low = Duration::millis(100)}),
     {quantity::format_time(option_defaults::kWatchProgressNotifyInterval)},
     "The time between progress notifications of an idle watch, such as 5s.", {},
     "experimental-watch-progress-notify-interval"},
    {"memory-bytes", "SIZE", INTO(memory_bytes, Size{.low = 64 << 20, .plausible_min = 1 << 20}),
     described("the limit of the cgroup, or the memory of the machine"),
     "The memory of this member, at least 64MiB. Caches, requests and answers get shares of it. It does not "
     "limit the stored data."},
    {"threads", "N", INTO(threads, Number{.low = 1, .high = 8192}),
     described("the cores that the CPU affinity and quota allow"),
     "The number of threads that may be busy at once. With 1 or 2, one thread serves clients, peers and "
     "Raft. With more, clients get N - 1 threads, at most 8, and large reads N, at most 16. The disk and "
     "other slow work always have further threads."},
    {"max-client-connections", "N", INTO(max_client_connections, Number{.low = 1, .high = 1'000'000}),
     {std::to_string(option_defaults::kMaxClientConnections)},
     "The most open client connections. Further ones are refused."},
    {"max-concurrent-streams", "N", INTO(max_concurrent_streams, Count{.high = UINT32_MAX}),
     {std::to_string(option_defaults::kMaxConcurrentStreams)},
     "The most concurrent gRPC calls on one connection."},
    {"grpc-keepalive-interval", "TIME", INTO(grpc_keepalive_interval_ms, keepalive_time),
     {quantity::format_time(option_defaults::kGrpcKeepaliveInterval)},
     "A gRPC client is pinged after this time of silence. 0s turns this off."},
    {"grpc-keepalive-timeout", "TIME", INTO(grpc_keepalive_timeout_ms, keepalive_time),
     {quantity::format_time(option_defaults::kGrpcKeepaliveTimeout)},
     "The connection is closed if the client does not answer the ping within this time."},
    {"auto-compaction-mode", "periodic|revision", INTO(compacts_by_revision, compaction_mode), {"periodic"},
     "Whether auto-compaction-retention is a time or a number of revisions.", kMayBeEmpty | kNotBesideFile},
    {"auto-compaction-retention", "VALUE", INTO(auto_compaction, retention), {"0"},
     "The history to keep: a time such as 10m or 7d, a number of hours, or a number of revisions. 0 keeps "
     "all.", kMayBeEmpty | kNotBesideFile},
  });

  add_group("Log", {
    {"log-level", "LEVEL", INTO(log_level, log_level), {"info"},
     "One of debug, info, warn and error.", kMayBeEmpty},
    {"log-outputs", "LIST", INTO(log_outputs, log_outputs), {"stderr"},
     "Where the log goes: stderr, stdout or the paths of files.", kMayBeEmpty},
    {"log-format", "console|json", INTO(logs_json, log_format), {"console"},
     "With json, each line is an object with etcd's fields level, ts and msg.",
     kMayBeEmpty},
    {"warning-apply-duration", "TIME", INTO(warning_apply_us, warning_time),
     {quantity::format_time(option_defaults::kWarningApplyDuration)},
     "A request that takes longer to apply is logged with its key and its caller.", kMayBeEmpty,
     "experimental-warning-apply-duration"},
    {"warning-unary-request-duration", "TIME", INTO(warning_request_us, warning_time), {"300ms"},
     "The same for the time from the arrival of a request to its answer.", kMayBeEmpty,
     "experimental-warning-unary-request-duration"},
  });
  // clang-format on
}

void add_option_aliases(std::vector<OptionRow>& table) {
  for (const OptionRow& row : std::vector(table))
    if (!row.alias.empty())
      table.push_back({row.alias,
                       row.value_name,
                       nullptr,
                       {},
                       "The same as " + std::string(row.name) + ".",
                       row.properties});
}

/// With these, a start script for etcd either works or is told why it does not.
void add_other_etcd_options(std::vector<OptionRow>& table) {
  using enum OptionRow::Kind;
  const auto add = [&](OptionRow::Kind kind, const char* value_name, const char* note,
                       std::initializer_list<const char*> names) {
    // Nothing validates these values, and one could be a URL with a password.
    for (const char* name : names)
      table.push_back({name, value_name, nullptr, {}, note, OptionRow::kSecret, "", kind});
  };
  // clang-format off
  add(kIgnored, "", "", {
    "pre-vote", "enable-pprof", "debug", "initial-election-tick-advance", "socket-reuse-port",
    "socket-reuse-address", "memory-mlock", "enable-log-rotation", "enable-distributed-tracing",
    "discovery-insecure-transport", "discovery-insecure-skip-tls-verify",
    "next-cluster-version-compatible", "skip-client-san-verification"});
  add(kIgnored, "VALUE", "", {
    "downgrade-check-time", "distributed-tracing-address", "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate", "distributed-tracing-service-name", "logger",
    "grpc-keepalive-min-time", "feature-gates", "max-snapshots", "max-wals", "backend-batch-interval",
    "backend-batch-limit", "corrupt-check-time", "compact-hash-check-time", "compaction-batch-limit",
    "compaction-sleep-interval", "snapshot-catchup-entries", "raft-read-timeout", "raft-write-timeout",
    "log-rotation-config-json", "log-package-levels", "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes", "proxy-failure-wait", "proxy-refresh-interval",
    "proxy-dial-timeout", "proxy-write-timeout", "proxy-read-timeout", "discovery-fallback",
    "discovery-cacert", "discovery-cert", "discovery-key", "discovery-user", "discovery-password",
    "discovery-dial-timeout", "discovery-request-timeout", "discovery-keepalive-time",
    "discovery-keepalive-timeout", "discovery-username", "discovery-server-name", "log-output"});
  // clang-format on
  add(kIgnored, "PATH", "only an import looks there, for the log of etcd", {"wal-dir"});
  table.back().read = INTO(etcd_wal_dir, text);
  add(kRefused, "", "run 'rallypoint recover' on a surviving member instead", {"force-new-cluster"});
  add(kRefused, "", "acknowledged writes would be lost in a crash", {"unsafe-no-fsync"});
  add(kRefused, "VALUE", "members can't be discovered, list them in --initial-cluster",
      {"discovery", "discovery-srv", "discovery-srv-name", "discovery-proxy", "discovery-token",
       "discovery-endpoints"});
  add(kIgnored, "VALUE", "a member with data is never a proxy, and without data only off is accepted",
      {"proxy"});
  add(kIgnored, "", "a change of the members that would lose the quorum is always refused",
      {"strict-reconfig-check"});
  add(kIgnored, "FILE", "a member never connects to its own client port",
      {"client-cert-file", "client-key-file"});
}

#undef INTO

}  // namespace

const std::vector<OptionRow>& option_table() {
  static const std::vector<OptionRow> table = [] {
    std::vector<OptionRow> rows;
    add_supported_options(rows);
    add_option_aliases(rows);
    add_other_etcd_options(rows);
    return rows;
  }();
  return table;
}

const OptionRow* find_option(std::string_view name) {
  for (const OptionRow& row : option_table())
    if (row.name == name) return &row;
  return nullptr;
}

void OptionRow::set_default(Options& options) const {
  if (preset.text.empty() || preset.is_description) return;
  OptionError mistake;
  std::vector<std::string> warnings;
  read({{OptionValues(), options, mistake, warnings}, *this, std::string(name), preset.text});
  RALLY_CHECK(mistake.text.empty() && warnings.empty());
}

}  // namespace rallypoint::server
