#include "client/store/store_caller.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <boost/unordered/unordered_flat_map.hpp>
#include <unordered_map>
#include <utility>
#include <vector>

#include "client/store/store_cache.h"
#include "client/store/store_merger.h"
#include "client/store/store_waits.h"
#include "rendezvous/tcpstore/cache_rules.h"
#include "rendezvous/tcpstore/write_order.h"

namespace rallypoint::client {
namespace {

/// Further writes wait, because a member closes a connection with too many half-received bytes. A larger
/// write goes alone.
constexpr size_t kWriteBytesInFlightMax = 16 << 20;
/// Each write counts for this much more, so at most 1,024 are in flight.
constexpr size_t kWriteOverheadBytes = 16 << 10;
/// The arrivals of further cancelled barriers are dropped.
constexpr size_t kKeptArrivalsMax = 65'536;
/// Keys of further patterns are not cached.
constexpr size_t kPatternCachesMax = 256;
/// A cache that was not read between two sweeps is freed.
constexpr Duration kCacheSweepInterval = Duration::seconds(30);

/// Barriers and pops may wait for other writes, so they must not take their room.
bool is_queued_write(const v1::StoreRequest& request) {
  return changes(request) && request.operation() != v1::STORE_BARRIER && request.operation() != v1::STORE_QUEUE_POP;
}

}  // namespace

struct StoreCaller::Parts : std::enable_shared_from_this<Parts> {
  struct Open {
    StoreCallPtr call;
    Done done;
    tcpstore::WriteOrder::Ticket ticket = 0;
    bool is_kept_arrival = false;  ///< It skips the merger, where the next call of its worker could overtake it.
  };

  Parts(Channel& channel, std::string run, uint64_t attempt, bool keep) : link(channel, std::move(run), attempt, keep), sweep_timer(channel.make_timer()) {}

  void finish(StoreCall& call, Result<v1::StoreResponse> answer) {
    call.withdraw = nullptr;
    if (finished.empty())
      boost::asio::post(link.channel().loop(), [weak = weak_from_this()] {
        if (const auto self = weak.lock()) self->deliver_finished();
      });
    finished.emplace_back(call.id, std::move(answer));
  }

  void deliver_finished() {
    for (auto& [id, answer] : std::exchange(finished, {})) {
      const Open entry = take_open(id);
      order.end(entry.ticket);
      if (entry.call) entry.done(std::move(answer));
    }
  }

  /// The result has no call if that is not open.
  Open take_open(CallId id) {
    const auto it = open.find(id);
    if (it == open.end()) return {};
    Open entry = std::move(it->second);
    open.erase(it);
    return entry;
  }

  void drop(CallId id) {
    const Open entry = take_open(id);
    if (!entry.call) return;
    if (const auto withdraw = std::exchange(entry.call->withdraw, nullptr)) withdraw();
    order.end(entry.ticket);
  }

  /// Turns a barrier that was not sent into an ADD, because the other parties need its arrival. False for any other call.
  bool keep_arrival(CallId id) {
    const auto it = open.find(id);
    if (it == open.end() || kept_arrivals >= kKeptArrivalsMax) return false;
    v1::StoreRequest& request = it->second.call->request;
    if (request.operation() != v1::STORE_BARRIER) return false;
    const bool is_held = order.is_held(it->second.ticket);
    if (!is_held && !merger.take_back(*it->second.call)) return false;
    it->second.is_kept_arrival = true;
    request.set_operation(v1::STORE_ADD);
    request.set_amount(1);
    ++kept_arrivals;
    it->second.done = [this](const Result<v1::StoreResponse>&) { --kept_arrivals; };
    if (!is_held) send(it->second.call);
    return true;
  }

  void pass_on(const StoreCallPtr& call) {
    const v1::StoreRequest& request = call->request;
    if (request.operation() == v1::STORE_WAIT && !request.no_wait() && request.keys_size() == 1) waits.add(call);
    else if (is_queued_write(request)) write(call);
    else send(call);
  }

  void send(const StoreCallPtr& call) {
    const CallId sent = link.call(std::move(call->request), call->finish);
    call->withdraw = [this, sent] { link.cancel(sent); };
  }

  // ---- writes ----

  void write(const StoreCallPtr& call) {
    queued_writes.emplace(++last_place, call);
    call->withdraw = [this, place = last_place] {
      queued_writes.erase(place);
      send_writes();
    };
    send_writes();
  }

  void send_writes() {
    while (!queued_writes.empty()) {
      const StoreCallPtr call = queued_writes.begin()->second;
      const size_t bytes = call->request.ByteSizeLong() + kWriteOverheadBytes;
      if (bytes_in_flight != 0 && bytes_in_flight + bytes > kWriteBytesInFlightMax) return;
      queued_writes.erase(queued_writes.begin());
      bytes_in_flight += bytes;
      const CallId sent = link.call(call->request, [this, call, bytes, keepers = caches_for_write(call->request)](Result<v1::StoreResponse> answer) {
        for (const auto& [index, cache] : keepers)
          if (const auto alive = cache.lock(); alive && answer.is_ok())
            alive->remember(call->request.keys(index), std::move(*call->request.mutable_values(index)));
        call->finish(std::move(answer));
        end_write(bytes);
      });
      call->withdraw = [this, sent, bytes] {
        link.cancel(sent);
        end_write(bytes);
      };
    }
  }

  /// Returns the caches that may keep a value once it is written, each with the index of that value.
  std::vector<std::pair<int, std::weak_ptr<PatternCache>>> caches_for_write(const v1::StoreRequest& request) const {
    std::vector<std::pair<int, std::weak_ptr<PatternCache>>> keepers;
    if (request.operation() != v1::STORE_SET || request.keys_size() != request.values_size() || caches.empty()) return keepers;
    for (int i = 0; i < request.keys_size(); ++i)
      if (const auto it = caches.find(tcpstore::pattern_of(request.keys(i))); it != caches.end() && it->second->is_caching())
        keepers.emplace_back(i, it->second);
    return keepers;
  }

  void end_write(size_t bytes) {
    bytes_in_flight -= bytes;
    send_writes();
  }

  // ---- reads ----

  void read(const StoreCallPtr& call) {
    const v1::StoreRequest& request = call->request;
    const bool cacheable = link.attempt() != 0 && request.operation() != v1::STORE_CHECK && request.keys_size() != 0;
    if (PatternCache* cache = cacheable ? cache_for_read(request.keys(0)) : nullptr) return cache->read(call);
    read_from_cluster(call, false);
  }

  void read_from_cluster(const StoreCallPtr& call, bool stable) {
    const v1::StoreRequest& request = call->request;
    if (request.operation() == v1::STORE_WAIT && !request.no_wait() && stable) return waits.add(call);
    merger.add(call);
  }

  PatternCache* cache_for_read(const std::string& key) {
    const std::string pattern = tcpstore::pattern_of(key);
    if (const auto it = caches.find(pattern); it != caches.end()) return it->second.get();
    if (caches.size() >= kPatternCachesMax) std::erase_if(caches, [](const auto& entry) { return entry.second->is_counting(); });
    if (caches.size() >= kPatternCachesMax) return nullptr;
    if (caches.empty()) schedule_sweep();
    const auto on_miss = [this](const StoreCallPtr& call, bool stable) { read_from_cluster(call, stable); };
    return (caches[pattern] = std::make_shared<PatternCache>(link, pattern, cached_bytes, on_miss)).get();
  }

  void schedule_sweep() {
    sweep_timer->set(link.channel().now() + kCacheSweepInterval, [this] {
      std::erase_if(caches, [](const auto& entry) { return !entry.second->take_used(); });
      if (!caches.empty()) schedule_sweep();
    });
  }

  StoreLink link;
  StoreWaits waits{link};
  StoreMerger merger{link.channel().loop(), std::bind_front(&Parts::pass_on, this), std::bind_front(&Parts::send, this)};
  CallId last_id = 0;
  boost::unordered_flat_map<CallId, Open> open;
  std::vector<std::pair<CallId, Result<v1::StoreResponse>>> finished;  ///< their workers get them in the next turn
  std::map<uint64_t, StoreCallPtr> queued_writes;  ///< by their place in the queue
  uint64_t last_place = 0;
  size_t bytes_in_flight = 0;
  tcpstore::WriteOrder order;
  size_t kept_arrivals = 0;
  size_t cached_bytes = 0;
  std::unordered_map<std::string, std::shared_ptr<PatternCache>> caches;  ///< by pattern
  const std::unique_ptr<Timer> sweep_timer;
};

StoreCaller::StoreCaller(Channel& channel, std::string run, uint64_t attempt, bool keep) : parts_(std::make_shared<Parts>(channel, std::move(run), attempt, keep)) {}

StoreCaller::~StoreCaller() {
  // The newest goes first, so that cancelling a write sends nothing that waits behind it.
  std::vector<CallId> ids;
  ids.reserve(parts_->open.size());
  for (const auto& [id, entry] : parts_->open) ids.push_back(id);
  std::ranges::sort(ids, std::greater());
  for (const CallId id : ids) parts_->drop(id);
}

bool StoreCaller::try_answer(const tcpstore::Message& message, std::string& out) {
  using enum tcpstore::Op;
  const bool reads = message.op == kGet || message.op == kMultiGet || message.op == kWait || message.op == kCheck;
  if (!reads || message.keys.empty()) return false;
  return try_answer({message.op, {message.keys.begin(), message.keys.end()}}, channel().now(), out);
}

bool StoreCaller::try_answer(const tcpstore::ReadView& read, Instant arrived, std::string& out) {
  if (!parts_->order.is_idle())
    for (const std::string_view key : read.keys)
      if (parts_->order.is_written(key)) return false;
  const auto it = parts_->caches.find(tcpstore::pattern_of(read.keys[0]));
  return it != parts_->caches.end() && it->second->try_answer(read, arrived, out);
}

std::optional<std::string> StoreCaller::key_to_refresh(const tcpstore::ReadView& read) const {
  const auto it = parts_->caches.find(tcpstore::pattern_of(read.keys[0]));
  if (it == parts_->caches.end() || !it->second->is_caching()) return std::nullopt;
  if (!it->second->contains(read.keys.back()))
    for (const std::string_view key : read.keys)
      if (!it->second->contains(key)) return std::string(key);
  return std::string(read.keys.back());
}

CallId StoreCaller::call(v1::StoreRequest request, Done done, const void* writer) {
  const CallId id = prepare(std::move(request), std::move(done), writer);
  start(id);
  return id;
}

CallId StoreCaller::prepare(v1::StoreRequest request, Done done, const void* writer) {
  const auto call = std::make_shared<StoreCall>();
  call->id = ++parts_->last_id;
  call->request = std::move(request);
  call->arrived = channel().now();
  call->finish = [parts = parts_.get(), call = call.get()](Result<v1::StoreResponse> answer) { parts->finish(*call, std::move(answer)); };
  const auto ticket = parts_->order.add(call->request, writer != nullptr ? writer : call.get());
  parts_->open.emplace(call->id, Parts::Open{call, std::move(done), ticket});
  return call->id;
}

bool StoreCaller::merge(CallId prepared, const v1::StoreRequest& next) {
  const Parts::Open& entry = parts_->open.at(prepared);
  return parts_->order.merge(entry.ticket, entry.call->request, next);
}

void StoreCaller::start(CallId id) {
  parts_->order.start_in_turn(parts_->open.at(id).ticket, [parts = parts_.get(), id] {
    const StoreCallPtr call = parts->open.at(id).call;
    if (is_store_read(call->request.operation())) parts->read(call);
    else if (parts->open.at(id).is_kept_arrival) parts->send(call);
    else parts->merger.add(call);
  });
}

void StoreCaller::cancel(CallId id) {
  if (!parts_->keep_arrival(id)) parts_->drop(id);
}

Channel& StoreCaller::channel() const { return parts_->link.channel(); }
uint64_t StoreCaller::attempt() const { return parts_->link.attempt(); }
size_t StoreCaller::absent() const { return parts_->link.absent(); }

}  // namespace rallypoint::client
