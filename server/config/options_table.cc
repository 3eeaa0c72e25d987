#include "server/config/options_table.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kNode = "This node";
constexpr std::string_view kCluster = "Cluster (read once, when the data directory is empty)";
constexpr std::string_view kTuning = "Timing and limits";
constexpr std::string_view kLog = "Log";

constexpr std::string_view kNoTls = "TLS is not there yet, traffic would go in the clear";

std::vector<OptionRow> make_table() {
  using Kind = OptionRow::Kind;
  std::vector<OptionRow> table = {
      {"config-file", "FILE", kNode, "A YAML or JSON file whose keys are these options. As in etcd, all other options and their environment variables are then ignored."},
      {"name", "NAME", kNode, "Name of this member, unique in the cluster. [default]"},
      {"data-dir", "PATH", kNode, "Where this member keeps its data. One directory belongs to one member for ever. [./NAME.rallypoint]"},
      {"listen-client-urls", "URLS", kNode, "Where clients are served; several with commas. localhost listens on IPv4 and IPv6, unix://PATH on a Unix socket. [http://127.0.0.1:2379]"},
      {"advertise-client-urls", "URLS", kNode, "What clients are told to connect to. [what is listened on]"},
      {"metrics", "basic|extensive", kNode, "extensive: /metrics tells how long calls take, too (grpc_server_handling_seconds). [basic]"},
      {"listen-metrics-urls", "URLS", kNode, "Where /metrics, /health, /livez and /readyz are served besides. [only with the clients]"},
      {"listen-tcpstore-urls", "RUN=URL,...", kNode, "Where torch's TCPStore protocol is spoken, each port for one run's worker store; tcp://HOST:PORT, tcp+strict:// refuses torch before 2.2. Without any authentication, as the protocol is. [none]"},
      {"cors", "ORIGINS", kNode, "Whose web pages may call this node from a browser, e.g. http://console:8080; several with commas. [*: all]"},
      {"listen-peer-urls", "URLS", kNode, "Where the other members are served. [http://localhost:2380]"},
      {"initial-advertise-peer-urls", "URLS", kCluster, "What the other members are told to connect to. [this member's part of initial-cluster, else what is listened on]"},
      {"initial-cluster", "NAME=URL,...", kCluster, "All members that found the cluster, the same text on each. [this member alone]"},
      {"initial-cluster-state", "new|existing", kCluster, "new: found a cluster; existing: join one, after its members were told of this one. [new]"},
      {"initial-cluster-token", "TEXT", kCluster, "Keeps clusters apart whose members have equal URLs. [etcd-cluster]"},
      {"heartbeat-interval", "MS", kTuning, "A leader speaks at least this often. About the round-trip time between members. [100]"},
      {"election-timeout", "MS", kTuning, "Without a word from the leader for so long, members elect. At least 5 heartbeats. [1000]"},
      {"snapshot-count", "N", kTuning, "The log is cut after so many entries; a member that is further behind gets a snapshot. [10000]"},
      {"max-request-bytes", "BYTES", kTuning, "Largest request of a client after decoding, at most 32 MiB. [1572864]"},
      {"quota-backend-bytes", "BYTES", kTuning, "Keys and values of all versions; beyond it nothing is stored until space is free; negative = no bound. [2147483648]"},
      {"max-txn-ops", "N", kTuning, "Operations in each list of a transaction. [128]"},
      {"watch-progress-notify-interval", "TIME", kTuning, "Between progress notes of a quiet watch, e.g. 5s. [10m]"},
      {"experimental-watch-progress-notify-interval", "TIME", "", "etcd's older name of watch-progress-notify-interval."},
      {"max-client-connections", "N", kTuning, "Client connections at a time; more are refused. [20000]"},
      {"max-concurrent-streams", "N", kTuning, "gRPC calls at a time on one connection. [10000]"},
      {"grpc-keepalive-interval", "TIME", kTuning, "A gRPC client that is silent for so long is asked whether it is there; 0s = never. [2h]"},
      {"grpc-keepalive-timeout", "TIME", kTuning, "If it does not answer within this, its connection is closed. [20s]"},
      {"auto-compaction-mode", "periodic|revision", kTuning, "What auto-compaction-retention counts: time, or revisions. [periodic]"},
      {"auto-compaction-retention", "VALUE", kTuning, "History that is kept: a time such as 10m (a plain number: hours), or so many revisions. [0: all of it]"},
      {"log-level", "LEVEL", kLog, "debug, info, warn or error. [info]"},
      {"log-outputs", "LIST", kLog, "stderr, stdout or files, with commas. [stderr]"},
      {"enable-v2", "", kNode, "Accepted for etcd's sake: the v2 API is always on.", Kind::kTaken, true},
  };
  // etcd's other options. A start script made for etcd shall work, or be told why not.
  const auto ignored_flags = {"pre-vote", "enable-pprof", "strict-reconfig-check", "enable-grpc-gateway", "debug",
                              "initial-election-tick-advance", "socket-reuse-port", "socket-reuse-address",
                              "memory-mlock", "enable-log-rotation", "enable-distributed-tracing", "peer-skip-client-san-verification",
                              "discovery-insecure-transport", "discovery-insecure-skip-tls-verify"};
  for (const char* name : ignored_flags) table.push_back({name, "", "", "", Kind::kIgnored, true});
  const auto ignored = {"wal-dir", "downgrade-check-time", "distributed-tracing-address", "distributed-tracing-instance-id",
                        "distributed-tracing-sampling-rate", "distributed-tracing-service-name",
                        "auth-token", "auth-token-ttl", "bcrypt-cost", "logger", "log-format", "cipher-suites",
                        "tls-min-version", "tls-max-version", "grpc-keepalive-min-time", "host-whitelist",
                        "feature-gates", "max-learners", "max-snapshots",
                        "max-wals", "backend-batch-interval", "backend-batch-limit", "corrupt-check-time",
                        "compact-hash-check-time", "compaction-batch-limit", "compaction-sleep-interval",
                        "warning-apply-duration", "warning-unary-request-duration", "snapshot-catchup-entries",
                        "raft-read-timeout", "raft-write-timeout", "self-signed-cert-validity", "log-rotation-config-json",
                        "log-package-levels", "v2-deprecation", "backend-bbolt-freelist-type",
                        "bootstrap-defrag-threshold-megabytes", "proxy-failure-wait", "proxy-refresh-interval",
                        "proxy-dial-timeout", "proxy-write-timeout", "proxy-read-timeout", "discovery-fallback",
                        "discovery-cacert", "discovery-cert", "discovery-key", "discovery-user", "discovery-password",
                        "discovery-dial-timeout", "discovery-request-timeout", "discovery-keepalive-time", "discovery-keepalive-timeout"};
  for (const char* name : ignored) table.push_back({name, "VALUE", "", "", Kind::kIgnored, false});
  const auto tls_flags = {"client-cert-auth", "auto-tls", "peer-client-cert-auth", "peer-auto-tls"};
  for (const char* name : tls_flags) table.push_back({name, "", "", kNoTls, Kind::kRefused, true});
  const auto tls = {"cert-file", "key-file", "trusted-ca-file", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file",
                    "client-crl-file", "peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname", "client-cert-allowed-hostname",
                    "client-cert-file", "client-key-file"};
  for (const char* name : tls) table.push_back({name, "FILE", "", kNoTls, Kind::kRefused, false});
  table.push_back({"force-new-cluster", "", "", "a member can't leave its cluster behind this way", Kind::kRefused, true});
  table.push_back({"unsafe-no-fsync", "", "", "what was acknowledged would be lost in a crash", Kind::kRefused, true});
  for (const char* name : {"discovery", "discovery-srv", "discovery-srv-name", "discovery-proxy", "discovery-token", "discovery-endpoints"})
    table.push_back({name, "VALUE", "", "members can't be discovered, list them in --initial-cluster", Kind::kRefused, false});
  // Existing deployments set these, so they must neither stop a member nor open a port.
  table.push_back({"proxy", "VALUE", "", "this process is always a member, never a proxy", Kind::kIgnored, false});
  table.push_back({"listen-client-http-urls", "VALUE", "", "add its URLs to --listen-client-urls, which serve both HTTP and gRPC", Kind::kIgnored, false});
  // In etcd too, these have an effect only together with TLS options that are refused above.
  for (const char* name : {"peer-client-cert-file", "peer-client-key-file", "client-cert-allowed-cn"})
    table.push_back({name, "VALUE", "", "connections are not encrypted", Kind::kIgnored, false});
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
  return "rallypoint: a replicated store that speaks etcd's v3 and v2 APIs, for PyTorch Elastic and others.\n"
         "Without options it runs one node for clients on 127.0.0.1:2379, its data in ./default.rallypoint.\n"
         "Each option can also stand in the environment: --data-dir is ETCD_DATA_DIR or RALLYPOINT_DATA_DIR\n"
         "(the command line wins). RALLYPOINT_EXIT_WITH_PARENT=1 ends the node with the process that started it.\n"
         "With a command it is a client (rallypoint put greeting hello): rallypoint help lists the commands.";
}

std::string_view help_examples() {
  return R"(Examples:
  One node, and a look at it:
    rallypoint --data-dir /tmp/one &
    curl http://127.0.0.1:2379/v2/keys/greeting -XPUT -d value=hello
    curl http://127.0.0.1:2379/

  Three nodes on this machine (each in its own terminal, N = 1, 2, 3):
    rallypoint --name nN --data-dir /tmp/nN \
      --listen-client-urls http://127.0.0.1:N2379 --listen-peer-urls http://127.0.0.1:N2380 \
      --initial-cluster n1=http://127.0.0.1:12380,n2=http://127.0.0.1:22380,n3=http://127.0.0.1:32380

  On three machines: the same with their own addresses, http://10.0.0.1:2379 and so on.

  A cluster of one from what snapshot save wrote; start it with the same options, then add members:
    rallypoint snapshot restore FILE --data-dir /tmp/new --initial-advertise-peer-urls http://10.0.0.1:2380

  torchrun over it:
    torchrun --nnodes=2 --nproc_per_node=1 --rdzv_backend=etcd-v2 \
      --rdzv_endpoint=127.0.0.1:12379 --rdzv_id=job1 train.py

  As the store that PyTorch's EtcdServer starts by itself:
    TORCHELASTIC_ETCD_BINARY_PATH=$(which rallypoint) python3 ...
)";
}

}  // namespace rallypoint::server
