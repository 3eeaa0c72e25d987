#include "storage/mvcc/key_entry.h"

#include <cstddef>
#include <new>

namespace rallypoint::mvcc {

const Version* KeyEntry::at(int64_t revision) const {
  const Version* found = newest.main <= revision ? &newest : before({revision + 1, 0});
  return found != nullptr && !found->is_tombstone ? found : nullptr;
}

const Version* KeyEntry::written_at(const Revision& revision) const {
  if (newest.revision() == revision) return &newest;
  const auto it = older.until(revision);
  return it != older.rend() && it->revision() == revision ? &*it : nullptr;
}

const Version* KeyEntry::before(const Revision& revision) const {
  if (newest.revision() < revision) return &newest;
  const auto it = older.until({revision.main, revision.sub - 1});
  return it != older.rend() ? &*it : nullptr;
}

std::unique_ptr<KeyItem> KeyItem::make(std::string_view key, const Version& newest) {
  static_assert(offsetof(KeyItem, first) == 0 && sizeof(KeyItem) == sizeof(KeyEntry), "see Name::address()");
  const auto size = static_cast<uint32_t>(key.size());
  char* block = static_cast<char*>(::operator new(sizeof(KeyItem) + sizeof size + size));
  std::memcpy(block + sizeof(KeyItem), &size, sizeof size);
  key.copy(block + sizeof(KeyItem) + sizeof size, size);
  return std::unique_ptr<KeyItem>(::new (block) KeyItem(newest));
}

}  // namespace rallypoint::mvcc
