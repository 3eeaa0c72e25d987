// The lists of inspect_list.h that show leases: the leases themselves, and the locks that are built from
// them.
#include <bit>
#include <charconv>

#include "server/node/requests/inspect_list.h"
#include "server/node/requests/key_walk.h"
#include "storage/mvcc/key_index.h"

namespace rallypoint::server {
namespace {

/// Requires that the lease exists.
void describe_lease(int64_t id, const ReadContext& context, v1::InspectedLease& row) {
  const lease::Lessor& lessor = context.machine.v3().lessor();
  const lease::Lessor::Info lease = *lessor.find(id);
  row.set_id(id);
  row.set_granted_ttl_s(lease.granted_s);
  row.set_ttl_s(lease_seconds_left(id, context));
  if (const auto* keys = lessor.find_keys(id)) row.set_keys(keys->size());
  row.set_user(user_name_of(context.machine.auth().policy(), auth::Caller{lease.owner}));
  if (lease.origin == nullptr) return;
  row.set_address(rendezvous::valid_utf8(lease.origin->address));
  row.set_granted_unix_us(lease.origin->unix_us);
}

size_t lease_json_size(const v1::InspectedLease& row) {
  constexpr size_t kNamesAndNumbers = 200;
  return kNamesAndNumbers + InspectPage::json_size_of_bytes(row.first_key()) +
         InspectPage::json_size_of_string(row.user()) + InspectPage::json_size_of_string(row.address());
}

/// The lessor has no order, so the ids come from the engine. It has all leases, because slices run between
/// batches. A position is an id in decimal.
class LeaseList final : public InspectList<v1::InspectLeasesResponse> {
 public:
  LeaseList(const v1::InspectLeasesRequest& request, auth::Caller caller)
      : InspectList(caller, request.limit()), only_(request.id()) {
    std::from_chars(request.from().data(), request.from().data() + request.from().size(), next_id_);
  }

 private:
  static constexpr size_t kPerSlice = 64;
  /// After so many leases the page ends, although it has room. They are those of other users.
  static constexpr size_t kVisitsMax = 4096;
  static constexpr size_t kFirstKeyBytesMax = 256;

  Result<bool> read_slice(const ReadContext& context, const auth::User* user) override {
    if (user == nullptr) response_.set_total(context.machine.v3().lessor().size());
    if (only_ != 0) return add(only_, context, user), true;
    const auto ids = lease::Lessor::stored_leases(*context.machine.engine(), next_id_, kPerSlice);
    if (!ids.is_ok()) return ids.status();
    for (const int64_t id : *ids) {
      if (++visits_ > kVisitsMax || !add(id, context, user)) {
        response_.set_next(std::to_string(position_before(id)));
        return true;
      }
      last_id_ = id;
    }
    if (ids->size() < kPerSlice || ids->back() == INT64_MAX) return true;
    next_id_ = ids->back() + 1;
    return false;
  }

  /// The id may be another user's, so this keeps only the bits that set it apart from the last one.
  [[nodiscard]] int64_t position_before(int64_t id) const {
    return id & static_cast<int64_t>(~(std::bit_floor(static_cast<uint64_t>(id ^ last_id_)) - 1));
  }

  /// Returns false if the page is full.
  bool add(int64_t id, const ReadContext& context, const auth::User* user) {
    const lease::Lessor& lessor = context.machine.v3().lessor();
    const std::optional<lease::Lessor::Info> lease = lessor.find(id);
    if (!lease) return true;
    const auto* keys = lessor.find_keys(id);
    const auth::Policy& policy = context.machine.auth().policy();
    const bool shows_keys =
        keys != nullptr && (user == nullptr || policy.rights_of(*user)->read.covers_all(*keys));
    if (user != nullptr && !shows_keys && auth::Caller{lease->owner} != user->id) return true;
    v1::InspectedLease row;
    describe_lease(id, context, row);
    if (shows_keys) row.set_first_key(keys->begin()->substr(0, kFirstKeyBytesMax));
    if (!page_.add(lease_json_size(row))) return false;
    *response_.add_leases() = std::move(row);
    return true;
  }

  const int64_t only_;
  int64_t next_id_ = INT64_MIN;
  int64_t last_id_ = 0;  ///< Every page has visited one before it ends.
  size_t visits_ = 0;
};

class LockList final : public InspectList<v1::InspectLocksResponse> {
 public:
  LockList(const v1::InspectLocksRequest& request, auth::Caller caller)
      : InspectList(caller, request.limit()),
        prefix_(request.prefix()),
        position_(std::max(request.prefix(), request.from())) {}

 private:
  using Lock = v1::InspectLocksResponse::Lock;
  using Party = v1::InspectLocksResponse::Party;
  static constexpr size_t kPerSlice = 16;
  static constexpr int kWaitersMax = 5;
  /// So many keys below the name, deleted ones too, are searched for an ordinary key that blocks the lock.
  static constexpr size_t kNeighboursMax = 64;

  Result<bool> read_slice(const ReadContext& context, const auth::User* user) override {
    const mvcc::LockQueues::Queues& queues = context.machine.v3().keyspace().index().locks().queues();
    const auto rights = user == nullptr ? nullptr : context.machine.auth().policy().rights_of(*user);
    auto it = queues.lower_bound(position_);
    for (size_t steps = 0; it != queues.end() && it->first.starts_with(prefix_); ++steps) {
      if (steps == kPerSlice) return position_ = it->first, false;
      if (rights != nullptr && !may_read(rights->read, it->first)) {
        const std::string after = it->first + '\0';
        const std::optional<std::string_view> first = rights->read.first_from(after);
        it = first ? queues.lower_bound(*first) : queues.end();
        continue;
      }
      Lock lock = describe(it->first, it->second, context);
      if (!page_.add(json_size(lock))) return response_.set_next(it->first), true;
      *response_.add_locks() = std::move(lock);
      ++it;
    }
    return true;
  }

  static std::string_view name_of(std::string_view queue) {
    return queue.substr(0, queue.size() - (queue.ends_with('/') ? 1 : 0));
  }

  static bool may_read(const auth::RangeSet& readable, std::string_view queue) {
    return queue.ends_with('/') ? covers_directory(readable, name_of(queue)) : readable.covers(queue);
  }

  /// The recipes wait for every older key below the name, whatever its form.
  static std::string_view holder_of(std::string_view name, const mvcc::LockQueues::Queue& queue,
                                    const mvcc::KeyIndex& index) {
    auto oldest = *queue.begin();
    if (!name.ends_with('/')) return oldest.second;
    auto it = index.map().lower_bound(name);
    for (size_t i = 0; i < kNeighboursMax && it != index.map().end(); ++i, ++it) {
      const std::string_view key = it->first;
      if (!key.starts_with(name)) break;
      if (it->second.exists() && it->second.create_revision < oldest.first)
        oldest = {it->second.create_revision, key};
    }
    return oldest.second;
  }

  static Lock describe(std::string_view name, const mvcc::LockQueues::Queue& queue,
                       const ReadContext& context) {
    const mvcc::KeyIndex& index = context.machine.v3().keyspace().index();
    const auto fill = [&](std::string_view key, Party& party) {
      const mvcc::KeyEntry& entry = *index.find(key);
      party.set_key(std::string(key));
      party.set_create_revision(entry.create_revision);
      if (entry.lease != 0) describe_lease(entry.lease, context, *party.mutable_lease());
    };
    Lock lock;
    lock.set_name(std::string(name_of(name)));
    const std::string_view holder = holder_of(name, queue, index);
    fill(holder, *lock.mutable_holder());
    auto waiter = queue.begin();
    const bool is_held = waiter->second == holder;
    if (is_held) ++waiter;
    lock.set_waiting(queue.size() - (is_held ? 1 : 0));
    for (; waiter != queue.end() && lock.waiters_size() < kWaitersMax; ++waiter)
      fill(waiter->second, *lock.add_waiters());
    return lock;
  }

  static size_t json_size(const Lock& lock) {
    constexpr size_t kNamesAndNumbers = 70;
    const auto of_party = [](const Party& party) {
      return kNamesAndNumbers + InspectPage::json_size_of_bytes(party.key()) + lease_json_size(party.lease());
    };
    size_t bytes = kNamesAndNumbers + InspectPage::json_size_of_bytes(lock.name()) + of_party(lock.holder());
    for (const Party& waiter : lock.waiters()) bytes += of_party(waiter);
    return bytes;
  }

  const std::string prefix_;
  std::string position_;
};

}  // namespace

std::unique_ptr<LongRead> list_leases(const v1::InspectLeasesRequest& request, auth::Caller caller) {
  return std::make_unique<LeaseList>(request, caller);
}

std::unique_ptr<LongRead> list_locks(const v1::InspectLocksRequest& request, auth::Caller caller) {
  return std::make_unique<LockList>(request, caller);
}

}  // namespace rallypoint::server
