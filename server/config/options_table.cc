#include "server/config/options_table.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kMemberGroup = "Member";
constexpr std::string_view kClusterGroup = "Cluster (read only when the data directory is empty)";
constexpr std::string_view kJoinGroup = "Joining and the size of the cluster";
constexpr std::string_view kBackupGroup = "Backups";
constexpr std::string_view kClientTlsGroup = "TLS for client, metrics and TCPStore ports";
constexpr std::string_view kPeerTlsGroup = "TLS between members";
constexpr std::string_view kAllTlsGroup = "TLS for all ports";
constexpr std::string_view kAuthGroup = "Authentication";
constexpr std::string_view kLimitsGroup = "Timing and limits";
constexpr std::string_view kLogGroup = "Log";

constexpr OptionRow flag_row(std::string_view name, std::string_view group, std::string_view help) {
  return {name, "", group, help, OptionRow::Kind::kTaken, true};
}

/// The rows of a group must be adjacent.
constexpr OptionRow kSupportedOptions[] = {
    {"config-file", "FILE", kMemberGroup,
     "Reads the options from a YAML or JSON file. As in etcd, all other options and their environment "
     "variables are then ignored. A security option among them stops the start."},
    {"name", "NAME", kMemberGroup, "The name of this member. It must be unique in the cluster. [default]"},
    {"data-dir", "PATH", kMemberGroup,
     "The directory for this member's data. No other member may ever use it. [./NAME.rallypoint]"},
    flag_row("group-access", kMemberGroup,
             "Lets the group of data-dir and backup-dir read them, as a backup program may need. They hold "
             "password hashes and the keys that sign tokens."),
    {"listen-client-urls", "URLS", kMemberGroup,
     "The URLs on which clients are served: http, https, unix or unixs. localhost means both IPv4 and IPv6. "
     "An address that is given with both http and https serves both. [http://127.0.0.1:2379]"},
    {"advertise-client-urls", "URLS", kMemberGroup,
     "The URLs that clients are told to use. [listen-client-urls]"},
    {"listen-peer-urls", "URLS", kMemberGroup,
     "The URLs on which the other members are served. [http://localhost:2380]"},
    {"listen-client-http-urls", "URLS", kMemberGroup,
     "Additional URLs for clients, which are not advertised. Every client URL serves both HTTP and gRPC."},
    {"listen-metrics-urls", "URLS", kMemberGroup,
     "Additional URLs that serve only /metrics, /health, /livez and /readyz."},
    flag_row("anonymous-metrics", kMemberGroup,
             "listen-metrics-urls serve this member's series without a login. Those of jobs and quotas "
             "still need one."),
    {"listen-tcpstore-urls", "RUN=URL,...", kMemberGroup,
     "Ports for PyTorch's TCPStore protocol, each for the worker store of one run. A URL is tcp://HOST:PORT "
     "or tls://HOST:PORT. tcp+strict:// refuses PyTorch before 2.2. The protocol itself has no "
     "authentication."},
    {"metrics", "basic|extensive", kMemberGroup,
     "With extensive, /metrics also reports the duration of calls (grpc_server_handling_seconds). [basic]"},
    {"cors", "ORIGINS", kMemberGroup,
     "The origins whose web pages may call this member, such as https://ops.example.com, or none. The "
     "member's own console always may. [*]"},
    {"host-whitelist", "NAMES", kMemberGroup,
     "The host names under which this member serves HTTP without TLS. IP addresses, localhost, the "
     "machine's name and the names in the member's client URLs are always served. [*]"},
    flag_row("keep-store-keys", kMemberGroup,
             "This member writes keep into each command for the worker store of attempt 0, so that those "
             "keys last until they are cleared, as in release 0.1.0."),
    {"compat", "0.2|0.3|none", kMemberGroup,
     "This member treats jobs and the folder member/ as that release did, for programs that rely on it. Give "
     "all members the same "
     "value. deploy/UPGRADES.md lists the differences. [none]"},
    flag_row("enable-v2", kMemberGroup, "With =false, this member does not serve the v2 API. [true]"),
    {"v2-deprecation", "STAGE", kMemberGroup,
     "write-only and the later stages mean --enable-v2=false. No stage deletes the v2 keys. [not-yet]"},
    flag_row("enable-grpc-gateway", kMemberGroup,
             "With =false, this member serves neither the JSON gateway nor the web console. [true]"),

    {"initial-advertise-peer-urls", "URLS", kClusterGroup,
     "The URLs that the other members are told to use. [this member's URLs in initial-cluster, or "
     "listen-peer-urls]"},
    {"initial-cluster", "NAME=URL,...", kClusterGroup,
     "All members of the cluster. Give each member the same list. [this member alone]"},
    {"initial-cluster-state", "new|existing", kClusterGroup,
     "new creates a cluster. existing joins a cluster after 'member add'. [new]"},
    {"initial-cluster-token", "TEXT", kClusterGroup,
     "Distinguishes clusters whose members have the same URLs. [etcd-cluster]"},
    flag_row("import-etcd-data", kClusterGroup,
             "Takes over the keys, leases and users that a stopped etcd has left in data-dir. The files of "
             "etcd are kept in etcd-member/. Give it to all members."),

    {"join", "HOST:PORT,...", kJoinGroup,
     "The peer addresses of some members. If the data directory is empty, this member asks to be added. With "
     "wanted-size-file and no running cluster, the first ones of this list found a cluster."},
    flag_row("allow-join", kJoinGroup,
             "Lets this member, while it leads, add members that ask to join. Give it to all members."),
    {"join-secret-file", "FILE", kJoinGroup,
     "A member that asks to join must have the same text in this file as the leader."},
    {"wanted-size-file", "FILE", kJoinGroup,
     "A file with the wanted number of members, from 1 to 9. It may change at any time. The leader removes "
     "surplus members, the last by name first, and they wait until they are wanted again."},
    {"max-learners", "N", kJoinGroup,
     "With 0, this member refuses 'member add --learner'. A larger number than 1 counts as 1. [1]"},

    {"backup-dir", "PATH", kBackupGroup,
     "Saves dated backups in this directory, and verifies each. Give it to all members. They may share the "
     "directory or have one each."},
    {"backup-interval", "TIME", kBackupGroup, "The time between two backups, such as 30m, 6h or 1d. [1h]"},
    {"backup-keep", "N", kBackupGroup,
     "The number of good backups that stay. The disk needs room for one more. Files of other clusters are "
     "never deleted. [24]"},
    {"restore-from", "FILE", kBackupGroup,
     "Restores this backup if an empty cluster would otherwise be founded: this member's directory is empty, "
     "and no other member has data. At all other starts it has no effect. Of directories of scheduled "
     "backups, the members "
     "take the newest that any of them has."},
    {"restore-bump-revision", "N", kBackupGroup,
     "Makes restore-from raise the revision by N and compact the history, so that no revision is used "
     "twice. [0]"},

    {"cert-file", "FILE", kClientTlsGroup,
     "This member's certificate, followed by any intermediate CAs. All TLS files are reloaded when they "
     "change."},
    {"key-file", "FILE", kClientTlsGroup, "The key of cert-file."},
    {"trusted-ca-file", "FILE", kClientTlsGroup,
     "Requires each client to have a certificate from one of these CAs."},
    flag_row("client-cert-auth", kClientTlsGroup,
             "Takes the common name of a client's certificate as its user name. It needs trusted-ca-file."),
    {"client-crl-file", "FILE", kClientTlsGroup, "Refuses the client certificates in this revocation list."},
    {"client-cert-allowed-cn", "NAMES", kClientTlsGroup,
     "Accepts only client certificates with one of these common names."},
    {"client-cert-allowed-hostname", "HOSTS", kClientTlsGroup,
     "Accepts only client certificates that are valid for one of these hosts."},
    flag_row("auto-tls", kClientTlsGroup,
             "Makes a self-signed certificate in DATA-DIR/fixtures/client if cert-file is not set."),
    {"tcpstore-psk-file", "FILE", kClientTlsGroup,
     "TCPStore ports with tls:// use this pre-shared key of 32 to 256 bytes in place of certificates."},

    {"peer-cert-file", "FILE", kPeerTlsGroup,
     "This member's certificate for the other members, followed by any intermediate CAs."},
    {"peer-key-file", "FILE", kPeerTlsGroup, "The key of peer-cert-file."},
    {"peer-trusted-ca-file", "FILE", kPeerTlsGroup,
     "Requires the other members to have a certificate from one of these CAs, in both directions."},
    flag_row("peer-client-cert-auth", kPeerTlsGroup, "Refuses to start without peer-trusted-ca-file."),
    {"peer-client-cert-file", "FILE", kPeerTlsGroup,
     "A separate certificate for the connections that this member opens. [peer-cert-file]"},
    {"peer-client-key-file", "FILE", kPeerTlsGroup, "The key of peer-client-cert-file."},
    {"peer-crl-file", "FILE", kPeerTlsGroup, "Refuses the member certificates in this revocation list."},
    {"peer-cert-allowed-cn", "NAMES", kPeerTlsGroup,
     "Accepts connections only from certificates with one of these common names."},
    {"peer-cert-allowed-hostname", "HOSTS", kPeerTlsGroup,
     "Accepts connections only from certificates that are valid for one of these hosts."},
    flag_row("peer-skip-client-san-verification", kPeerTlsGroup,
             "Accepts a member that connects from an address which its certificate does not name, for "
             "example through NAT."),
    flag_row("peer-auto-tls", kPeerTlsGroup,
             "Makes a self-signed certificate if peer-cert-file is not set. Traffic is encrypted, but "
             "members are not verified."),

    {"tls-min-version", "VERSION", kAllTlsGroup, "The lowest version: TLS1.2 or TLS1.3. [TLS1.2]"},
    {"tls-max-version", "VERSION", kAllTlsGroup, "The highest version. [TLS1.3]"},
    {"cipher-suites", "LIST", kAllTlsGroup,
     "The IANA names of the cipher suites for TLS 1.2. Those of TLS 1.3 are always on. [ECDHE with AES-GCM "
     "or ChaCha20]"},
    {"self-signed-cert-validity", "YEARS|TIME", kAllTlsGroup,
     "The time for which the certificates of auto-tls and peer-auto-tls are valid, rounded up to years. [1]"},

    {"auth-token", "TYPE", kAuthGroup,
     "The kind of tokens: simple, or jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=5m,audience=NAME. "
     "[simple]"},
    {"auth-token-ttl", "SECONDS|TIME", kAuthGroup, "The time for which a simple token is valid. [5m]"},
    {"bcrypt-cost", "N", kAuthGroup,
     "The cost of password hashes, from 4 to 31. Each step doubles the time of a login. [10]"},
    {"root-password-file", "FILE", kAuthGroup,
     "Gives the user root the password in this file, at each start and when the file changes, and "
     "enables authentication. While that is off, it serves no client. Give it to all members."},
    {"metrics-password-file", "FILE", kAuthGroup,
     "The same for the user metrics, but it does not enable authentication. That user is created with the "
     "role metrics, which can read the training jobs and no other keys."},
    {"audit-log", "FILE", kAuthGroup, "Records who did what from which address, without values or secrets."},

    {"heartbeat-interval", "MS|TIME", kLimitsGroup,
     "The time between the leader's heartbeats. Choose about the round-trip time between members. [100ms]"},
    {"election-timeout", "MS|TIME", kLimitsGroup,
     "Members start an election after this time without a message from the leader. It must be at least 5 "
     "heartbeats. If it is not set, followers replace a silent leader sooner: after 600 ms or 6 heartbeats, "
     "whichever is longer, up to the default. [1s]"},
    {"snapshot-count", "N", kLimitsGroup,
     "The log is truncated after this many entries, except for what --catch-up-log-bytes keeps. [10000]"},
    {"catch-up-log-bytes", "SIZE", kLimitsGroup,
     "The leader keeps so much of the log on its disk for a member that is away. A member that has missed "
     "more gets a snapshot. [the size of the data, or 0 if that is below 17 MB]"},
    {"max-request-bytes", "SIZE", kLimitsGroup,
     "The largest request of a client after decoding. More than 32MiB counts as 32MiB. [1.5MiB]"},
    {"quota-backend-bytes", "SIZE", kLimitsGroup,
     "The limit for the keys and values of all revisions. Above it, puts fail until space is freed. The "
     "v2 tree and the jobs that have not ended may each take as much again. A negative number means no "
     "limit. [2GiB]"},
    {"max-txn-ops", "N", kLimitsGroup,
     "The most operations in each list of a transaction. More than 100000 counts as 100000. [128]"},
    {"watch-progress-notify-interval", "TIME", kLimitsGroup,
     "The time between progress notifications of an idle watch, such as 5s. [10m]"},
    {"memory-bytes", "SIZE", kLimitsGroup,
     "The memory of this member, at least 64MiB. Caches, requests and answers get shares of it. It does not "
     "limit the stored data. [the limit of the cgroup, or the memory of the machine]"},
    {"threads", "N", kLimitsGroup,
     "The number of threads that may be busy at once. With 1 or 2, one thread serves clients, peers and "
     "Raft. With more, clients get N - 1 threads, at most 8, and large reads N, at most 16. The disk and "
     "other slow work always have further threads. [the cores that the CPU affinity and quota allow]"},
    {"max-client-connections", "N", kLimitsGroup,
     "The most open client connections. Further ones are refused. [20000]"},
    {"max-concurrent-streams", "N", kLimitsGroup,
     "The most concurrent gRPC calls on one connection. [10000]"},
    {"grpc-keepalive-interval", "TIME", kLimitsGroup,
     "A gRPC client is pinged after this time of silence. 0s turns this off. [2h]"},
    {"grpc-keepalive-timeout", "TIME", kLimitsGroup,
     "The connection is closed if the client does not answer the ping within this time. [20s]"},
    {"auto-compaction-mode", "periodic|revision", kLimitsGroup,
     "Whether auto-compaction-retention is a time or a number of revisions. [periodic]"},
    {"auto-compaction-retention", "VALUE", kLimitsGroup,
     "The history to keep: a time such as 10m or 7d, a number of hours, or a number of revisions. 0 keeps "
     "all. "
     "[0]"},

    {"log-level", "LEVEL", kLogGroup, "One of debug, info, warn and error. [info]"},
    {"log-outputs", "LIST", kLogGroup, "Where the log goes: stderr, stdout or the paths of files. [stderr]"},
    {"log-format", "console|json", kLogGroup,
     "With json, each line is an object with etcd's fields level, ts and msg. [console]"},
    {"warning-apply-duration", "TIME", kLogGroup,
     "A request that takes longer to apply is logged with its key and its caller. [100ms]"},
    {"warning-unary-request-duration", "TIME", kLogGroup,
     "The same for the time from the arrival of a request to its answer. [300ms]"},

    {"experimental-watch-progress-notify-interval", "TIME", "",
     "The same as watch-progress-notify-interval."},
    {"experimental-warning-apply-duration", "TIME", "", "The same as warning-apply-duration."},
    {"experimental-warning-unary-request-duration", "TIME", "",
     "The same as warning-unary-request-duration."},
    {"experimental-max-learners", "N", "", "The same as max-learners."},
    flag_row("experimental-peer-skip-client-san-verification", "",
             "The same as peer-skip-client-san-verification."),
};

constexpr const char* kIgnoredFlags[] = {"pre-vote",
                                         "enable-pprof",
                                         "debug",
                                         "initial-election-tick-advance",
                                         "socket-reuse-port",
                                         "socket-reuse-address",
                                         "memory-mlock",
                                         "enable-log-rotation",
                                         "enable-distributed-tracing",
                                         "discovery-insecure-transport",
                                         "discovery-insecure-skip-tls-verify"};
constexpr const char* kIgnoredOptions[] = {"downgrade-check-time",
                                           "distributed-tracing-address",
                                           "distributed-tracing-instance-id",
                                           "distributed-tracing-sampling-rate",
                                           "distributed-tracing-service-name",
                                           "logger",
                                           "grpc-keepalive-min-time",
                                           "feature-gates",
                                           "max-snapshots",
                                           "max-wals",
                                           "backend-batch-interval",
                                           "backend-batch-limit",
                                           "corrupt-check-time",
                                           "compact-hash-check-time",
                                           "compaction-batch-limit",
                                           "compaction-sleep-interval",
                                           "snapshot-catchup-entries",
                                           "raft-read-timeout",
                                           "raft-write-timeout",
                                           "log-rotation-config-json",
                                           "log-package-levels",
                                           "backend-bbolt-freelist-type",
                                           "bootstrap-defrag-threshold-megabytes",
                                           "proxy-failure-wait",
                                           "proxy-refresh-interval",
                                           "proxy-dial-timeout",
                                           "proxy-write-timeout",
                                           "proxy-read-timeout",
                                           "discovery-fallback",
                                           "discovery-cacert",
                                           "discovery-cert",
                                           "discovery-key",
                                           "discovery-user",
                                           "discovery-password",
                                           "discovery-dial-timeout",
                                           "discovery-request-timeout",
                                           "discovery-keepalive-time",
                                           "discovery-keepalive-timeout"};

bool is_security_option(const OptionRow& row) {
  for (const char* name : {"cors", "host-whitelist", "join-secret-file"})
    if (row.name == name) return true;
  // A member without these is not more open.
  for (const char* name : {"peer-skip-client-san-verification", "self-signed-cert-validity", "bcrypt-cost"})
    if (row.name == name) return false;
  return row.group == kClientTlsGroup || row.group == kPeerTlsGroup || row.group == kAllTlsGroup ||
         row.group == kAuthGroup;
}

/// Adds etcd's other options, so that a start script for etcd either works or is told why it does not.
std::vector<OptionRow> make_table() {
  using Kind = OptionRow::Kind;
  std::vector<OptionRow> table(std::begin(kSupportedOptions), std::end(kSupportedOptions));
  for (OptionRow& row : table) row.is_security = is_security_option(row);
  for (const char* name : kIgnoredFlags) table.push_back({name, "", "", "", Kind::kIgnored, true});
  for (const char* name : kIgnoredOptions) table.push_back({name, "VALUE", "", "", Kind::kIgnored, false});
  table.push_back(
      {"wal-dir", "PATH", "", "only an import looks there, for the log of etcd", Kind::kIgnored, false});
  table.push_back({"force-new-cluster", "", "", "run 'rallypoint recover' on a surviving member instead",
                   Kind::kRefused, true});
  table.push_back(
      {"unsafe-no-fsync", "", "", "acknowledged writes would be lost in a crash", Kind::kRefused, true});
  for (const char* name : {"discovery", "discovery-srv", "discovery-srv-name", "discovery-proxy",
                           "discovery-token", "discovery-endpoints"})
    table.push_back({name, "VALUE", "", "members can't be discovered, list them in --initial-cluster",
                     Kind::kRefused, false});
  // Existing deployments set these, so they must not stop a member.
  table.push_back(
      {"proxy", "VALUE", "", "this process is always a member, never a proxy", Kind::kIgnored, false});
  table.push_back({"strict-reconfig-check", "", "",
                   "a change of the members that would lose the quorum is always refused", Kind::kIgnored,
                   true});
  for (const char* name : {"client-cert-file", "client-key-file"})
    table.push_back(
        {name, "FILE", "", "a member never connects to its own client port", Kind::kIgnored, false});
  return table;
}

}  // namespace

const std::vector<OptionRow>& option_table() {
  static const std::vector<OptionRow> table = make_table();
  return table;
}

const OptionRow* find_option(std::string_view name) {
  for (const OptionRow& row : option_table())
    if (row.name == name) return &row;
  return nullptr;
}

std::string_view help_intro() {
  return "rallypoint: a replicated store with etcd's v3 and v2 APIs, and a rendezvous for torchrun.\n"
         "Without a command it starts a server, which is one member of a cluster. By default it serves\n"
         "127.0.0.1:2379 and keeps its data in ./default.rallypoint.\n"
         "With a command, such as `rallypoint status`, it is a client. `rallypoint help` lists the "
         "commands.\n"
         "Each option is also an environment variable: --data-dir is RALLYPOINT_DATA_DIR or ETCD_DATA_DIR.\n"
         "A SIZE is written like 8GiB, 512Mi, 1.5GB or 4096, and a TIME like 100ms, 10m or 1d12h.\n"
         "RALLYPOINT_ROOT_PASSWORD or ETCD_ROOT_PASSWORD enables authentication in a new cluster.\n"
         "RALLYPOINT_EXIT_WITH_PARENT=1 stops the server when the process that started it ends.";
}

std::string_view help_examples() {
  return R"(Examples:
  One member:
    rallypoint --data-dir /tmp/one &
    curl http://127.0.0.1:2379/v2/keys/greeting -XPUT -d value=hello
    curl http://127.0.0.1:2379/

  Three members on this machine (each in its own terminal, N = 1, 2, 3):
    rallypoint --name nN --data-dir /tmp/nN \
      --listen-client-urls http://127.0.0.1:N2379 --listen-peer-urls http://127.0.0.1:N2380 \
      --initial-cluster n1=http://127.0.0.1:12380,n2=http://127.0.0.1:22380,n3=http://127.0.0.1:32380

  On three machines, use their own addresses, such as http://10.0.0.1:2379.

  Create certificates for TLS, and print the options that use them:
    rallypoint certs create --member n1=10.0.0.1 --member n2=10.0.0.2 --member n3=10.0.0.3

  Restore a snapshot on one member, or on each of --initial-cluster. Then start with the same options:
    rallypoint snapshot restore FILE --data-dir /tmp/new --initial-advertise-peer-urls http://10.0.0.1:2380

  Use it with torchrun:
    torchrun --nnodes=2 --nproc_per_node=1 --rdzv_backend=etcd-v2 \
      --rdzv_endpoint=127.0.0.1:12379 --rdzv_id=job1 train.py

  Let PyTorch's EtcdServer start it:
    TORCHELASTIC_ETCD_BINARY_PATH=$(which rallypoint) python3 ...
)";
}

}  // namespace rallypoint::server
