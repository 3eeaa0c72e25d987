// The C++ client as a process, for tests/process: writers, a watch and a kept lease on a cluster whose members are killed and
// frozen meanwhile. Says "running" once all have begun, goes on until a line comes on stdin, and then prints what it saw as JSON.
//   test_client_workload ENDPOINT,ENDPOINT,...
#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdio>
#include <iostream>
#include <map>
#include <sstream>
#include <thread>

#include "client/client.h"
#include "client/lease.h"
#include "client/watch.h"

namespace rallypoint::client {
namespace {

constexpr int kWriters = 4;

struct Written {
  int puts = 0, failed = 0;
  int64_t slowest_ms = 0;
  std::string why;
};

Written write(Client& client, const std::string& key, const std::atomic<bool>& stop) {
  Written written;
  while (!stop) {
    const auto began = std::chrono::steady_clock::now();
    CallOptions options;
    options.timeout = Duration::seconds(30);
    const auto answer = client.call(kPut, put_request(key, std::to_string(written.puts)), options);
    written.slowest_ms = std::max<int64_t>(written.slowest_ms, std::chrono::duration_cast<std::chrono::milliseconds>(std::chrono::steady_clock::now() - began).count());
    ++written.puts;
    if (!answer.is_ok()) ++written.failed, written.why = answer.status().to_string();
  }
  return written;
}

int run(const std::string& endpoints) {
  ChannelOptions options;
  options.endpoints.clear();
  std::istringstream list(endpoints);
  for (std::string endpoint; std::getline(list, endpoint, ',');) options.endpoints.push_back(endpoint);
  options.keepalive = Duration::millis(500);
  options.keepalive_timeout = Duration::millis(500);
  Client client(options);
  auto lease = KeptLease::grant(client, Duration::seconds(10));
  if (!lease.is_ok()) return std::cerr << lease.status() << "\n", 1;
  if (const auto put = client.put("here", "", {.lease = (*lease)->id()}); !put.is_ok()) return std::cerr << put.status() << "\n", 1;
  WatchQueue watch(client, "w/", {.prefix = true});
  if (const auto started = watch.next(Duration::seconds(30)); !started || started->what != WatchNews::What::kStarted) return std::cerr << "the watch did not start\n", 1;

  std::atomic<bool> stop = false;
  std::vector<Written> written(kWriters);
  std::vector<std::thread> writers;
  for (size_t i = 0; i < kWriters; ++i) writers.emplace_back([&, i] { written[i] = write(client, "w/" + std::to_string(i), stop); });

  std::map<std::string, int64_t> seen;  // the newest version of each key
  int64_t out_of_order = 0;
  int interruptions = 0;
  std::atomic<bool> all_written = false;
  std::string ended;
  std::thread listener([&] {
    for (;;) {
      const bool is_last_look = all_written;
      const auto news = watch.next(Duration::seconds(is_last_look ? 3 : 1));
      if (!news) {
        if (is_last_look || watch.is_over()) return;
        continue;
      }
      if (news->what == WatchNews::What::kInterrupted) ++interruptions;
      if (news->what == WatchNews::What::kEnded || news->what == WatchNews::What::kCompacted) ended = "the watch ended: " + news->status.to_string();
      for (const auto& event : news->events) out_of_order += event.kv().version() != ++seen[event.kv().key()];  // neither a gap nor a repeat
    }
  });

  std::puts("running");
  std::fflush(stdout);
  std::string line;
  std::getline(std::cin, line);
  stop = true;
  for (auto& writer : writers) writer.join();
  all_written = true;
  listener.join();

  Written all;
  int64_t versions = 0, told = 0;
  for (size_t i = 0; i < kWriters; ++i) {
    all.puts += written[i].puts;
    all.failed += written[i].failed;
    all.slowest_ms = std::max(all.slowest_ms, written[i].slowest_ms);
    if (!written[i].why.empty()) all.why = written[i].why;
    const std::string key = "w/" + std::to_string(i);
    const auto pair = client.get(key);
    if (pair.is_ok() && *pair) versions += (*pair)->version();
    told += seen[key];
  }
  const auto here = client.get("here");
  std::printf("{\"puts\": %d, \"failed\": %d, \"why\": \"%s\", \"slowest_ms\": %lld, \"versions\": %lld, \"told\": %lld, \"out_of_order\": %lld, "
              "\"interruptions\": %d, \"ended\": \"%s\", \"lease_lost\": %s, \"lease_key\": %s}\n",
              all.puts, all.failed, all.why.c_str(), static_cast<long long>(all.slowest_ms), static_cast<long long>(versions), static_cast<long long>(told),
              static_cast<long long>(out_of_order), interruptions, ended.c_str(), (*lease)->is_lost() ? "true" : "false",
              here.is_ok() && *here ? "true" : "false");
  return 0;
}

}  // namespace
}  // namespace rallypoint::client

int main(int argc, char** argv) {
  if (argc != 2) return std::cerr << "usage: test_client_workload ENDPOINT,ENDPOINT,...\n", 2;
  return rallypoint::client::run(argv[1]);
}
