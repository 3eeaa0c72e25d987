#include "storage/mvcc/keyspace.h"

#include <algorithm>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "raft/base/reason.h"
#include "raft/base/yield.h"
#include "storage/mvcc/keyspace_state.h"
#include "storage/mvcc/row_lookahead.h"

namespace rallypoint::mvcc {

Status key_missing() { return Status::invalid_argument("etcdserver: key is not provided"); }
Status compacted_error() { return Status::of(Reason::kCompacted); }
Status future_error() { return Status::of(Reason::kFutureRevision); }

void append_header(std::string& out, const HeaderInfo& header, int64_t revision) {
  wire::append_message(out, 1, {});
  const size_t start = out.size();
  wire::append_number(out, 1, static_cast<int64_t>(header.cluster_id));
  wire::append_number(out, 2, static_cast<int64_t>(header.member_id));
  wire::append_number(out, 3, revision);
  wire::append_number(out, 4, static_cast<int64_t>(header.raft_term));
  out[start - 1] = static_cast<char>(out.size() - start);  // four numbers of at most eleven bytes: the length is one byte
}

Status Keyspace::State::check_revision(int64_t wanted, bool reads_in_gaps) const {
  if (wanted > revision) return future_error();
  if (wanted > 0 && wanted < compacted) return compacted_error();
  if (!reads_in_gaps && gaps.find(wanted) != nullptr) return compacted_error();
  return Status::ok();
}

Result<Bytes> Keyspace::State::row(const Version& version) const {
  yield_point();
  const Revision at = version.revision();
  if (const Bytes* cached = cache.find(at, version.place)) return *cached;
  Result<Bytes> bytes = read_row(*engine, at, version.row_crc);
  if (bytes.is_ok()) version.place = cache.add(RowCache::kRead, at, *bytes);
  return bytes;
}

void Keyspace::cache_rows(std::vector<Pieces::Row> rows) const {
  for (Pieces::Row& row : rows) {
    const KeyEntry* entry = state_->index.find(parse_pair(row.bytes.view()).value_or(Pair{}).key);
    const Version* version = entry != nullptr ? entry->written_at(row.revision) : nullptr;
    if (version != nullptr && !state_->cache.has(row.revision, version->place))
      version->place = state_->cache.add(RowCache::kRead, row.revision, std::move(row.bytes));
  }
}

namespace {
/// The pair as it was before all that the revision did, which is what etcd tells watchers.
Revision pair_before(const KeyEntry& entry, int64_t main) {
  const Version* version = entry.before({main, 0});
  return version != nullptr && !version->is_tombstone ? version->revision() : Revision{};
}

/// Compares rows of the history with the index, so that no event is left out silently. A quick start has built the index without
/// the rows, so then it also compares their checksums.
class HistoryCheck {
 public:
  HistoryCheck(const Keyspace::State& state, const Revision& from) : state_(state), expected_(std::max(from, kFirstWrite)) {}

  Status add(const Revision& at, std::string_view key, std::string_view row) {
    RALLY_RETURN_IF_ERROR(reach(at));
    expected_ = {at.main, at.sub + 1};
    if (!state_.has_unread_rows) return Status::ok();
    const KeyEntry* entry = state_.index.find(key);
    const Version* version = entry != nullptr ? entry->written_at(at) : nullptr;
    return version == nullptr || version->row_crc == crc32c(0, row) ? Status::ok() : damage(at);
  }
  /// Fails if a row before this one was left out. A restore or a compaction can leave a true gap, so the index decides.
  Status reach(const Revision& at) const {
    if (at <= expected_) return Status::ok();
    const bool is_inside = expected_.sub != 0 && expected_.sub < state_.sizes.rows_of(expected_.main);
    if (!is_inside && at <= Revision{state_.gaps.next_written(expected_.main + (expected_.sub != 0 ? 1 : 0)), 0}) return Status::ok();
    for (const auto& item : state_.index.map()) {
      yield_point();
      const Version* version = item.second.before(at);
      if (version != nullptr && expected_ <= version->revision()) return damage(version->revision());
    }
    return Status::ok();
  }

 private:
  static constexpr Revision kFirstWrite{2, 0};
  Status damage(const Revision& at) const {
    state_.engine->report_damage();
    return Status::data_loss("the row of revision " + std::to_string(at.main) + " is missing or wrong; " + kDamagedDataAdvice);
  }

  const Keyspace::State& state_;
  Revision expected_;
};
}  // namespace

RowSummary summary_of(const Pair& pair, std::string_view row, const RowName& name) {
  const Version version{name.revision.main, static_cast<uint32_t>(name.revision.sub), static_cast<uint32_t>(row.size() + kRowKeyBytes), crc32c(0, row),
                        name.is_delete};
  return {pair.key, version, pair.create_revision, pair.version, pair.lease};
}

void Keyspace::State::add_to_index(const RowSummary& row) {
  if (row.version.is_tombstone) index.remove(row.key, row.version);
  else index.put(row.key, row.version, row.create_revision, row.number, row.lease);
  sizes.add(row.version.revision(), compacted);
  live_bytes += row.version.row_bytes;
  tally.add(row.version.revision(), row.version.is_tombstone, row.version.row_crc);
}

void Keyspace::State::add_row(const Pair& pair, const RowName& name, const Revision& previous) {
  Bytes bytes = make_row(pair);
  const RowSummary row = summary_of(pair, bytes.view(), name);
  if (!name.is_delete) row.version.place = cache.add(RowCache::kWritten, name.revision, bytes);
  add_to_index(row);
  summaries.add(row);
  digest = digest * 0x100000001b3u ^ (name.is_delete ? ~row.version.row_crc : row.version.row_crc);
  rows.put_shared(row_key(name.revision, name.is_delete), bytes);
  // The key's bytes are the first field of the row, right behind a tag and its length.
  Bytes key = bytes.slice(1 + wire::varint_size(pair.key.size()), pair.key.size());
  events.push_back({name.revision, std::move(key), std::move(bytes), name.is_delete, pair.version == 1, previous});
}

void Keyspace::State::store(const KeyEntry* old, std::string_view key, std::string_view value, int64_t lease, const Revision& at) {
  const bool is_create = old == nullptr || !old->exists();
  if (!is_create) cache.supersede(old->newest.revision(), old->newest.place);
  if (!is_create && old->lease != 0) leases.detach(old->lease, key);
  if (lease != 0) leases.attach(lease, key);
  if (is_create) add_row({key, at.main, at.main, 1, value, lease}, {at, false}, {});
  else add_row({key, old->create_revision, at.main, old->version + 1, value, lease}, {at, false}, pair_before(*old, at.main));
}

void Keyspace::State::erase(std::string_view key, const Revision& at) {
  yield_point();
  const KeyEntry* old = index.find(key);
  cache.supersede(old->newest.revision(), old->newest.place);
  if (old->lease != 0) leases.detach(old->lease, key);
  add_row({key, 0, at.main, 0, {}, 0}, {at, true}, pair_before(*old, at.main));
}

Keyspace::Keyspace(std::unique_ptr<State> state) : state_(std::move(state)) {}
Keyspace::~Keyspace() = default;

Result<Outcome> Keyspace::put(const etcdserverpb::PutRequest& request, const HeaderInfo* header) {
  // A put is a transaction of one; this form of it saves the copies.
  State& state = *state_;
  if (request.key().empty()) return Outcome{key_missing(), {}};
  const KeyEntry* old = state.index.find(request.key());
  const bool exists = old != nullptr && old->exists();
  if (request.ignore_value() && !request.value().empty()) return Outcome{Status::invalid_argument("etcdserver: value is provided"), {}};
  if (request.ignore_lease() && request.lease() != 0) return Outcome{Status::invalid_argument("etcdserver: lease is provided"), {}};
  if (request.lease() != 0 && !state.leases.exists(request.lease())) return Outcome{Status::of(Reason::kLeaseNotFound), {}};
  if ((request.ignore_value() || request.ignore_lease()) && !exists) return Outcome{Status::invalid_argument("etcdserver: key not found"), {}};
  Bytes before;
  if (exists && (request.ignore_value() || (request.prev_kv() && header != nullptr))) {
    auto row = state.row(old->newest);
    if (!row.is_ok()) return row.status();
    before = std::move(*row);
  }
  std::string_view value = request.value();
  if (request.ignore_value()) value = parse_pair(before.view())->value;
  ++state.counts.puts;
  state.store(old, request.key(), value, request.ignore_lease() ? old->lease : request.lease(), {state.revision + 1, 0});
  ++state.revision;
  state.meta_changed = true;
  if (header == nullptr) return Outcome{};
  Outcome outcome;
  outcome.response.reserve(47 + before.size());
  append_header(outcome.response, *header, state.revision);
  if (request.prev_kv() && exists) wire::append_message(outcome.response, 2, before.view());
  return outcome;
}

Status Keyspace::delete_keys(const std::vector<std::string>& keys) {
  State& state = *state_;
  int64_t sub = 0;
  for (const std::string& key : keys) {
    const KeyEntry* entry = state.index.find(key);
    if (entry != nullptr && entry->exists()) state.erase(key, {state.revision + 1, sub++});
  }
  if (sub > 0) {
    ++state.revision;
    state.meta_changed = true;
  }
  return Status::ok();
}

std::vector<Event> Keyspace::take_events() { return std::exchange(state_->events, {}); }

void Keyspace::collect_changes(storage::WriteBatch& batch) {
  State& state = *state_;
  if (std::exchange(state.meta_changed, false)) put_keyspace_meta({state.revision, state.compacted, state.digest}, batch);
  state.summaries.collect_changes(batch);
  batch.append(std::move(state.rows));
  state.rows.clear();
  state.collected = state.revision;
}

void Keyspace::changes_written() { state_->cache.written(state_->collected); }

int64_t Keyspace::revision() const { return state_->revision; }
const Keyspace::Counts& Keyspace::counts() const { return state_->counts; }
int64_t Keyspace::compacted() const { return state_->compacted; }
const RevisionGaps& Keyspace::gaps() const { return state_->gaps; }
const KeyIndex& Keyspace::index() const { return state_->index; }
uint64_t Keyspace::newest_bytes() const { return state_->index.newest_bytes(); }
int64_t Keyspace::live_bytes() const { return state_->live_bytes; }
bool Keyspace::has_room(int64_t bytes, int64_t limit) const {
  const int64_t excess = state_->live_bytes + bytes - limit;
  return excess <= 0 || excess <= state_->index.dead_bytes(state_->compacted);
}
bool Keyspace::has_unread_rows() const { return state_->has_unread_rows; }
RowTally Keyspace::tally() const { return state_->tally; }
size_t Keyspace::keys() const { return state_->index.live(); }
uint64_t Keyspace::digest() const { return state_->digest * 31 + static_cast<uint64_t>(state_->revision) * 7 + static_cast<uint64_t>(state_->compacted); }

Result<std::optional<Bytes>> Keyspace::pair_at(std::string_view key, const Revision& revision) const {
  const KeyEntry* entry = state_->index.find(key);
  const Version* version = entry != nullptr ? entry->written_at(revision) : nullptr;
  if (version == nullptr) return std::optional<Bytes>();
  auto row = state_->row(*version);
  if (!row.is_ok()) return row.status();
  return std::optional<Bytes>(std::move(*row));
}

std::optional<Pieces::Row> Keyspace::previous_of(const Event& event) const {
  const KeyEntry* entry = state_->index.find(event.key.view());
  if (entry == nullptr) return std::nullopt;
  (void)state_->cache.find(entry->newest.revision(), entry->newest.place);
  const Version* version = event.previous.main != 0 ? entry->written_at(event.previous) : nullptr;
  if (version == nullptr) return std::nullopt;
  Pieces::Row row = reference_to(*version);
  if (const Bytes* cached = state_->cache.peek(row.revision, row.place)) row.bytes = *cached;
  return row;
}

std::shared_ptr<RowLoad> Keyspace::open_load(int64_t revision) const {
  return std::make_shared<RowLoad>(state_->engine, std::make_shared<RevisionPin>(*state_, revision));
}

std::shared_ptr<HistoryLoad> Keyspace::load_history(const Revision& from, const Revision& until, size_t bytes_max) const {
  RALLY_CHECK(until <= Revision({state_->cache.written() + 1, 0}), "until", until.main, "written", state_->cache.written());
  return std::make_shared<HistoryLoad>(state_->engine, from, until, bytes_max);
}

Result<Revision> Keyspace::history(Revision from, int64_t to, size_t bytes_max, const std::function<void(Event&&)>& visit, size_t events_max,
                                   const LoadedHistory* loaded) const {
  const State& state = *state_;
  RALLY_CHECK(from.main >= state.compacted, "from", from.main, "compacted", state.compacted);
  Status damage;
  Revision next{to + 1, 0};
  size_t bytes = 0, events = 0;
  HistoryCheck check(state, from);
  const auto take = [&](Event event) {
    if (events != 0 && (bytes >= bytes_max || events >= events_max)) {
      next = event.revision;
      return false;
    }
    yield_point();
    ++events;
    bytes += event.kv.size() + kRowKeyBytes;
    if (damage = check.add(event.revision, event.key.view(), event.kv.view()); !damage.is_ok()) return false;
    const KeyEntry* entry = event.is_create ? nullptr : state.index.find(event.key.view());
    event.previous = entry != nullptr ? pair_before(*entry, event.revision.main) : Revision{};
    visit(std::move(event));
    return true;
  };
  if (loaded != nullptr) {
    next = std::min(next, loaded->end);
    auto event = std::ranges::lower_bound(loaded->events, from, {}, &Event::revision);
    while (event != loaded->events.end() && event->revision < next && take(*event)) ++event;
  } else {
    bool goes_on = true;
    const auto take_row = [&](std::string_view key, std::string_view value) {
      Result<Event> event = parse_event(key, value);
      damage = event.status();
      return goes_on = damage.is_ok() && take(std::move(*event));
    };
    const std::string first = rows_from(from.main, from.sub), end = rows_from(to + 1);
    RALLY_RETURN_IF_ERROR(state.engine->scan(first, end, take_row));
    for (const auto& unwritten : state.rows.operations())
      if (goes_on && !unwritten.shared.empty() && first <= unwritten.key && unwritten.key < end) take_row(unwritten.key, unwritten.content());
  }
  RALLY_RETURN_IF_ERROR(damage);
  RALLY_RETURN_IF_ERROR(check.reach(next));
  return next;
}

}  // namespace rallypoint::mvcc
