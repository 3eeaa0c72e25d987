#include "server/clients/api/metrics.h"

#include <google/protobuf/descriptor.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <fstream>

#include "raft/base/reason.h"
#include "server/clients/api/health_pages.h"
#include "server/clients/api/text.h"
#include "server/common/config/options.h"
#include "server/common/obs/logging.h"
#include "server/common/obs/metrics_page.h"
#include "server/common/obs/work_times.h"
#include "server/clients/rpc/net_loop.h"
#include "server/clients/rpc/rpc.h"
#include "server/common/system/descriptors.h"

namespace rallypoint::server {
namespace {

void append_process(MetricsPage& page, const ClusterView& view) {
  rusage usage{};
  getrusage(RUSAGE_SELF, &usage);
  const auto seconds = [](const timeval& time) { return double(time.tv_sec) + double(time.tv_usec) / 1e6; };
  page.counter("process_cpu_seconds_total", seconds(usage.ru_utime) + seconds(usage.ru_stime),
               "Total user and system CPU time spent in seconds.");
  uint64_t total_pages = 0, resident_pages = 0;
  std::ifstream("/proc/self/statm") >> total_pages >> resident_pages;
  const auto page_bytes = static_cast<double>(sysconf(_SC_PAGESIZE));
  page.gauge("process_resident_memory_bytes", double(resident_pages) * page_bytes, "Resident memory size in bytes.");
  page.gauge("process_virtual_memory_bytes", double(total_pages) * page_bytes, "Virtual memory size in bytes.");
  const size_t open_files = count_open_descriptors();
  for (const char* name : {"process_open_fds", "os_fd_used"}) page.gauge(name, double(open_files), "Number of open file descriptors.");
  rlimit files{};
  getrlimit(RLIMIT_NOFILE, &files);
  for (const char* name : {"process_max_fds", "os_fd_limit"}) page.gauge(name, double(files.rlim_cur), "Maximum number of open file descriptors.");
  page.gauge("process_start_time_seconds", double(view.start_unix_ns) / 1e9,
             "Start time of the process since unix epoch in seconds.");
}

/// Under the names of go-grpc-prometheus, which etcd uses.
void append_rpcs(MetricsPage& page, const RpcTable& rpcs) {
  const auto labels = [](const RpcMethod& method) {
    const size_t slash = method.path.rfind('/');
    const char* type = method.client_streams ? (method.server_streams ? "bidi_stream" : "client_stream") : method.server_streams ? "server_stream" : "unary";
    return "grpc_method=\"" + std::string(method.path.substr(slash + 1)) + "\",grpc_service=\"" + std::string(method.path.substr(1, slash - 1)) +
           "\",grpc_type=\"" + type + "\"";
  };
  const auto each = [&](const char* name, const char* help, auto count) {
    page.describe(name, "counter", help);
    for (const auto& method : rpcs.methods()) page.value(name, double(count(*method, *method->counts)), "{" + labels(*method) + "}");
  };
  each("grpc_server_started_total", "RPCs started on the server.", [](const RpcMethod&, const RpcCounts& counts) { return counts.started.load(); });
  each("grpc_server_msg_received_total", "Messages received on the server.",
       [](const RpcMethod& method, const RpcCounts& counts) { return method.client_streams ? counts.received.load() : counts.started.load(); });
  each("grpc_server_msg_sent_total", "Messages sent by the server.",
       [](const RpcMethod& method, const RpcCounts& counts) { return method.server_streams ? counts.sent.load() : counts.ended[0].load(); });
  uint64_t unary = 0, streams = 0;
  for (const auto& method : rpcs.methods())
    if (method->path.starts_with("/etcdserverpb.")) (method->client_streams || method->server_streams ? streams : unary) += method->counts->started;
  page.describe("etcd_server_client_requests_total", "counter", "Client requests, by type.");
  page.value("etcd_server_client_requests_total", double(unary), "{client_api_version=\"unknown\",type=\"unary\"}");
  page.value("etcd_server_client_requests_total", double(streams), "{client_api_version=\"unknown\",type=\"stream\"}");
  page.describe("grpc_server_handled_total", "counter", "RPCs completed on the server, by status code.");
  bool is_timed = false;
  for (const auto& method : rpcs.methods()) {
    is_timed |= method->counts->is_timed;
    for (size_t code = 0; code < RpcCounts::kCodes; ++code)
      if (const uint64_t count = method->counts->ended[code]; count != 0 || code == 0)
        page.value("grpc_server_handled_total", double(count), "{grpc_code=\"" + std::string(code_name(static_cast<Code>(code))) + "\"," + labels(*method) + "}");
  }
  if (!is_timed) return;
  page.describe("grpc_server_handling_seconds", "histogram", "From the start of an RPC to its end; --metrics extensive.");
  for (const auto& method : rpcs.methods()) page.histogram("grpc_server_handling_seconds", method->counts->took.picture(), labels(*method));
}

/// As in etcd, a series appears with its first request. The other labels must bring their commas.
void append_by_success(MetricsPage& page, const std::string& name, const HistogramsBySuccess& histograms, const std::string& labels_before,
                       const std::string& labels_after = "") {
  for (const bool is_ok : {false, true})
    if (const Histogram::Picture picture = histograms[is_ok].picture(); picture.count() != 0)
      page.histogram(name, picture, labels_before + metric_label("success", is_ok ? "true" : "false") + labels_after);
}

/// etcd times the requests that read keys or go through its log, and names each after its message.
std::string request_type_of(const RpcMethod& method) {
  for (const std::string_view start : {"KV/", "Auth/", "Lease/LeaseGrant", "Lease/LeaseRevoke", "Maintenance/Alarm"})
    if (method.path.starts_with("/etcdserverpb." + std::string(start))) return std::string(method.request->name().substr(0, method.request->name().rfind("Request")));
  return "";
}

void append_durations(MetricsPage& page, const ClusterView& view, const RpcTable& rpcs) {
  const std::string requests = "etcd_server_request_duration_seconds";
  page.describe(requests, "histogram", "From the arrival of a request of etcd's v3 API to its answer.");
  for (const auto& method : rpcs.methods()) {
    const std::string type = request_type_of(*method);
    if (type.empty()) continue;
    append_by_success(page, requests, method->counts->answers, "", "," + metric_label("type", type));
    append_by_success(page, requests, method->counts->read_only_txns, "", "," + metric_label("type", "ReadonlyTxn"));
  }
  for (const auto& [name, path] : {std::pair{"etcd_mvcc_hash_duration_seconds", "/etcdserverpb.Maintenance/Hash"},
                                   std::pair{"etcd_mvcc_hash_rev_duration_seconds", "/etcdserverpb.Maintenance/HashKV"}}) {
    const RpcMethod* method = rpcs.find(path);
    if (method == nullptr) continue;
    page.describe(name, "histogram", "From the request for a hash to its answer.");
    page.histogram(name, method->counts->answers[true].picture());
  }
  page.gauge("etcd_disk_defrag_inflight", view.is_defragmenting, "Whether this member is being defragmented.");
  page.describe("etcd_disk_backend_defrag_duration_seconds", "histogram", "How long the defragmentations took.");
  page.histogram("etcd_disk_backend_defrag_duration_seconds", view.defragmentations);
  if (view.work_times == nullptr) return;
  const std::string applies = "etcd_server_apply_duration_seconds";
  page.describe(applies, "histogram", "How long this member took to apply a committed write.");
  for (size_t i = 0; i < std::size(kApplyLabels); ++i)
    append_by_success(page, applies, view.work_times->applies[i], metric_label("op", kApplyLabels[i].op) + ",", "," + metric_label("version", kApplyLabels[i].version));
  page.describe("etcd_server_range_duration_seconds", "histogram", "How long this member took to execute a range, without its wait for the leader.");
  append_by_success(page, "etcd_server_range_duration_seconds", view.work_times->ranges, "");
}

void append_network(MetricsPage& page, const ClusterView& view, const HttpCounters& counters) {
  page.counter("etcd_network_client_grpc_received_bytes_total", double(counters.grpc_bytes_received.load()), "Bytes received from grpc clients.");
  page.counter("etcd_network_client_grpc_sent_bytes_total", double(counters.grpc_bytes_sent.load()), "Bytes sent to grpc clients.");
  const auto each = [&](const char* name, const char* label, const char* help, uint64_t PeerView::*count) {
    page.describe(name, "counter", help);
    for (const PeerView& peer : view.peers) page.value(name, double(peer.*count), "{" + std::string(label) + "=\"" + to_hex(peer.id) + "\"}");
  };
  each("etcd_network_peer_sent_bytes_total", "To", "Bytes sent to a member.", &PeerView::sent_bytes);
  each("etcd_network_peer_received_bytes_total", "From", "Bytes received from a member.", &PeerView::received_bytes);
  each("etcd_network_peer_sent_failures_total", "To", "Messages for a member that could not be sent.", &PeerView::not_sent);
  page.describe("etcd_network_peer_round_trip_time_seconds", "histogram", "From a leader's heartbeat to the follower's answer; leaders only.");
  for (const FollowerView& follower : view.followers)
    page.histogram("etcd_network_peer_round_trip_time_seconds", follower.round_trips, "To=\"" + to_hex(follower.id) + "\"");
  page.describe("etcd_network_disconnected_peers_total", "counter", "How often this member has lost its link to another.");
  for (const PeerView& peer : view.peers)
    page.value("etcd_network_disconnected_peers_total", double(peer.disconnections), "{" + metric_label("Local", to_hex(view.member_id)) + "," + metric_label("Remote", to_hex(peer.id)) + "}");
  size_t active = 0;
  for (const Member& member : view.members) active += member.id != view.member_id && view.is_connected_to(member.id);
  page.gauge("etcd_network_active_peers", double(active), "Other members that answer on this member's links.");
  page.describe("etcd_network_known_peers", "gauge", "1 for each member of the cluster, and 0 for each that was removed.");
  const auto add_known = [&](uint64_t id, bool is_member) {
    page.value("etcd_network_known_peers", is_member, "{" + metric_label("Local", to_hex(view.member_id)) + "," + metric_label("Remote", to_hex(id)) + "}");
  };
  for (const Member& member : view.members) add_known(member.id, true);
  for (const uint64_t id : view.removed_members) add_known(id, false);
}

void append_memory(MetricsPage& page, const MemoryPools& pools) {
  const MemoryPlan& plan = pools.plan;
  page.describe("rallypoint_memory_bytes", "gauge", "The parts of --memory-bytes, and how much of the pools clients use.");
  const auto add = [&](const char* part, const char* kind, size_t bytes) {
    page.value("rallypoint_memory_bytes", double(bytes), "{" + metric_label("kind", kind) + "," + metric_label("part", part) + "}");
  };
  const auto add_pool = [&](const char* part, auto... pool) {
    add(part, "limit", (plan[pool].bytes + ...));
    add(part, "used", (pools.used(pool) + ...));
  };
  add_pool("receiving", Pool::kReceiving);
  add_pool("waiting", Pool::kWaiting);
  add_pool("answers", Pool::kAnswers, Pool::kBuilding);
  add("caches", "limit", plan.block_cache_bytes + plan.row_cache_bytes + plan.log_bytes);
  add("state", "limit", plan.state_bytes());
}

void append_store(MetricsPage& page, const ClusterView& view) {
  const StoreView& store = view.store;
  // Etcd's quota is on the database's size, and the alerts compare the two; ours is on what the keys need, whatever the disk holds.
  page.gauge("etcd_mvcc_db_total_size_in_bytes", double(std::max(view.db_bytes, view.db_bytes_in_use)), "Bytes of the database, with the space that defrag would free. It is at least the size in use.");
  page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", double(view.db_bytes_in_use), "Bytes of keys and values of all versions: what the quota counts.");
  page.gauge("rallypoint_db_live_bytes", double(store.newest_bytes), "Of the bytes that the quota counts, those of the present version of each key.");
  page.gauge("rallypoint_db_bytes", double(view.db_bytes), "Bytes of the database, on disk and in memory.");
  page.counter("rallypoint_state_checks_total", double(view.state_checks), "Background checks that read all stored data and found it intact.");
  page.gauge("rallypoint_state_checked_timestamp_seconds", double(view.state_checked_unix_ns) / 1e9, "When all stored data was last found intact, by a check or at the start.");
  if (view.backup_interval.us != 0) {
    const int64_t age_ns = std::chrono::system_clock::now().time_since_epoch() / std::chrono::nanoseconds(1) - view.newest_backup_unix_ns;
    page.gauge("rallypoint_backup_age_seconds", double(age_ns) / 1e9,
               "The age of the newest good backup in this member's --backup-dir. Without one, it counts from 1970.");
    page.gauge("rallypoint_backup_interval_seconds", double(view.backup_interval.us) / 1e6, "The time between scheduled backups.");
  }
  page.gauge("etcd_server_quota_backend_bytes", double(view.quota_bytes), "Quota in bytes.");
  page.counter("etcd_mvcc_put_total", double(store.puts), "Puts seen by this member.");
  page.counter("etcd_mvcc_delete_total", double(store.deletes), "Deletes seen by this member.");
  page.counter("etcd_mvcc_range_total", double(store.ranges), "Ranges seen by this member.");
  page.counter("etcd_mvcc_txn_total", double(store.txns), "Transactions seen by this member.");
  // Zabbix's template reads this name, which etcd 3.5 has too.
  page.counter("etcd_debugging_mvcc_range_total", double(store.ranges), "The older name of etcd_mvcc_range_total.");
  page.counter("etcd_debugging_mvcc_db_compaction_keys_total", double(store.compacted_rows), "Old versions of keys that compactions have deleted.");
  page.gauge("etcd_debugging_mvcc_db_compaction_last", double(store.compacted_unix_ns) / 1e9, "The Unix time of the last compaction. It is 0 after a start.");
  page.gauge("etcd_debugging_mvcc_keys_total", double(store.keys), "Keys that exist.");
  page.gauge("etcd_debugging_mvcc_current_revision", double(store.revision), "The current revision of the store.");
  page.gauge("etcd_debugging_mvcc_compact_revision", double(store.compacted), "The revision of the last compaction.");
  page.gauge("etcd_debugging_mvcc_watch_stream_total", double(store.watch_streams), "Watch streams.");
  page.gauge("etcd_debugging_mvcc_watcher_total", double(store.watchers), "Watchers.");
  page.gauge("etcd_debugging_mvcc_slow_watcher_total", double(store.slow_watchers), "Watchers that are behind.");
  page.counter("etcd_debugging_mvcc_events_total", double(store.events), "Events sent by this member.");
  page.gauge("etcd_debugging_mvcc_pending_events_total", double(store.pending_events), "Events that are queued for watch streams. None are queued for watchers that are behind.");
  page.gauge("rallypoint_leases", double(store.leases), "Leases that exist.");
  page.counter("etcd_debugging_lease_granted_total", double(store.leases_granted), "Granted leases.");
  page.counter("etcd_debugging_lease_revoked_total", double(store.leases_revoked), "Revoked leases.");
  page.counter("etcd_debugging_lease_renewed_total", double(store.leases_renewed), "Renewals seen by the leader.");
  page.counter("etcd_debugging_server_lease_expired_total", double(store.leases_expired), "Expired leases.");
  page.describe("etcd_debugging_server_alarms", "gauge", "Alarms that are raised, by member and type.");
  for (const ClusterView::Alarm& alarm : view.alarms)
    page.value("etcd_debugging_server_alarms", 1, "{alarm_type=\"" + alarm_name(alarm.type) + "\",server_id=\"" + to_hex(alarm.member_id) + "\"}");
  page.describe("rallypoint_alarm", "gauge", "Whether any member has raised the alarm.");
  for (const std::string type : {"NOSPACE", "CORRUPT"}) {
    const auto is_of_type = [&](const ClusterView::Alarm& alarm) { return alarm_name(alarm.type) == type; };
    page.value("rallypoint_alarm", std::any_of(view.alarms.begin(), view.alarms.end(), is_of_type), "{type=\"" + type + "\"}");
  }
}

void append_files(MetricsPage& page, const FilesView& files) {
  if (files.disk_bytes != 0) {
    page.gauge("rallypoint_disk_size_bytes", double(files.disk_bytes), "Size of the file system of the data directory.");
    page.gauge("rallypoint_disk_free_bytes", double(files.disk_free_bytes), "Space that is left for the data directory. It is 0 without free inodes.");
  }
  const char* const expiry = "rallypoint_certificate_expiry_timestamp_seconds";
  page.describe(expiry, "gauge", "When a certificate that this member has loaded expires, by its use.");
  for (const auto& [use, time] : files.certificates_expire_unix_s) page.value(expiry, double(time), "{" + metric_label("use", use) + "}");
}

void append_size(MetricsPage& page, const ClusterView& view) {
  const auto voters = std::ranges::count_if(view.members, &Member::is_voter);
  page.gauge("rallypoint_members", double(view.members.size()), "Members of the cluster, with learners.");
  page.gauge("rallypoint_voters", double(voters), "Members that count for the quorum.");
  // A spare process that waits to join knows no cluster whose size could be wrong.
  if (view.wanted_size != 0 && view.cluster_id != 0 && voters != 0)
    page.gauge("rallypoint_wanted_voters", view.wanted_size, "The size that this member's --wanted-size-file asks for.");
}

void append_v2_requests(MetricsPage& page, const V2Counters& counters) {
  page.describe("etcd_http_received_total", "counter", "Valid requests for /v2/keys, except watches.");
  for (size_t i = 0; i < V2Counters::kMethods.size(); ++i)
    page.value("etcd_http_received_total", double(counters.by_method[i].received.load()), "{" + metric_label("method", V2Counters::kMethods[i]) + "}");
  page.describe("etcd_http_failed_total", "counter", "Those of them that were answered with an error, by HTTP status.");
  for (size_t i = 0; i < V2Counters::kMethods.size(); ++i)
    for (int status = V2Counters::kFirstError; status <= V2Counters::kLastError; ++status) {
      const uint64_t count = counters.by_method[i].failed[static_cast<size_t>(status - V2Counters::kFirstError)].load();
      // Zabbix sums the statuses 4xx and 5xx, and needs a series of each.
      if (count != 0 || (i == 0 && (status == 404 || status == 500)))
        page.value("etcd_http_failed_total", double(count), "{" + metric_label("code", std::to_string(status)) + "," + metric_label("method", V2Counters::kMethods[i]) + "}");
    }
  page.counter("etcd_debugging_store_watch_requests_total", double(counters.watches.load()), "Requests to watch v2 keys.");
}

void append_v2_counts(MetricsPage& page, const v2::StoreStats& stats, uint64_t watchers) {
  const std::pair<const char*, const v2::StoreStats::Count*> writes[] = {
      {"set", &stats.sets},
      {"delete", &stats.deletes},
      {"update", &stats.updates},
      {"create", &stats.creates},
      {"compareAndSwap", &stats.compare_and_swaps},
      {"compareAndDelete", &stats.compare_and_deletes}};
  page.describe("etcd_debugging_store_writes_total", "counter", "Successful writes to the v2 store, by action.");
  for (const auto& [action, count] : writes)
    page.value("etcd_debugging_store_writes_total", double(count->success), "{action=\"" + std::string(action) + "\"}");
  page.describe("etcd_debugging_store_writes_failed_total", "counter", "Failed writes to the v2 store, by action.");
  for (const auto& [action, count] : writes)
    page.value("etcd_debugging_store_writes_failed_total", double(count->fail),
               "{action=\"" + std::string(action) + "\"}");
  page.describe("etcd_debugging_store_reads_total", "counter", "Reads from the v2 store.");
  page.value("etcd_debugging_store_reads_total", double(stats.gets.success), "{action=\"get\"}");
  page.describe("etcd_debugging_store_reads_failed_total", "counter", "Failed reads from the v2 store.");
  page.value("etcd_debugging_store_reads_failed_total", double(stats.gets.fail), "{action=\"get\"}");
  page.counter("etcd_debugging_store_expires_total", double(stats.expired), "Keys that expired.");
  page.gauge("etcd_debugging_store_watchers", double(watchers), "Watchers that wait.");
}

}  // namespace

void append_metrics(std::string& out, const ClusterView& view, const HttpCounters& counters, const RpcTable& rpcs, const std::string& etcd_version) {
  MetricsPage page(out);
  page.gauge("etcd_server_has_leader", view.has_leader(), "Whether or not a leader exists. 1 is existence, 0 is not.");
  page.gauge("etcd_server_is_leader", view.is_leader(), "Whether or not this member is a leader. 1 if is, 0 otherwise.");
  page.gauge("etcd_server_is_learner", view.role == ViewRole::kLearner, "Whether or not this member is a learner.");
  page.counter("etcd_server_leader_changes_seen_total", double(view.leader_changes), "Leader changes seen.");
  page.gauge("etcd_server_proposals_committed_total", double(view.commit_index), "Consensus proposals committed.");
  page.gauge("etcd_server_proposals_applied_total", double(view.applied_index), "Consensus proposals applied.");
  page.gauge("etcd_server_proposals_pending", double(view.proposals_pending), "Proposals that wait for commit.");
  page.counter("etcd_server_proposals_failed_total", double(view.proposals_failed), "Failed proposals seen.");
  page.describe("rallypoint_not_current", "gauge", "Whether this member lacks recent writes or a leader, by cause. At most one cause is 1.");
  for (const FreshnessCause& cause : kFreshnessCauses)
    page.value("rallypoint_not_current", view.service.freshness == cause.freshness, "{" + metric_label("cause", cause.label) + "}");
  page.gauge("rallypoint_overloaded", view.overload.is_overloaded, "Whether writes were refused, or waited over a second for their turn, in the last 5 s.");
  page.gauge("rallypoint_queued_writes", double(view.overload.queued_writes), "Writes that wait for their turn to be proposed.");
  page.counter("rallypoint_overload_refusals_total", double(view.overload.refused_writes), "Writes that were refused because their turn did not come in time.");
  page.describe("etcd_server_id", "gauge", "Server or member ID in hexadecimal format. 1 for 'server_id' label.");
  page.value("etcd_server_id", 1, "{server_id=\"" + to_hex(view.member_id) + "\"}");
  page.describe("etcd_server_version", "gauge", "Which version is running. 1 for 'server_version' label.");
  page.value("etcd_server_version", 1, "{server_version=\"" + etcd_version + "\"}");
  page.describe("etcd_cluster_version", "gauge", "Which version is running. 1 for 'cluster_version' label.");
  page.value("etcd_cluster_version", 1, "{" + metric_label("cluster_version", minor_release_of(etcd_version)) + "}");
  page.gauge("etcd_server_snapshot_apply_in_progress_total", view.is_loading_snapshot, "Whether this member is loading a snapshot from the leader.");
  page.gauge("etcd_debugging_auth_revision", double(view.auth_revision), "The revision of the users and roles.");
  page.counter("etcd_server_slow_apply_total", double(view.slow_applies), "Batches of entries whose apply took longer than --warning-apply-duration.");
  page.counter("etcd_server_slow_read_indexes_total", double(view.slow_reads), "Rounds for linearizable reads that had to be repeated.");
  page.counter("etcd_server_read_indexes_failed_total", double(view.failed_reads), "Linearizable reads that were not confirmed in time.");
  page.counter("etcd_server_heartbeat_send_failures_total", double(view.late_heartbeats), "Heartbeats of this leader that were late by more than an interval.");
  page.counter("etcd_server_health_success", double(counters.healthy.load()), "Successful health checks.");
  page.counter("etcd_server_health_failures", double(counters.unhealthy.load()), "Failed health checks.");

  page.describe("etcd_disk_wal_fsync_duration_seconds", "histogram", "Latency of the WAL's fsync calls, each with its write.");
  page.histogram("etcd_disk_wal_fsync_duration_seconds", view.wal_syncs);
  page.describe("etcd_disk_backend_commit_duration_seconds", "histogram", "Latency of handing applied changes to the storage engine.");
  page.histogram("etcd_disk_backend_commit_duration_seconds", view.commits);
  page.counter("etcd_disk_wal_write_bytes_total", double(view.wal_bytes_written), "Bytes written to the WAL.");
  append_store(page, view);
  append_network(page, view, counters);
  if (view.memory) append_memory(page, *view.memory);
  append_rpcs(page, rpcs);
  append_durations(page, view, rpcs);
  append_v2_counts(page, view.v2, view.v2_watchers);
  append_v2_requests(page, counters.v2);

  page.gauge("rallypoint_cluster_version", static_cast<double>(view.cluster_version), "The version of the replicated data, on which all members agreed.");
  page.gauge("rallypoint_state_differs", !view.difference.empty(), "Whether the data differs from that of members of another release.");
  page.gauge("rallypoint_rival_cluster", view.advice_cause == Reason::kRivalCluster, "Whether a cluster and its recovered successor both take writes.");
  append_size(page, view);
  if (view.files) append_files(page, *view.files);
  page.counter("rallypoint_requests_total", double(view.requests), "Requests of all protocols about keys, leases, jobs and members.");
  page.describe("rallypoint_write_duration_seconds", "histogram", "From the arrival of a write of any protocol until it is applied or times out.");
  page.histogram("rallypoint_write_duration_seconds", view.writes);
  page.gauge("rallypoint_raft_term", double(view.raft_term), "Raft's current term.");
  page.gauge("rallypoint_raft_commit_index", double(view.commit_index), "Index of the last committed entry.");
  page.gauge("rallypoint_raft_applied_index", double(view.applied_index), "Index of the last applied entry.");
  page.gauge("rallypoint_http_connections", double(counters.connections.load()), "Open client connections.");
  page.counter("rallypoint_log_lines_dropped_total", double(dropped_log_lines()), "Log lines dropped because an output was blocked or too slow.");
  page.counter("rallypoint_http_connections_refused_total", double(counters.connections_refused.load()),
               "Client connections refused because of max-client-connections.");
  page.counter("rallypoint_tls_handshakes_total", double(counters.tls_handshakes.load()), "Completed TLS handshakes of clients.");
  page.counter("rallypoint_tls_resumptions_total", double(counters.tls_resumptions.load()), "Completed TLS handshakes that resumed a session.");
  page.counter("rallypoint_tls_failures_total", double(counters.tls_failures.load()), "Client connections that ended before their TLS handshake did.");
  page.counter("rallypoint_http_requests_total", double(counters.requests.load()), "HTTP requests received.");
  page.counter("rallypoint_http_bad_requests_total", double(counters.bad_requests.load()),
               "HTTP requests that were malformed, too large or too slow.");
  page.counter("rallypoint_http_received_bytes_total", double(counters.bytes_received.load()), "Bytes from clients.");
  page.counter("rallypoint_http_sent_bytes_total", double(counters.bytes_sent.load()), "Bytes to clients.");
  append_process(page, view);
}

}  // namespace rallypoint::server
