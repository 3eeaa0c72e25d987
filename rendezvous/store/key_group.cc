#include "rendezvous/store/key_group.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "rendezvous/store.pb.h"

namespace rallypoint::rendezvous {
namespace {

/// A slice visits about this much of each group. Visiting a name counts as kListedNameBytes more.
constexpr size_t kListedBytesPerSlice = 64 << 10, kListedNameBytes = 128;

/// Lowers `last` to the last name that a slice may visit in this map. nullopt = the slice has no end.
template <class Map>
void limit_slice(const Map& names, std::string_view from, std::optional<std::string_view>& last) {
  size_t bytes = 0;
  for (auto it = names.lower_bound(from); it != names.end() && (!last || it->first < *last); ++it)
    if ((bytes += it->first.size() + kListedNameBytes) >= kListedBytesPerSlice) last = it->first;
}

}  // namespace

void KeyGroup::add_to_sums(Iterator it) {
  size_.add(size_of(it));
  digest_ += it->second.hasher.hash();
  leftover_digest_ += it->second.leftover_hash;
}

void KeyGroup::remove_from_sums(Iterator it) {
  size_.remove(size_of(it));
  digest_ -= it->second.hasher.hash();
  leftover_digest_ -= it->second.leftover_hash;
}

KeyGroup::Iterator KeyGroup::add(std::string key, Value value) {
  value.added = ++changes_;
  // The hint is for rows, which are loaded in order.
  const auto it = entries_.emplace_hint(entries_.end(), std::move(key), std::move(value));
  add_to_sums(it);
  return it;
}

KeyGroup::Entries::node_type KeyGroup::take(Iterator it) {
  remove_from_sums(it);
  if (is_listed() && it->second.added <= *listed_at_.rbegin())
    removals_.push_back(removed_.emplace(it->first, Removed{it->second.added, ++changes_}));
  return entries_.extract(it);
}

KeyGroup::Iterator KeyGroup::move_to(KeyGroup& other, Iterator it) {
  auto node = take(it);
  return other.add(std::move(node.key()), std::move(node.mapped()));
}

void KeyGroup::replace(Iterator it, std::string_view row, std::string_view bytes) {
  remove_from_sums(it);
  std::string(bytes).swap(it->second.bytes);  // An assignment would keep the memory of a longer value.
  it->second.hasher = RowHasher(row, bytes);
  add_to_sums(it);
}

void KeyGroup::append(Iterator it, std::string_view bytes) {
  remove_from_sums(it);
  it->second.bytes += bytes;
  it->second.hasher.append(bytes);
  add_to_sums(it);
}

void KeyGroup::end_listing(uint64_t change) {
  listed_at_.erase(listed_at_.find(change));
  const uint64_t oldest = is_listed() ? *listed_at_.begin() : changes_;
  for (; !removals_.empty() && removals_.front()->second.removed <= oldest; removals_.pop_front())
    removed_.erase(removals_.front());
}

KeyListing::KeyListing(std::span<const std::shared_ptr<KeyGroup>> groups) {
  for (const auto& group : groups) {
    if (group->is_empty()) continue;
    sources_.push_back({group, group->changes_});
    group->listed_at_.insert(group->changes_);
  }
}

KeyListing::~KeyListing() {
  for (const Source& source : sources_) source.group->end_listing(source.change);
}

std::string KeyListing::take_slice() {
  std::optional<std::string_view> last;
  for (const Source& source : sources_) {
    limit_slice(source.group->entries_, from_, last);
    limit_slice(source.group->removed_, from_, last);
  }
  std::vector<std::string_view> names;
  const auto merge = [&](const auto& map, const auto& existed) {
    const auto before = std::ssize(names);
    for (auto it = map.lower_bound(from_), end = last ? map.upper_bound(*last) : map.end(); it != end; ++it)
      if (existed(it->second)) names.emplace_back(it->first);
    std::inplace_merge(names.begin(), names.begin() + before, names.end());
  };
  for (const Source& source : sources_) {
    const uint64_t then = source.change;
    merge(source.group->entries_, [then](const auto& key) { return key.added <= then; });
    merge(source.group->removed_,
          [then](const auto& key) { return key.added <= then && then < key.removed; });
  }
  is_done_ = !last;
  if (last) from_ = std::string(*last) + '\0';
  v1::StoreResponse response;
  for (const std::string_view name : names) response.add_values(name.data(), name.size());
  return response.SerializeAsString();
}

}  // namespace rallypoint::rendezvous
