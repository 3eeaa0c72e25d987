#include "server/state/unapplied_writes.h"

#include <utility>

namespace rallypoint::server {

UnappliedWrites::Total UnappliedWrites::of(const UnappliedBytes::Subject& subject) const {
  const auto it = sizes_.find(subject);
  if (it == sizes_.end()) return {};
  return {.writes = it->second.each.size(), .bytes = it->second.sum, .bytes_max = *it->second.each.rbegin()};
}

void UnappliedWrites::add(const std::vector<UnappliedBytes>& write) {
  for (const UnappliedBytes& added : write) {
    Sizes& sizes = sizes_[added.subject];
    sizes.each.insert(added.bytes);
    sizes.sum += added.bytes;
    unlogged_.push_back(added);
  }
}

void UnappliedWrites::subtract(const UnappliedBytes& added) {
  Sizes& sizes = sizes_.at(added.subject);
  sizes.each.erase(sizes.each.find(added.bytes));
  sizes.sum -= added.bytes;
  if (sizes.each.empty()) sizes_.erase(added.subject);
}

void UnappliedWrites::set_index(Index index) {
  for (UnappliedBytes& added : std::exchange(unlogged_, {})) logged_.push_back({index, std::move(added)});
}

void UnappliedWrites::forget_unlogged() {
  for (const UnappliedBytes& added : std::exchange(unlogged_, {})) subtract(added);
}

void UnappliedWrites::forget_from(Index index) {
  for (; !logged_.empty() && index <= logged_.back().index; logged_.pop_back())
    subtract(logged_.back().added);
}

void UnappliedWrites::forget_applied(Index applied) {
  for (; !logged_.empty() && logged_.front().index <= applied; logged_.pop_front())
    subtract(logged_.front().added);
}

}  // namespace rallypoint::server
