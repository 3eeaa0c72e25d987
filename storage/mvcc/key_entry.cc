#include "storage/mvcc/key_entry.h"

#include <algorithm>

namespace rallypoint::mvcc {

std::vector<Version>::const_iterator Versions::from(const Revision& revision) const {
  return std::lower_bound(begin(), end(), revision,
                          [](const Version& v, const Revision& r) { return v.revision() < r; });
}

void Versions::erase(std::vector<Version>::const_iterator at) {
  row_bytes_ -= at->row_bytes;
  if (at != begin()) return static_cast<void>(all_.erase(at));
  if (++gone_ <= all_.size() / 2) return;
  all_.erase(all_.begin(), all_.begin() + static_cast<std::ptrdiff_t>(gone_));
  gone_ = 0;
}

const Version* KeyEntry::at(int64_t revision) const {
  const Version* found = nullptr;
  if (newest.main <= revision) {
    found = &newest;
  } else if (older) {
    auto it = std::upper_bound(older->begin(), older->end(), revision,
                               [](int64_t r, const Version& v) { return r < v.main; });
    if (it != older->begin()) found = &*std::prev(it);
  }
  return found != nullptr && !found->is_tombstone ? found : nullptr;
}

const Version* KeyEntry::written_at(const Revision& revision) const {
  if (newest.revision() == revision) return &newest;
  if (!older) return nullptr;
  auto it = older->from(revision);
  return it != older->end() && it->revision() == revision ? &*it : nullptr;
}

const Version* KeyEntry::before(const Revision& revision) const {
  if (newest.revision() < revision) return &newest;
  if (!older) return nullptr;
  auto it = older->from(revision);
  return it == older->begin() ? nullptr : &*std::prev(it);
}

}  // namespace rallypoint::mvcc
