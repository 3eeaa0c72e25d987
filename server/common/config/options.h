// Options: what a node is told at start, by etcd's names, from the command line and the environment. Plain values
// that the node consumes; everything in it has been parsed and validated.
//
// parse_options() prints nothing and never exits: it returns what to print and with which code to end, so that main
// decides and a test can look. Rules of the names: etcd's flags, single or double dash, `--flag value` or
// `--flag=value`, bare booleans; ETCD_* and RALLYPOINT_* in the environment; the keys of --config-file.
// All these add up. A setting that would not be obeyed stops the start: a wrong name, or a second value.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "client/net/tls_settings.h"
#include "raft/base/compat.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "server/common/config/auto_compaction.h"
#include "server/common/config/etcd_version.h"
#include "server/common/config/option_values.h"

namespace rallypoint::server {

inline constexpr const char* kRallypointVersion = "0.5.0";

/// A restore raises no revision above this, which leaves room for all later writes.
inline constexpr uint64_t kBumpedRevisionMax = uint64_t{1} << 62;

/// scheme://host:port without a path. `host` has no brackets, also for IPv6. In unix://PATH, `host` is the path.
struct Url {
  std::string scheme;  ///< "http", "https", "unix" or "unixs"
  std::string host;
  uint16_t port = 0;
  /// "http://host:port", IPv6 in brackets, never a trailing slash.
  [[nodiscard]] std::string to_string() const;
  [[nodiscard]] bool is_unix() const { return scheme == "unix" || scheme == "unixs"; }
  [[nodiscard]] bool is_tls() const { return scheme == "https" || scheme == "unixs" || scheme == "tls"; }
  /// The form that the transport takes: "host:port" for http, and the whole URL for other schemes.
  [[nodiscard]] std::string host_port() const;
  friend bool operator==(const Url&, const Url&) = default;
  /// A port is required; a path other than "/" is refused.
  static Result<Url> parse(std::string_view text);
};

/// One entry of initial-cluster: a member's name and its advertised peer URLs.
struct InitialMember {
  std::string name;
  std::vector<Url> peer_urls;
  friend bool operator==(const InitialMember&, const InitialMember&) = default;
};

/// One entry of listen-tcpstore-urls: the worker store of a run, for clients that speak torch's TCPStore protocol.
struct TcpStoreUrl {
  std::string run;
  Url url;              ///< its scheme is tcp or tls
  std::string dialect;  ///< auto, classic, 2.1, strict
  friend bool operator==(const TcpStoreUrl&, const TcpStoreUrl&) = default;
};

/// The TLS options for clients, or those for peers.
struct PortTls {
  net::TlsSettings settings;
  bool is_automatic = false;      ///< The member makes a self-signed certificate.
  bool client_cert_auth = false;  ///< The common name of a client's certificate names its user.
  [[nodiscard]] bool has_certificate() const { return is_automatic || !settings.cert_file.empty(); }
  [[nodiscard]] bool is_configured() const { return has_certificate() || !settings.ca_file.empty(); }
};

struct Options {
  /// Sets the defaults, which stand in the rows of options_table.cc. Those that depend on other options are left to parse_options().
  Options();

  std::string name;
  std::string data_dir;
  bool group_access = false;                 ///< the group may read data_dir and backup_dir
  std::vector<Url> listen_client_urls;
  std::vector<Url> listen_client_http_urls;  ///< served like those, but not advertised; without those that they cover
  std::vector<Url> advertise_client_urls;
  std::vector<Url> listen_peer_urls;
  std::vector<Url> initial_advertise_peer_urls;
  /// Who bootstraps the cluster, this node included. Default: this node alone, with its advertised peer URLs.
  std::vector<InitialMember> initial_cluster;
  bool initial_cluster_is_new = false;       ///< initial-cluster-state: new (true) or existing
  std::string initial_cluster_token;
  std::vector<Url> join;                     ///< peer URLs of members that this one asks to be added
  bool allow_join = false;                   ///< as the leader, add the processes that ask
  std::string join_secret_file;
  std::string wanted_size_file;
  std::string backup_dir;                    ///< empty = no scheduled backups
  Duration backup_interval;
  uint64_t backup_keep = 0;                  ///< good files
  std::string restore_from;                  ///< a backup that takes the place of an empty new cluster
  bool import_etcd_data = false;             ///< the first start takes over what etcd has left in data_dir
  std::string etcd_wal_dir;                  ///< where etcd has kept its log, if not in member/
  uint64_t restore_bump_revision = 0;        ///< A restore adds it to the revision, and compacts up to there.
  uint32_t heartbeat_interval_ms = 0;
  uint32_t election_timeout_ms = 0;          ///< at least 5 heartbeats
  uint32_t leader_silence_ms = 600;          ///< followers replace a leader after this time; 0 = election_timeout_ms
  uint64_t snapshot_count = 0;               ///< applied entries between snapshots, >= 1
  uint64_t max_request_bytes = 0;            ///< body of one request
  uint64_t quota_backend_bytes = 0;          ///< live bytes of the v3 keyspace
  uint64_t max_txn_ops = 0;                  ///< operations per list of a transaction
  uint64_t watch_progress_notify_ms = 0;     ///< between progress notes of a quiet watch
  bool extensive_metrics = false;            ///< besides, how long each RPC takes
  std::vector<Url> listen_metrics_urls;      ///< besides listen_client_urls; default: none
  bool serves_gateway = false;               ///< the JSON gateway, which the web console needs
  bool serves_v2 = false;
  bool adds_learners = false;                ///< false with --max-learners=0
  std::vector<TcpStoreUrl> listen_tcpstore_urls;
  bool keep_store_keys = false;              ///< keys in the worker store of attempt 0 last until they are cleared
  Compat compat = {};
  std::string etcd_version = kEtcdVersion;   ///< that this member reports
  std::vector<std::string> cors;             ///< origins whose pages may call from a browser; "*" = all
  std::vector<std::string> host_whitelist;   ///< further names under which plain HTTP is served; "*" = all
  uint64_t max_concurrent_streams = 0;       ///< gRPC calls at a time on one connection
  uint64_t grpc_keepalive_interval_ms = 0;   ///< of silence before a gRPC client is pinged; 0 = never
  uint64_t grpc_keepalive_timeout_ms = 0;    ///< for its answer
  bool compacts_by_revision = false;         ///< says how the retention is read into auto_compaction
  AutoCompaction auto_compaction;
  uint64_t max_client_connections = 0;       ///< per node; more are refused with a clear answer
  std::optional<uint64_t> catch_up_log_bytes;
  uint64_t memory_bytes = 16ull << 30;       ///< parse_options() takes the default from the cgroup or the machine
  uint64_t threads = 0;                      ///< 0 = the usable cores; read it with planned_threads()
  uint32_t net_threads = 0;                  ///< set only by tests; 0 = derive from planned_threads()
  std::string log_level;                     ///< debug, info, warn, error
  std::vector<std::string> log_outputs;      ///< stderr, stdout or file paths
  bool logs_json = false;
  uint64_t warning_apply_us = 0;             ///< a request that takes longer to apply is logged
  uint64_t warning_request_us = 0;           ///< likewise from its arrival to its answer
  std::string job_key;                       ///< of an embedded member, which serves only that job (embedded.h)
  bool exit_with_parent = false;             ///< RALLYPOINT_EXIT_WITH_PARENT=1: end when the parent process ends
  PortTls client_tls;                        ///< also for the metrics and TCPStore ports
  PortTls peer_tls;
  std::string peer_client_cert_file;         ///< for connecting to peers; default: the pair of peer_tls
  std::string peer_client_key_file;
  bool peer_skip_client_san_verification = false;
  uint64_t self_signed_cert_years = 0;
  std::string tcpstore_psk_file;             ///< replaces client_tls on TCPStore ports
  std::string auth_token;                    ///< etcd's text, not yet validated: "simple" or "jwt,..."
  uint64_t auth_token_ttl = 0;               ///< seconds
  uint64_t bcrypt_cost = 0;
  std::string root_password_file;            ///< if set, clients are served only while authentication is on
  std::string root_password_variable;        ///< the same, but it is used only for a cluster without data
  std::string founding_root_password;        ///< the value of that variable; it is not in `given`
  std::string metrics_password_file;         ///< empty = no such user is made
  std::string audit_log;                     ///< a path; empty = none
  OptionValues given;                        ///< the texts that all this was read from, for bug reports
  /// The node is alone by its options: no peer has to be reached, and the peer port is not worth failing for.
  [[nodiscard]] bool is_single_node() const { return initial_cluster.size() <= 1 && initial_cluster_is_new && !asks_to_join() && !allow_join; }
  [[nodiscard]] bool requires_authentication() const { return !root_password_file.empty() || !root_password_variable.empty(); }
  /// A call without a deadline times out after this time, as in etcd.
  [[nodiscard]] Duration request_timeout() const { return Duration::millis(5000 + 2 * int64_t{election_timeout_ms}); }
  /// If the cluster does not list this member, it asks the leader to add it.
  [[nodiscard]] bool asks_to_join() const { return !join.empty() || !wanted_size_file.empty(); }
};

/// What parsers and rules work on while the options are read.
struct OptionReading {
  const OptionValues& values;
  Options& options;
  OptionError& mistake;
  std::vector<std::string>& warnings;
  /// False if the option is absent or empty.
  [[nodiscard]] bool is_set(const std::string& name) const { return !text_value(values, name).empty(); }
};

/// The options, or what to print and the exit code.
struct ParsedOptions {
  std::optional<Options> options;     ///< set = start
  int exit_code = 0;                  ///< 0 for --help and --version, 2 for a mistake
  bool only_checks = false;           ///< --check-config: check the options in place of a start
  std::string out;                    ///< for stdout (help, version)
  std::string error;                  ///< for stderr
  std::vector<std::string> warnings;  ///< to be logged once logging stands
};

/// Where a member of this name keeps its data if it is told nothing else.
[[nodiscard]] inline std::string default_data_dir(const std::string& name) { return "./" + name + ".rallypoint"; }

/// A command such as `recover` takes a member's options but serves nobody, so a lost security option does not stop it.
enum class OptionUse : uint8_t { kStart, kCommand };

/// `args` without the program's name; `environment` as "KEY=value".
ParsedOptions parse_options(const std::vector<std::string>& args, const std::vector<std::string>& environment, OptionUse use = OptionUse::kStart);
/// The release of etcd that `--version` and `version` print. A wrong value counts as none, because they must not fail.
std::string reported_etcd_version(const std::vector<std::string>& environment, OptionValues values = {});
/// Returns ::environ in that form.
std::vector<std::string> process_environment();

/// Returns --threads, or the usable cores if it is not set.
unsigned planned_threads(const Options& options);

/// Asks the kernel to send SIGTERM when the parent ends, and fails if it has ended already. Call first in main.
Status end_with_parent();

}  // namespace rallypoint::server
