// Load on etcd's v3 API, the same for every server that speaks it: one work, one window, one line of figures.
// tests/bench/peers.py starts the servers, runs this in turn on each, and prints the table.
//
//   v3_bench WORK --endpoints host:port[,host:port] --pids 1,2,3 [--client stock|own] [--outstanding 64] ...
//
// Works: put, range, range-serializable, large-range, list, txn, watch, keepalive (for --seconds); fill and delete (--keys keys, once);
// idle-watchers (the memory that they take in the first of --pids).
#include <malloc.h>

#include <cstdio>
#include <cstdlib>
#include <map>
#include <sstream>
#include <string>

#include "tests/bench/v3_meter.h"
#include "tests/bench/v3_own_client.h"
#include "tests/bench/v3_peer_client.h"
#include "tests/bench/v3_stock_client.h"
#include "tests/bench/v3_works.h"

namespace {

using namespace rallypoint::bench;  // NOLINT

[[noreturn]] void usage(const std::string& why) {
  std::fprintf(stderr, "v3_bench: %s\n"
               "usage: v3_bench put|range|range-serializable|large-range|list|txn|watch|keepalive|fill|delete|idle-watchers\n"
               "  --endpoints host:port,... [--pids pid,...] [--protocol v3|v2|redis|zookeeper]\n"
               "  [--prefix bench/] [--first-key 0] [--batch 128] [--page-keys 500] [--limit 60]\n"
               "  [--connections 8] [--outstanding 64] [--seconds 3] [--warm-up 1] [--keys 10000] [--value-bytes 256]\n"
               "  [--streams 8] [--watchers 10000] [--leases 1000] [--seed 1] [--client stock|own]\n"
               "  with the own client, which packs calls: [--once 1] [--cacert FILE] [--cert FILE] [--key FILE] [--user NAME] [--password TEXT]\n", why.c_str());
  std::exit(2);
}

std::vector<std::string> split(const std::string& text) {
  std::vector<std::string> parts;
  std::stringstream in(text);
  for (std::string part; std::getline(in, part, ',');) parts.push_back(part);
  return parts;
}

}  // namespace

int main(int argc, char** argv) {
  if (argc < 2) usage("no work");
  const std::string work = argv[1];
  std::map<std::string, std::string> options = {
      {"endpoints", ""}, {"pids", ""}, {"connections", "8"}, {"outstanding", "64"}, {"seconds", "3"}, {"warm-up", "1"},
      {"keys", "10000"}, {"value-bytes", "256"}, {"streams", "8"}, {"watchers", "10000"}, {"leases", "1000"},
      {"protocol", "v3"}, {"prefix", "bench/"}, {"first-key", "0"}, {"batch", "128"}, {"page-keys", "500"}, {"limit", "60"}, {"once", "0"},
      {"seed", "1"}, {"client", "stock"}, {"cacert", ""}, {"cert", ""}, {"key", ""}, {"user", ""}, {"password", ""}};
  for (int i = 2; i < argc; i += 2) {
    const std::string name = argv[i];
    if (!name.starts_with("--") || !options.contains(name.substr(2)) || i + 1 == argc) usage("what is " + name + "?");
    options[name.substr(2)] = argv[i + 1];
  }
  const auto number = [&options](const char* name) { return std::strtoull(options[name].c_str(), nullptr, 10); };
  const auto milliseconds = [&options](const char* name) {
    return std::chrono::milliseconds(static_cast<int64_t>(std::strtod(options[name].c_str(), nullptr) * 1000));
  };
  Plan plan;
  plan.connections = number("connections");
  plan.outstanding = number("outstanding");
  plan.warm_up = milliseconds("warm-up");
  plan.length = milliseconds("seconds");
  plan.keys = number("keys");
  const bool is_v3 = options["protocol"] == "v3";
  plan.first_key = std::min<uint64_t>(number("first-key"), plan.keys);
  plan.prefix = options["prefix"];
  plan.batch = is_v3 ? number("batch") : 1;
  plan.page_keys = number("page-keys");
  plan.limit = milliseconds("limit");
  plan.value_bytes = number("value-bytes");
  plan.streams = number("streams");
  plan.watchers = number("watchers");
  plan.leases = number("leases");
  plan.seed = number("seed");
  std::vector<pid_t> pids;
  for (const auto& pid : split(options["pids"])) pids.push_back(static_cast<pid_t>(std::strtol(pid.c_str(), nullptr, 10)));
  const auto endpoints = split(options["endpoints"]);
  if (endpoints.empty()) usage("needs --endpoints");
  if (pids.empty() && work == "idle-watchers") usage("needs --pids");
  if (!is_v3 && work != "fill" && work != "put" && (work != "range" || options["protocol"] == "v2")) usage("this protocol has no work " + work);
  if (plan.connections == 0 || plan.outstanding == 0 || plan.streams == 0 || plan.keys == 0 || plan.batch == 0 || plan.page_keys == 0) usage("a zero where there can be none");
  if (options["client"] != "stock" && options["client"] != "own") usage("no client " + options["client"]);

  // Otherwise each large message takes new pages from the kernel.
  mallopt(M_MMAP_THRESHOLD, 32 << 20);
  mallopt(M_TRIM_THRESHOLD, 256 << 20);
  Meter meter(pids);
  const bool packs = options["client"] == "own";
  const auto client = !is_v3 ? make_peer_client(endpoints, plan.connections, {options["protocol"], packs, work == "fill"}) : packs
      ? make_own_client(endpoints, plan.connections, {options["cacert"], options["cert"], options["key"]}, {options["user"], options["password"]}, number("once") != 0)
      : make_stock_client(endpoints, plan.connections);
  if (!client) usage("no protocol " + options["protocol"]);
  if (work == "list") {
    run_list(*client, plan, meter);
  } else if (work == "delete") {
    run_delete(*client, plan, meter);
  } else if (work == "watch") {
    run_watch(*client, plan, meter);
  } else if (work == "keepalive") {
    run_keepalive(*client, plan, meter);
  } else if (work == "idle-watchers") {
    run_idle_watchers(*client, plan, pids.front());
    return 0;
  } else if (!run_unary(work, *client, plan, meter)) {
    usage("no work " + work);
  }
  meter.print();
  return 0;
}
