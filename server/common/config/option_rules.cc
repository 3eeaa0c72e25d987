#include "server/common/config/option_rules.h"

#include <algorithm>
#include <filesystem>

#include "raft/base/url_text.h"
#include "server/common/config/cluster_options.h"
#include "server/common/config/file_options.h"
#include "server/common/config/security_options.h"

namespace rallypoint::server {
namespace {

/// Without --election-timeout, followers wait for at least this many heartbeats.
constexpr uint32_t kSilentHeartbeats = 6;

bool mean_the_same(const std::vector<Url>& some, const std::vector<Url>& others) {
  const auto is_same = [](const Url& a, const Url& b) {
    return leads_to_same_port(a.to_string(), b.to_string());
  };
  const auto covers = [&](const std::vector<Url>& all, const std::vector<Url>& part) {
    return std::ranges::all_of(part, [&](const Url& a) {
      return std::ranges::count(all, a) != 0 ||
             std::ranges::any_of(all, [&](const Url& b) { return is_same(a, b); });
    });
  };
  return covers(some, others) && covers(others, some);
}

std::string url_list_text(const std::vector<Url>& urls) {
  std::string out;
  for (const Url& url : urls) out += (out.empty() ? "" : ",") + url.to_string();
  return out;
}

void complete_client_urls(const OptionReading& reading) {
  Options& options = reading.options;
  const auto address = [](const Url& url) { return url.host == "localhost" ? "127.0.0.1" : url.host; };
  std::erase_if(options.listen_client_http_urls, [&](const Url& url) {
    return std::ranges::any_of(options.listen_client_urls, [&](const Url& served) {
      return served.scheme == url.scheme && served.port == url.port &&
             (address(served) == address(url) || is_wildcard(served));
    });
  });
  if (options.advertise_client_urls.empty()) options.advertise_client_urls = options.listen_client_urls;
  for (const Url& url : options.advertise_client_urls)
    if (is_wildcard(url))
      reading.warnings.push_back("clients are told to use " + url.to_string() +
                                 ", which other machines cannot reach; set --advertise-client-urls");
}

void complete_initial_cluster(const OptionReading& reading) {
  Options& options = reading.options;
  std::vector<Url>& advertised = options.initial_advertise_peer_urls;
  const auto own = std::ranges::find(options.initial_cluster, options.name, &InitialMember::name);
  const bool is_listed = own != options.initial_cluster.end();
  if (advertised.empty()) advertised = is_listed ? own->peer_urls : options.listen_peer_urls;
  if (is_listed) {
    if (mean_the_same(advertised, own->peer_urls)) return;
    // A member that has moved may keep the --initial-cluster of its first start.
    if (has_member_data(options.data_dir)) {
      own->peer_urls = advertised;
      return;
    }
    return reading.mistake.set("--initial-cluster gives member \"" + options.name + "\" the URLs " +
                               url_list_text(own->peer_urls) + ", but --initial-advertise-peer-urls is " +
                               url_list_text(advertised) + "; make them equal");
  }
  if (options.initial_cluster.empty()) return options.initial_cluster.push_back({options.name, advertised});
  // A renamed member may keep the --initial-cluster of its first start. The start checks that the data is its
  // own.
  if (has_member_data(options.data_dir) || reading.values.contains("join") ||
      !options.wanted_size_file.empty())
    return;
  std::vector<Url> proposed = advertised;
  for (Url& url : proposed)
    if (is_wildcard(url)) url.host = "ADDRESS-OF-THIS-MACHINE";
  reading.mistake.set("--initial-cluster: no member is named \"" + options.name +
                      "\", which is this node's --name; add " + options.name + "=" + url_list_text(proposed) +
                      ", or set --name to one of its members");
}

void apply_peer_port_rules(const OptionReading& reading) {
  Options& options = reading.options;
  const auto is_local = [](const Url& url) { return url_text::is_loopback_host(url.host); };
  if (std::ranges::all_of(options.listen_peer_urls, is_local) &&
      std::ranges::none_of(options.initial_advertise_peer_urls, is_local))
    reading.warnings.push_back("other members can't reach " + url_list_text(options.listen_peer_urls) +
                               "; set --listen-peer-urls to an address of this machine");
  if (!reading.values.contains("listen-peer-urls") || reading.is_set("listen-peer-urls")) return;
  if (!options.is_single_node())
    return reading.mistake.set(
        "--listen-peer-urls: no URL given, but other members must reach this one; write e.g. "
        "--listen-peer-urls=http://10.0.0.1:2380");
  options.listen_peer_urls.clear();
  reading.warnings.emplace_back("--listen-peer-urls is empty, so no other member can reach this one");
}

void apply_timing_rules(const OptionReading& reading) {
  Options& options = reading.options;
  if (options.election_timeout_ms < 5 * options.heartbeat_interval_ms)
    reading.mistake.set(
        "--election-timeout: " + std::to_string(options.election_timeout_ms) +
        " ms is less than 5 times --heartbeat-interval (" + std::to_string(options.heartbeat_interval_ms) +
        " ms); a plain number counts milliseconds, so raise it or lower the heartbeat interval");
  const uint32_t silence_ms =
      std::max(options.leader_silence_ms, kSilentHeartbeats * options.heartbeat_interval_ms);
  options.leader_silence_ms =
      reading.is_set("election-timeout") || silence_ms >= options.election_timeout_ms ? 0 : silence_ms;
  if (options.grpc_keepalive_timeout_ms == 0) {  // As in etcd, this also switches pings off.
    options.grpc_keepalive_interval_ms = 0;
    options.grpc_keepalive_timeout_ms = Options().grpc_keepalive_timeout_ms;
  }
}

bool has_backups_in_data_dir(const Options& options) {
  std::error_code ignored;
  const auto resolved = [&](const std::string& name) {
    return std::filesystem::weakly_canonical(std::filesystem::absolute(name, ignored), ignored);
  };
  const auto relative = resolved(options.backup_dir).lexically_relative(resolved(options.data_dir));
  return !relative.empty() && *relative.begin() != "..";
}

void check_backup_options(const OptionReading& reading) {
  const Options& options = reading.options;
  if (!options.backup_dir.empty() && has_backups_in_data_dir(options))
    reading.warnings.push_back(
        "--backup-dir " + options.backup_dir +
        " lies within the data directory, so the backups are lost when that is emptied; "
        "give a directory on another disk");
  for (const std::string name : {"backup-interval", "backup-keep"})
    if (options.backup_dir.empty() && reading.is_set(name))
      reading.mistake.set("--" + name + ": no backups would be saved; set --backup-dir too, or remove it");
}

void check_service_options(const OptionReading& reading) {
  const Options& options = reading.options;
  if (!options.serves_v2)
    reading.warnings.push_back(
        std::string(reading.is_set("enable-v2") ? "--enable-v2=false" : "--v2-deprecation") +
        " closes the v2 API, which torchrun's backends etcd and etcd-v2 need");
  // etcd also ignores the option if the data directory is that of a member.
  const std::string proxy = text_value(reading.values, "proxy");
  if (!proxy.empty() && option_text::parse_bool(proxy).value_or(true) && !has_member_data(options.data_dir))
    reading.mistake.set(
        "--proxy: this process would be a member with a store of its own, and not a proxy; remove the "
        "option, and give the clients the URLs of the members");
}

}  // namespace

void apply_option_rules(const OptionReading& reading) {
  if (reading.options.data_dir.empty()) reading.options.data_dir = default_data_dir(reading.options.name);
  for (const auto rule :
       {complete_client_urls, apply_tls_rules, check_backup_options, complete_initial_cluster,
        take_join_options, apply_timing_rules, check_service_options, apply_peer_port_rules})
    if (reading.mistake.text.empty()) rule(reading);
}

}  // namespace rallypoint::server
