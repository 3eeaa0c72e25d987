// The works of the v3 load, each a closed loop: so many operations are under way at any moment, and each that ends
// begins the next. All run on the thread that calls them, through whatever Client they are given.
#pragma once

#include <chrono>
#include <string>
#include <string_view>

#include "tests/bench/v3_client.h"
#include "tests/bench/v3_meter.h"

namespace rallypoint::bench {

struct Plan {
  size_t connections = 8;
  size_t outstanding = 64;
  std::chrono::milliseconds warm_up{1000};
  std::chrono::milliseconds length{3000};
  uint64_t keys = 10'000;       ///< the fixed set that puts and ranges choose from; also how many `fill` writes
  uint64_t first_key = 0;       ///< `fill` skips the keys before this one
  std::string prefix = "bench/";
  size_t batch = 128;           ///< the most puts in a transaction of `fill`; 1 = plain puts
  uint64_t page_keys = 500;     ///< of `list` and `large-range`
  std::chrono::milliseconds limit{60'000};  ///< of one list or deletion
  size_t value_bytes = 256;
  size_t streams = 8;           ///< of watches and keepalives
  size_t watchers = 10'000;
  size_t leases = 1000;
  uint64_t seed = 1;
};

/// put | range | range-serializable | large-range | txn: for a time. fill: every key once, in a scattered order; ends when that is done.
/// Returns false if there is no such work.
bool run_unary(std::string_view work, Client& client, const Plan& plan, Meter& meter);

/// Lists all keys as Kubernetes does: each page asks for all later keys with a limit, at the revision of the list's start, which a put
/// has made an old one. Counts pages. If a list would exceed the limit, it reads evenly spaced pages and reports their `stride`.
void run_list(Client& client, const Plan& plan, Meter& meter);

/// Deletes the keys in one call, beside serializable gets of another key on a second connection. Counts the gets.
void run_delete(Client& client, const Plan& plan, Meter& meter);

/// Watchers of one key on several streams, and one put after the other, each when all have seen the last. Counts events; a
/// latency is that of a put until its last event.
void run_watch(Client& client, const Plan& plan, Meter& meter);

/// Keepalives of a set of leases, `outstanding` of them under way, spread over the streams.
void run_keepalive(Client& client, const Plan& plan, Meter& meter);

/// Opens watchers of distinct keys; prints how much more memory the process `server` has when all are confirmed.
void run_idle_watchers(Client& client, const Plan& plan, pid_t server);

}  // namespace rallypoint::bench
