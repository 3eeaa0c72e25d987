#include "storage/mvcc/keyspace.h"

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "raft/base/yield.h"
#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {

Status key_missing() { return Status::invalid_argument("etcdserver: key is not provided"); }
Status compacted_error() { return {Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted"}; }
Status future_error() { return {Code::kOutOfRange, "etcdserver: mvcc: required revision is a future revision"}; }

void append_header(std::string& out, const HeaderInfo& header, int64_t revision) {
  wire::append_message(out, 1, {});
  const size_t start = out.size();
  wire::append_number(out, 1, static_cast<int64_t>(header.cluster_id));
  wire::append_number(out, 2, static_cast<int64_t>(header.member_id));
  wire::append_number(out, 3, revision);
  wire::append_number(out, 4, static_cast<int64_t>(header.raft_term));
  out[start - 1] = static_cast<char>(out.size() - start);  // four numbers of at most eleven bytes: the length is one byte
}

Status Keyspace::State::check_revision(int64_t wanted) const {
  if (wanted > revision) return future_error();
  if (wanted > 0 && wanted < compacted) return compacted_error();
  return Status::ok();
}

Result<Bytes> Keyspace::State::row(const Version& version) const {
  yield_point();
  const Revision at = version.revision();
  if (const Bytes* cached = cache.find(at, version.place)) return *cached;
  auto value = engine->get(row_key(at, false));
  if (!value.is_ok()) return value.status();
  if (!value->has_value())
    return Status::data_loss("the keyspace has no row for revision " + std::to_string(at.main) + "." + std::to_string(at.sub) + ", which its index names");
  Bytes bytes(std::move(**value));
  version.place = cache.add(at, bytes);
  return bytes;
}

namespace {
/// The pair as it was before all that the revision did, which is what etcd tells watchers.
Revision pair_before(const KeyEntry& entry, int64_t main) {
  const Version* version = entry.before({main, 0});
  return version != nullptr && !version->is_tombstone ? version->revision() : Revision{};
}
}  // namespace

void Keyspace::State::store(std::string_view key, std::string_view value, int64_t lease, const Revision& at) {
  const KeyEntry* old = index.find(key);
  const bool is_create = old == nullptr || !old->exists();
  const int64_t create = is_create ? at.main : old->create_revision;
  const int64_t version = is_create ? 1 : old->version + 1;
  const Revision previous = is_create ? Revision{} : pair_before(*old, at.main);
  if (!is_create && old->lease != 0) leases.detach(old->lease, key);
  if (lease != 0) leases.attach(lease, key);
  Bytes bytes(encode_pair({key, create, at.main, version, value, lease}));
  const uint32_t crc = crc32c(0, bytes.view());
  const uint32_t row_bytes = static_cast<uint32_t>(bytes.size() + kRowKeyBytes);
  index.put(key, {at.main, static_cast<uint32_t>(at.sub), row_bytes, crc, false, cache.add(at, bytes)}, create, version, lease);
  live_bytes += row_bytes;
  tally.add(at, false, crc);
  digest = digest * 0x100000001b3u ^ crc;
  rows.put(row_key(at, false), bytes.to_string());
  // The key's bytes are the first field of the row, right behind a tag and its length.
  const size_t offset = static_cast<size_t>(parse_pair(bytes.view())->key.data() - bytes.data());
  events.push_back({at, bytes.slice(offset, key.size()), bytes, false, is_create, previous});
}

void Keyspace::State::erase(const std::string& key, const Revision& at) {
  yield_point();
  const KeyEntry* old = index.find(key);
  const Revision previous = pair_before(*old, at.main);
  if (old->lease != 0) leases.detach(old->lease, key);
  Bytes bytes(encode_pair({key, 0, at.main, 0, {}, 0}));
  const uint32_t crc = crc32c(0, bytes.view());
  const uint32_t row_bytes = static_cast<uint32_t>(bytes.size() + kRowKeyBytes);
  index.remove(key, {at.main, static_cast<uint32_t>(at.sub), row_bytes, crc, true});
  live_bytes += row_bytes;
  tally.add(at, true, crc);
  digest = digest * 0x100000001b3u ^ ~crc;
  rows.put(row_key(at, true), bytes.to_string());
  const size_t offset = static_cast<size_t>(parse_pair(bytes.view())->key.data() - bytes.data());
  events.push_back({at, bytes.slice(offset, key.size()), bytes, true, false, previous});
}

Keyspace::Keyspace(std::unique_ptr<State> state) : state_(std::move(state)) {}
Keyspace::~Keyspace() = default;

Result<std::unique_ptr<Keyspace>> Keyspace::open(std::shared_ptr<storage::Engine> engine, Settings settings, LeaseBook& leases) {
  auto state = std::make_unique<State>(engine, settings, leases);
  auto meta = engine->get(kMetaRow);
  if (!meta.is_ok()) return meta.status();
  if (meta->has_value()) {
    if ((*meta)->size() != 24) return Status::data_loss("the keyspace's meta row is malformed");
    state->revision = big_endian_at<int64_t>(**meta);
    state->compacted = big_endian_at<int64_t>(**meta, 8);
    state->digest = big_endian_at<uint64_t>(**meta, 16);
  }
  Status damage;
  const auto load = [&](std::string_view key, std::string_view value) {
    const auto name = parse_row_key(key);
    const auto pair = parse_pair(value);
    if (!name || !pair || name->revision.main > state->revision) {
      damage = Status::data_loss("a row of the keyspace is malformed");
      return false;
    }
    const Version version{name->revision.main, static_cast<uint32_t>(name->revision.sub), static_cast<uint32_t>(value.size() + kRowKeyBytes),
                          crc32c(0, value), name->is_delete};
    if (name->is_delete) state->index.remove(pair->key, version);
    else state->index.put(pair->key, version, pair->create_revision, pair->version, pair->lease);
    state->live_bytes += version.row_bytes;
    state->tally.add(name->revision, name->is_delete, version.row_crc);
    return true;
  };
  RALLY_RETURN_IF_ERROR(engine->scan(std::string(1, kRowPrefix), std::string(1, kRowPrefix + 1), load));
  RALLY_RETURN_IF_ERROR(damage);
  for (const auto& [key, entry] : state->index.map()) {
    if (entry.lease == 0) continue;
    if (!leases.exists(entry.lease)) return Status::data_loss("a key of the keyspace hangs on a lease that does not exist");
    leases.attach(entry.lease, key);
  }
  state->cache.written(state->revision);
  return std::unique_ptr<Keyspace>(new Keyspace(std::move(state)));
}

Result<Outcome> Keyspace::put(const etcdserverpb::PutRequest& request, const HeaderInfo* header) {
  // A put is a transaction of one; this form of it saves the copies.
  State& state = *state_;
  if (request.key().empty()) return Outcome{key_missing(), {}};
  const KeyEntry* old = state.index.find(request.key());
  const bool exists = old != nullptr && old->exists();
  if (request.ignore_value() && !request.value().empty()) return Outcome{Status::invalid_argument("etcdserver: value is provided"), {}};
  if (request.ignore_lease() && request.lease() != 0) return Outcome{Status::invalid_argument("etcdserver: lease is provided"), {}};
  if (request.lease() != 0 && !state.leases.exists(request.lease())) return Outcome{Status::not_found("etcdserver: requested lease not found"), {}};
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
  state.store(request.key(), value, request.ignore_lease() ? old->lease : request.lease(), {state.revision + 1, 0});
  ++state.revision;
  state.meta_changed = true;
  if (header == nullptr) return Outcome{};
  Outcome outcome;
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
  if (state.meta_changed) {
    std::string meta;
    append_big_endian(meta, static_cast<uint64_t>(state.revision));
    append_big_endian(meta, static_cast<uint64_t>(state.compacted));
    append_big_endian(meta, state.digest);
    batch.put(std::string(kMetaRow), std::move(meta));
    state.meta_changed = false;
  }
  batch.append(std::move(state.rows));
  state.rows.clear();
  state.collected = state.revision;
}

void Keyspace::changes_written() { state_->cache.written(state_->collected); }

int64_t Keyspace::revision() const { return state_->revision; }
const Keyspace::Counts& Keyspace::counts() const { return state_->counts; }
int64_t Keyspace::compacted() const { return state_->compacted; }
const KeyIndex& Keyspace::index() const { return state_->index; }
uint64_t Keyspace::newest_bytes() const { return state_->index.newest_bytes(); }
int64_t Keyspace::live_bytes() const { return state_->live_bytes; }
bool Keyspace::has_room(int64_t bytes, int64_t limit) const {
  const int64_t excess = state_->live_bytes + bytes - limit;
  return excess <= 0 || excess <= state_->index.dead_bytes(state_->compacted);
}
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

Result<Revision> Keyspace::history(Revision from, int64_t to, size_t bytes_max, const std::function<void(Event&&)>& visit, size_t events_max) const {
  const State& state = *state_;
  RALLY_CHECK(from.main >= state.compacted, "from", from.main, "compacted", state.compacted);
  RALLY_CHECK(state.rows.empty(), "revision", state.revision);  // read between batches only: all rows are in the engine
  Status damage;
  Revision next{to + 1, 0};
  size_t bytes = 0, events = 0;
  const Status scanned = state.engine->scan(rows_from(from.main, from.sub), rows_from(to + 1), [&](std::string_view key, std::string_view value) {
    const auto name = parse_row_key(key);
    if (!name) return damage = Status::data_loss("a row of the keyspace is malformed"), false;
    if (events != 0 && (bytes >= bytes_max || events >= events_max)) {
      next = name->revision;
      return false;
    }
    yield_point();
    ++events;
    bytes += value.size() + kRowKeyBytes;
    Bytes row = Bytes::copy_of(value);
    const auto pair = parse_pair(row.view());
    if (!pair) return damage = Status::data_loss("a row of the keyspace is malformed"), false;
    Event event{name->revision, row.slice(static_cast<size_t>(pair->key.data() - row.data()), pair->key.size()), row, name->is_delete,
                !name->is_delete && pair->version == 1, {}};
    if (const KeyEntry* entry = event.is_create ? nullptr : state.index.find(pair->key)) event.previous = pair_before(*entry, name->revision.main);
    visit(std::move(event));
    return true;
  });
  RALLY_RETURN_IF_ERROR(scanned);
  RALLY_RETURN_IF_ERROR(damage);
  return next;
}

}  // namespace rallypoint::mvcc
