#include "storage/lease/lessor.h"

#include <algorithm>
#include <set>
#include <unordered_map>
#include <utility>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "raft/base/crc32c.h"
#include "raft/base/keyed_hash.h"
#include "raft/base/reason.h"
#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "storage/lease/deadline_heap.h"
#include "storage/lease/lease_row.h"

namespace rallypoint::lease {
namespace {

// Rows: lease_row.h.

constexpr int64_t kSecond = 1'000'000;
/// Times that do not fit the clock: as good as never.
constexpr int64_t kFarSeconds = int64_t{1} << 40;

uint64_t mix(uint64_t x) {
  x ^= x >> 33;
  x *= 0xff51afd7ed558ccdULL;
  return x ^ x >> 33;
}

}  // namespace

struct Lessor::State {
  struct Lease {
    int64_t granted_s = 0;
    int64_t remaining_s = 0;                        ///< checkpointed; 0 = none
    Grant grant = 0;
    uint64_t owner = 0;
    std::unique_ptr<Origin> origin;                 ///< null = not known
    std::unique_ptr<std::set<std::string, std::less<>>> keys;  ///< null = none
    /// When its client must take it for lost, in cluster time. Until version 2: when it ends, by the leader's clock; 0 = not looked
    /// at since it was granted.
    Instant expires;
    // Until version 2, and then of the leader alone.
    uint32_t expiry_place = UINT32_MAX;
    uint32_t checkpoint_place = UINT32_MAX;
    bool revoke_handed_out = false;
    bool checkpoint_under_way = false;              ///< handed out, and neither applied nor known to be lost
    bool removal_under_way = false;                 ///< renew() has asked for the removal of the note, it is not applied yet
  };
  using Named = std::pair<const int64_t, Lease>;
  struct ExpiryTraits {
    static uint32_t& place(Named& named) { return named.second.expiry_place; }
    static int64_t order(const Named& named) { return named.first; }
  };
  struct CheckpointTraits {
    static uint32_t& place(Named& named) { return named.second.checkpoint_place; }
    static int64_t order(const Named& named) { return named.first; }
  };

  explicit State(const Settings& s) : settings(s) {}
  Settings settings;
  std::unordered_map<int64_t, Lease, KeyedHash> leases;
  std::set<int64_t> changed;
  std::unordered_map<uint64_t, int64_t> owned;  ///< the number of leases by owner; never 0
  Grant grants = 0;  ///< number of the newest
  bool grants_changed = false;
  uint64_t digest = 0;
  Counts counts;
  bool promoted = false;
  ClusterVersion version = ClusterVersion::k1;
  DeadlineHeap<Named, ExpiryTraits> expiries;
  DeadlineHeap<Named, CheckpointTraits> checkpoints;

  [[nodiscard]] bool replicates_time() const { return version >= since::kLeaseTimeInLog; }
  /// The field of a row that tells how long it lives.
  [[nodiscard]] int64_t time_in_row(const Lease& lease) const { return replicates_time() ? lease.expires.us : lease.remaining_s; }
  [[nodiscard]] uint64_t digest_of(int64_t id, const Lease& lease) const {
    const uint64_t origin = lease.origin ? mix(static_cast<uint64_t>(lease.origin->unix_us)) + crc32c(0, lease.origin->address) : 0;
    return mix(static_cast<uint64_t>(id) * 31 + mix(static_cast<uint64_t>(lease.granted_s) + mix(lease.grant + mix(lease.owner) + origin)) + static_cast<uint64_t>(time_in_row(lease)));
  }
  static Instant end_of(const Lease& lease) { return lease.expires + spare(lease.granted_s); }
  /// Changes what digest and row say of it.
  template <class Change>
  void change(Named& named, const Change& change) {
    digest -= digest_of(named.first, named.second);
    change(named.second);
    digest += digest_of(named.first, named.second);
    changed.insert(named.first);
  }
  static Instant after(Instant now, int64_t seconds) { return now + Duration::micros(std::min(seconds, kFarSeconds) * kSecond); }
  /// Clients renew in a third of the time, so that a short lease gets a note only when it has been left alone; without one
  /// a leader that changes more often than it runs out would keep it for ever.
  [[nodiscard]] Duration checkpoint_every(const Lease& lease) const {
    return std::min(settings.checkpoint_every, Duration::micros(std::min(lease.granted_s, kFarSeconds) * kSecond / 2));
  }
  /// It has `seconds` from now on, and `extra`.
  void start(Named& named, Instant now, int64_t seconds, Duration extra) {
    Lease& lease = named.second;
    lease.expires = after(now, seconds) + extra;
    lease.revoke_handed_out = false;
    expiries.schedule(named, lease.expires);
    checkpoints.schedule(named, now + checkpoint_every(lease));
  }
  void stop_clock() {
    promoted = false;
    expiries.clear();
    checkpoints.clear();
    for (auto& [id, lease] : leases) {
      lease.expires = Instant();
      lease.revoke_handed_out = lease.checkpoint_under_way = lease.removal_under_way = false;
    }
  }
};

void Lessor::set_version(ClusterVersion version, Instant now) {
  State& state = *state_;
  if (state.version == version) return;
  if (version < since::kLeaseOrigins)
    for (auto& named : state.leases)
      if (named.second.origin) state.change(named, [](State::Lease& lease) { lease.origin.reset(); });
  if (version < since::kLeaseOwners) {
    for (auto& named : state.leases)
      if (named.second.owner != 0) state.change(named, [](State::Lease& lease) { lease.owner = 0; });
    state.owned.clear();
    if (!state.leases.empty()) state.owned[0] = static_cast<int64_t>(state.leases.size());
  }
  // Between versions 2 and 3, released members give every lease its full time again. Later changes keep the deadlines.
  if (std::min(state.version, version) >= since::kLeaseTimeInLog && std::max(state.version, version) >= since::kLeaseDeadlinesKept) {
    state.version = version;
    return;
  }
  std::unordered_map<int64_t, Instant, KeyedHash> ends;  // stop_clock() forgets them
  if (state.replicates_time())
    for (const auto& [id, lease] : state.leases) ends[id] = lease.expires;
  state.stop_clock();
  state.version = version;
  state.digest = 0;
  for (auto& named : state.leases) {
    State::Lease& lease = named.second;
    if (state.replicates_time()) {
      lease.expires = State::after(now, lease.remaining_s != 0 ? lease.remaining_s : lease.granted_s);
      lease.remaining_s = 0;
      state.expiries.push(State::end_of(lease), named);
    } else {
      lease.remaining_s = std::clamp<int64_t>((ends[named.first] - now).us / kSecond + 1, 1, lease.granted_s);
    }
    state.digest += state.digest_of(named.first, lease);
    state.changed.insert(named.first);
  }
}

Lessor::Lessor(Settings settings) : state_(std::make_unique<State>(settings)) {}
Lessor::~Lessor() = default;

Status Lessor::load(const storage::EngineView& view) {
  State& state = *state_;
  state.stop_clock();
  state.leases.clear();
  state.owned.clear();
  state.changed.clear();
  state.grants = 0;
  state.grants_changed = false;
  state.digest = 0;
  Status damage;
  RALLY_RETURN_IF_ERROR(view.scan(std::string(1, kRowPrefix), std::string(1, kRowPrefix + 1), [&](std::string_view key, std::string_view value) {
    if (key == kGrantsRow && value.size() == 8) return state.grants = static_cast<Grant>(big_endian_at<int64_t>(value, 0)), true;
    const auto row = parse_row(key, value);
    if (!row) return damage = Status::data_loss("a lease row of the state is malformed"), false;
    auto& named = *state.leases.try_emplace(row->id).first;
    State::Lease& lease = named.second;
    lease.granted_s = row->granted_s;
    (state.replicates_time() ? lease.expires.us : lease.remaining_s) = row->time;
    lease.grant = row->grant;
    lease.owner = row->owner;
    ++state.owned[lease.owner];
    if (Origin origin{row->granted_unix_us, std::string(row->address)}; origin.is_known()) lease.origin = std::make_unique<Origin>(std::move(origin));
    if (lease.granted_s <= 0 || lease.remaining_s < 0 || lease.remaining_s > lease.granted_s || lease.expires.us < 0)
      return damage = Status::data_loss("a lease row of the state has impossible times"), false;
    if (state.replicates_time()) state.expiries.push(State::end_of(lease), named);
    state.digest += state.digest_of(row->id, lease);
    return true;
  }));
  return damage;
}

Result<int64_t> Lessor::grant(int64_t id, int64_t ttl_s, Instant now, uint64_t owner, Origin origin) {
  State& state = *state_;
  RALLY_CHECK(id != 0);
  if (ttl_s > state.settings.ttl_max_s) return Status(Code::kOutOfRange, "etcdserver: too large lease TTL");
  if (state.leases.contains(id)) return Status::failed_precondition("etcdserver: lease already exists");
  ++state.counts.granted;
  auto& named = *state.leases.try_emplace(id).first;
  State::Lease& lease = named.second;
  lease.granted_s = std::max(ttl_s, state.settings.ttl_min_s);
  lease.grant = ++state.grants;
  lease.owner = owner;
  ++state.owned[owner];
  if (state.version >= since::kLeaseOrigins && origin.is_known()) lease.origin = std::make_unique<Origin>(std::move(origin));
  state.grants_changed = true;
  if (state.replicates_time()) {
    lease.expires = State::after(now, lease.granted_s);
    state.expiries.push(State::end_of(lease), named);
  }
  state.digest += state.digest_of(id, lease);
  state.changed.insert(id);
  // Until version 2 it runs from the leader's next look at the clock (next_event), which is a tick at most.
  if (state.promoted) state.expiries.push(Instant(), named);
  return lease.granted_s;
}

Result<std::vector<std::string>> Lessor::revoke(int64_t id) {
  State& state = *state_;
  auto it = state.leases.find(id);
  if (it == state.leases.end()) return Status::of(Reason::kLeaseNotFound);
  ++state.counts.revoked;
  std::vector<std::string> keys = this->keys(id);
  state.digest -= state.digest_of(id, it->second);
  state.expiries.erase(*it);
  state.checkpoints.erase(*it);
  if (--state.owned[it->second.owner] == 0) state.owned.erase(it->second.owner);
  state.leases.erase(it);
  state.changed.insert(id);
  return keys;
}

void Lessor::prolong(int64_t id, Instant now) {
  auto it = state_->leases.find(id);
  if (it == state_->leases.end()) return;
  ++state_->counts.renewed;
  if (!RALLY_SERVER_BUG(kRenewalForgotten)) state_->change(*it, [&](State::Lease& lease) { lease.expires = State::after(now, lease.granted_s); });
  // A follower seldom reads the heap. If leases kept their old places there, a new leader would have to move them all in one step.
  state_->expiries.schedule(*it, State::end_of(it->second));
}

int64_t Lessor::count_of(uint64_t owner) const {
  const auto it = state_->owned.find(owner);
  return it == state_->owned.end() ? 0 : it->second;
}

Duration Lessor::spare(int64_t ttl_s) { return std::min(kSpareMax, Duration::millis(50 * std::min(ttl_s, kFarSeconds))); }

std::optional<Instant> Lessor::next_end() const {
  if (!state_->replicates_time() || state_->expiries.empty()) return std::nullopt;
  return state_->expiries.next();
}

std::optional<std::vector<std::string>> Lessor::end_next(Instant now) {
  if (const auto end = next_end(); !end || now < *end) return std::nullopt;
  ++state_->counts.expired;
  return *revoke(state_->expiries.top().first);
}

std::optional<std::vector<std::string>> Lessor::end_if_overdue(int64_t id, Instant now) {
  const auto it = state_->leases.find(id);
  if (it == state_->leases.end() || now < State::end_of(it->second)) return std::nullopt;
  return expire(id, it->second.grant);
}

std::vector<int64_t> Lessor::overdue(Instant now, size_t count) const {
  std::vector<int64_t> ids;
  if (!state_->replicates_time()) return ids;
  state_->expiries.visit_due(now, [&](const State::Named& named) {
    ids.push_back(named.first);
    return ids.size() < count;
  });
  return ids;
}

std::optional<std::vector<std::string>> Lessor::expire(int64_t id, Grant grant) {
  auto it = state_->leases.find(id);
  if (it == state_->leases.end() || it->second.grant != grant) return std::nullopt;
  ++state_->counts.expired;
  return *revoke(id);
}

void Lessor::checkpoint(int64_t id, Grant grant, int64_t remaining_s) {
  State& state = *state_;
  auto it = state.leases.find(id);
  if (it == state.leases.end() || it->second.grant != grant) return;
  state.change(*it, [&](State::Lease& changed) { changed.remaining_s = std::clamp<int64_t>(remaining_s, 0, changed.granted_s); });
  State::Lease& lease = it->second;
  // Notes that were handed out before a removal stand before it in the log, or are lost.
  lease.checkpoint_under_way = false;
  if (remaining_s == 0) lease.removal_under_way = false;
}

bool Lessor::exists(int64_t lease) const { return state_->leases.contains(lease); }

void Lessor::attach(int64_t lease, std::string_view key) {
  auto it = state_->leases.find(lease);
  // The keyspace may still hold the lease's keys for a moment while it is being revoked: then it deletes them next.
  if (it == state_->leases.end()) return;
  if (!it->second.keys) it->second.keys = std::make_unique<std::set<std::string, std::less<>>>();
  it->second.keys->emplace(key);
}

void Lessor::detach(int64_t lease, std::string_view key) {
  auto it = state_->leases.find(lease);
  if (it == state_->leases.end() || !it->second.keys) return;
  if (auto found = it->second.keys->find(key); found != it->second.keys->end()) it->second.keys->erase(found);
  if (it->second.keys->empty()) it->second.keys.reset();
}

void Lessor::collect_changes(storage::WriteBatch& batch) {
  if (std::exchange(state_->grants_changed, false)) {
    std::string number;
    append_big_endian<int64_t>(number, static_cast<int64_t>(state_->grants));
    batch.put(std::string(kGrantsRow), std::move(number));
  }
  for (int64_t id : state_->changed) {
    auto it = state_->leases.find(id);
    if (it == state_->leases.end()) {
      batch.erase(row_key(id));
      continue;
    }
    std::string row;
    append_big_endian<int64_t>(row, it->second.granted_s);
    append_big_endian<int64_t>(row, state_->time_in_row(it->second));
    append_big_endian<int64_t>(row, static_cast<int64_t>(it->second.grant));
    if (it->second.owner != 0 || it->second.origin) append_big_endian<int64_t>(row, static_cast<int64_t>(it->second.owner));
    if (const auto& origin = it->second.origin) {
      append_big_endian<int64_t>(row, origin->unix_us);
      row += origin->address;
    }
    batch.put(row_key(id), std::move(row));
  }
  state_->changed.clear();
}

std::optional<Lessor::Info> Lessor::find(int64_t id) const {
  auto it = state_->leases.find(id);
  if (it == state_->leases.end()) return std::nullopt;
  return Info{it->second.granted_s, it->second.remaining_s, it->second.grant, state_->replicates_time() ? it->second.expires : Instant(), it->second.owner,
              it->second.origin.get()};
}

const std::set<std::string, std::less<>>* Lessor::find_keys(int64_t id) const {
  const auto it = state_->leases.find(id);
  return it == state_->leases.end() ? nullptr : it->second.keys.get();
}

std::vector<std::string> Lessor::keys(int64_t id) const {
  auto it = state_->leases.find(id);
  if (it == state_->leases.end() || !it->second.keys) return {};
  return {it->second.keys->begin(), it->second.keys->end()};
}

std::vector<int64_t> Lessor::leases() const {
  std::vector<int64_t> ids;
  ids.reserve(state_->leases.size());
  for (const auto& [id, lease] : state_->leases) ids.push_back(id);
  std::sort(ids.begin(), ids.end());
  return ids;
}

Result<std::vector<int64_t>> Lessor::stored_leases(const storage::EngineView& view, int64_t first, size_t count) {
  std::vector<int64_t> ids;
  const std::string from = row_key(first);
  RALLY_RETURN_IF_ERROR(view.scan(from, std::string(1, kRowPrefix + 1), [&](std::string_view key, std::string_view) {
    if (key.size() == from.size()) ids.push_back(big_endian_at<int64_t>(key, 1) ^ INT64_MIN);  // not kGrantsRow
    return ids.size() < count;
  }));
  return ids;
}

Lessor::KeysSize Lessor::keys_size(int64_t id, size_t keys_max) const {
  const auto it = state_->leases.find(id);
  if (it == state_->leases.end() || !it->second.keys) return {};
  KeysSize size{it->second.keys->size(), 0};
  if (size.keys > keys_max) return size;
  for (const std::string& key : *it->second.keys) size.bytes += key.size();
  return size;
}

size_t Lessor::size() const { return state_->leases.size(); }
uint64_t Lessor::digest() const { return state_->digest; }
const Lessor::Counts& Lessor::counts() const { return state_->counts; }

void Lessor::promote(Instant now, Duration grace) {
  State& state = *state_;
  state.stop_clock();
  state.promoted = true;
  for (auto& named : state.leases) {
    yield_point();
    const State::Lease& lease = named.second;
    state.start(named, now, RALLY_SERVER_BUG(kPromoteCutsShort) ? 1 : lease.remaining_s != 0 ? lease.remaining_s : lease.granted_s, grace);
  }
}

void Lessor::demote() { state_->stop_clock(); }

void Lessor::put_off(Duration time) {
  if (!state_->promoted) return;
  for (auto& [id, lease] : state_->leases)
    if (lease.expires.us != 0) lease.expires = lease.expires + time;  // the heap looks again when it is due
}

bool Lessor::is_promoted() const { return state_->promoted; }

std::optional<Lessor::Renewed> Lessor::renew(int64_t id, Instant now) {
  State& state = *state_;
  RALLY_CHECK(state.promoted, "lease", id);
  auto it = state.leases.find(id);
  // A lease that has run out is gone, also before its revoke is through: its client was told nothing else meanwhile.
  if (it == state.leases.end() || it->second.revoke_handed_out) return std::nullopt;
  if (it->second.expires.us != 0 && it->second.expires <= now) return std::nullopt;
  State::Lease& lease = it->second;
  ++state.counts.renewed;
  if (!RALLY_SERVER_BUG(kRenewalForgotten)) state.start(*it, now, lease.granted_s, {});
  // A checkpoint that is on its way counts: it would be stored behind this renewal and say too little.
  lease.removal_under_way |= lease.remaining_s != 0 || lease.checkpoint_under_way;
  return Renewed{lease.granted_s, lease.removal_under_way, lease.grant};
}

bool Lessor::awaits_removal(int64_t id) const {
  auto it = state_->leases.find(id);
  return it != state_->leases.end() && it->second.removal_under_way;
}

std::optional<int64_t> Lessor::time_left_s(int64_t id, Instant now) const {
  auto it = state_->leases.find(id);
  if (it == state_->leases.end()) return std::nullopt;
  if (!state_->replicates_time() && (!state_->promoted || it->second.expires.us == 0)) return it->second.granted_s;
  return std::max<int64_t>(0, (it->second.expires - now).us / kSecond);
}

std::vector<Lessor::Due> Lessor::take_due(Instant now, size_t max, Duration retry_after) {
  State& state = *state_;
  std::vector<Due> due;
  while (!state.expiries.empty() && state.expiries.next() <= now && due.size() < max) {
    yield_point();
    auto& named = state.expiries.top();
    auto& [id, lease] = named;
    if (lease.expires.us == 0) {  // new: its time begins here
      state.start(named, now, lease.granted_s, {});
    } else if (lease.expires <= now) {
      due.push_back({id, lease.grant});
      lease.revoke_handed_out = true;
    }
    state.expiries.schedule(named, lease.revoke_handed_out ? now + retry_after : lease.expires);
  }
  return due;
}

std::vector<Lessor::Checkpoint> Lessor::take_checkpoints(Instant now, size_t max) {
  State& state = *state_;
  std::vector<Checkpoint> checkpoints;
  while (!state.checkpoints.empty() && state.checkpoints.next() <= now && checkpoints.size() < max) {
    yield_point();
    auto& named = state.checkpoints.top();
    auto& [id, lease] = named;
    if (lease.revoke_handed_out || lease.expires <= now) {
      state.checkpoints.erase(named);  // it ends
      continue;
    }
    // Rounded up: a new leader must never give less than what was left.
    if (!lease.removal_under_way) {
      checkpoints.push_back({id, lease.grant, std::min(lease.granted_s, ((lease.expires - now).us + kSecond - 1) / kSecond)});
      lease.checkpoint_under_way = true;
    }
    state.checkpoints.schedule(named, now + state.checkpoint_every(lease));
  }
  return checkpoints;
}

std::optional<Instant> Lessor::next_event() const {
  if (!state_->promoted) return std::nullopt;
  std::optional<Instant> next;
  if (!state_->expiries.empty()) next = state_->expiries.next();
  if (!state_->checkpoints.empty() && (!next || state_->checkpoints.next() < *next)) next = state_->checkpoints.next();
  return next;
}

}  // namespace rallypoint::lease
