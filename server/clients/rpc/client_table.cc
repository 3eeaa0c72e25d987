#include "server/clients/rpc/client_table.h"

#include <algorithm>
#include <cstring>
#include <ctime>
#include <tuple>

#include "server/clients/rpc/client_peer.h"

namespace rallypoint::server {
namespace {

/// So many bytes weigh as much as a call, when the table chooses a client to replace.
constexpr uint64_t kClientBytesPerCall = 1024;

/// With one writer, this needs no locked instruction.
void add_as_only_writer(std::atomic<uint64_t>& counter, uint64_t amount) {
  counter.store(counter.load(std::memory_order_relaxed) + amount, std::memory_order_relaxed);
}

void add_traffic(ClientTraffic& sum, const ClientTraffic& traffic) {
  sum.calls += traffic.calls;
  sum.request_bytes += traffic.request_bytes;
  sum.response_bytes += traffic.response_bytes;
}

uint64_t client_period_of(Instant time) {
  return static_cast<uint64_t>(time.us) / ClientTable::kPeriod.us;
}

/// It is never 0, which marks a free slot. Its highest bits are the best.
uint64_t client_hash_of(const ClientName& name) {
  constexpr uint64_t kOdd = 0x9E3779B97F4A7C15;
  const uint64_t method = (name.address_hash ^ reinterpret_cast<uintptr_t>(name.method.data())) * kOdd;
  return ((method ^ static_cast<uint64_t>(name.caller)) * kOdd) | 1;
}

}  // namespace

Instant client_clock_now() {
  timespec time{};
  clock_gettime(CLOCK_MONOTONIC_COARSE, &time);
  return {time.tv_sec * 1'000'000 + time.tv_nsec / 1000};
}

void ClientPeer::count_in(ClientTable& clients) {
  table = &clients;
  address_hash = std::hash<std::string>()(address);
}

void ClientMeter::flush(const ClientPeer& peer, auth::Caller caller, size_t response_bytes) {
  if (peer.table == nullptr || method_.empty() || (calls_ == 0 && response_bytes == 0)) return;
  peer.table->count({caller, peer.address, peer.address_hash, method_},
                    {calls_, request_bytes_, response_bytes}, client_clock_now());
  calls_ = request_bytes_ = 0;
}

inline void ClientTable::Window::add(const ClientTraffic& traffic, uint64_t period) {
  Counts& counts = counts_[period % kPeriods];
  if (counts.period.load(std::memory_order_relaxed) != period) {
    for (auto* counter : {&counts.calls, &counts.request_bytes, &counts.response_bytes})
      counter->store(0, std::memory_order_relaxed);
    counts.period.store(period, std::memory_order_release);
  }
  add_as_only_writer(counts.calls, traffic.calls);
  add_as_only_writer(counts.request_bytes, traffic.request_bytes);
  add_as_only_writer(counts.response_bytes, traffic.response_bytes);
}

void ClientTable::Window::clear() {
  for (Counts& counts : counts_) counts.period.store(UINT64_MAX, std::memory_order_release);
}

ClientTraffic ClientTable::Window::sum(uint64_t period) const {
  ClientTraffic sum;
  for (const Counts& counts : counts_) {
    const uint64_t counted = counts.period.load(std::memory_order_acquire);
    if (counted <= period && period - counted < kPeriods)
      add_traffic(sum, {counts.calls, counts.request_bytes, counts.response_bytes});
  }
  return sum;
}

void ClientTable::count(const ClientName& name, const ClientTraffic& traffic, Instant now) {
  const uint64_t period = client_period_of(now);
  const uint64_t hash = client_hash_of(name);
  const size_t index = hash / (UINT64_MAX / kSets + 1);
  Set& set = sets_[index];
  if (set.period != period) {
    for (uint64_t& weight : set.weights) weight >>= std::min<uint64_t>(period - set.period, 63);
    set.period = period;
  }
  size_t way = 0;
  while (way < kWays && set.hashes[way] != hash) ++way;
  if (way == kWays) {
    // A free slot goes first, because a client whose weight has fallen to 0 may still be in the window.
    way = std::ranges::find(set.hashes, 0) - set.hashes.begin();
    if (way == kWays) way = std::ranges::min_element(set.weights) - set.weights.begin();
    set.hashes[way] = hash;
    set.weights[way] = 0;
    replace(slots_[index * kWays + way], name);
  }
  set.weights[way] += traffic.calls * kClientBytesPerCall + traffic.request_bytes + traffic.response_bytes;
  slots_[index * kWays + way].window.add(traffic, period);
  total_.add(traffic, period);
}

void ClientTable::replace(Slot& slot, const ClientName& name) {
  std::array<uint64_t, kAddressWords> words = {};
  name.address.copy(reinterpret_cast<char*>(words.data()), sizeof words);
  // A reader that sees one of these release stores sees the odd version too.
  add_as_only_writer(slot.version, 1);
  slot.caller.store(static_cast<uint64_t>(name.caller), std::memory_order_release);
  slot.method.store(name.method.data(), std::memory_order_release);
  slot.method_size.store(name.method.size(), std::memory_order_release);
  for (size_t i = 0; i < kAddressWords; ++i) slot.address[i].store(words[i], std::memory_order_release);
  slot.window.clear();
  slot.version.store(slot.version.load(std::memory_order_relaxed) + 1, std::memory_order_release);
}

void ClientTable::read(Instant now, BusiestClients& all) const {
  const uint64_t period = client_period_of(now);
  for (const Slot& slot : slots_) {
    const uint64_t version = slot.version;
    if (version == 0 || version % 2 != 0) continue;
    const ClientTraffic traffic = slot.window.sum(period);
    if (traffic.calls == 0 && traffic.response_bytes == 0) continue;
    const auth::Caller caller{slot.caller.load()};
    const char* const method = slot.method;
    const size_t method_size = slot.method_size;
    std::array<uint64_t, kAddressWords> words = {};
    std::ranges::copy(slot.address, words.begin());
    if (slot.version != version) continue;
    const char* const address = reinterpret_cast<const char*>(words.data());
    all.rows.push_back({caller, {address, strnlen(address, sizeof words)}, {method, method_size}, traffic});
  }
  add_traffic(all.total, total_.sum(period));
}

BusiestClients ClientTables::busiest(Instant now, size_t rows_max, bool by_bytes,
                                     const std::function<auth::Caller(auth::Caller)>& user_of) const {
  BusiestClients all;
  const int64_t period_us = ClientTable::kPeriod.us;
  all.window =
      std::min(now - start_, Duration::micros(period_us * (ClientTable::kPeriods - 1) + now.us % period_us));
  for (const auto& table : tables_) table->read(now, all);

  // A client's connections are spread over the loops.
  for (ClientRow& row : all.rows) row.caller = user_of(row.caller);
  const auto name = [](const ClientRow* row) { return std::tie(row->address, row->caller, row->method); };
  std::vector<ClientRow*> sorted, merged;
  sorted.reserve(all.rows.size());
  for (ClientRow& row : all.rows) sorted.push_back(&row);
  std::ranges::sort(sorted, {}, name);
  for (ClientRow* row : sorted) {
    if (!merged.empty() && name(merged.back()) == name(row))
      add_traffic(merged.back()->traffic, row->traffic);
    else
      merged.push_back(row);
  }

  std::ranges::stable_sort(merged, std::greater(), [by_bytes](const ClientRow* row) {
    const uint64_t bytes = row->traffic.request_bytes + row->traffic.response_bytes;
    return by_bytes ? std::pair(bytes, row->traffic.calls) : std::pair(row->traffic.calls, bytes);
  });
  merged.resize(std::min(merged.size(), rows_max));
  std::vector<ClientRow> rows;
  rows.reserve(merged.size());
  for (ClientRow* row : merged) rows.push_back(std::move(*row));
  all.rows = std::move(rows);
  return all;
}

}  // namespace rallypoint::server
