#include "storage/mvcc/old_versions.h"

#include <algorithm>

#include "raft/base/check.h"

namespace rallypoint::mvcc {

Versions::Iterator& Versions::Iterator::operator++() {
  link_ = all_->previous(link_);
  return *this;
}

Versions::Iterator Versions::rbegin() const {
  if (all_ == nullptr) return rend();
  return {all_, is_deleted_ ? all_->previous(link_) : all_->present(link_)};
}

Versions::Iterator Versions::until(const Revision& revision) const {
  Iterator it = rbegin();
  if (it == rend() || it->revision() <= revision) return it;
  if (const auto* mark = all_->mark_after(*this, revision)) it.link_ = mark->link;
  while (it != rend() && revision < it->revision()) ++it;
  return it;
}

Versions::Totals Versions::totals() const {
  Totals totals;
  if (all_ == nullptr) return totals;
  const auto* first = all_->mark_after(*this, {});
  const auto* last = first != nullptr ? &all_->marks_.at(this).back() : nullptr;
  for (Iterator it(all_, all_->present(link_)); it != rend(); ++it) {
    if (first != nullptr && it.link_ == last->link) {
      totals.versions += static_cast<uint64_t>(last - first) * OldVersions::kVersionsPerMark;
      totals.row_bytes += last->row_bytes - first->row_bytes;
      it.link_ = first->link;
    }
    totals.versions += 1;
    totals.row_bytes += it->row_bytes;
  }
  if (!is_deleted_) return totals;
  return {totals.versions - 1, totals.row_bytes - all_->version(link_).row_bytes};
}

OldVersions::Link OldVersions::bypass(Link link) const {
  const auto found = bypasses_.find(link);
  return found != bypasses_.end() && has(found->second) ? found->second : 0;
}

OldVersions::Link OldVersions::previous(Link link) const {
  const uint32_t stored = queues_[link % 2].link(link / 2);
  const Link end = 2 * queues_[stored % 2].end() + stored % 2;
  return present(end - static_cast<uint32_t>(end - stored));
}

const OldVersions::Mark* OldVersions::mark_after(const Versions& key, const Revision& revision) const {
  if (!key.has_marks_) return nullptr;
  const std::vector<Mark>& marks = marks_.at(&key);
  // Any later version is a right start, so it does no harm that a bypassed mark breaks the order.
  const Mark* found = nullptr;
  for (size_t low = 0, high = marks.size(); low < high;) {
    const size_t middle = (low + high) / 2;
    if (has(marks[middle].link) && revision < version(marks[middle].link).revision()) {
      found = &marks[middle];
      high = middle;
    } else {
      low = middle + 1;
    }
  }
  return found;
}

void OldVersions::replace(Versions& key, const Version& newest, int64_t main) {
  if (!newest.is_tombstone) add(key, newest, main);
  key.is_deleted_ = false;
}

void OldVersions::add_tombstone(Versions& key, const Version& tombstone) {
  add(key, tombstone, tombstone.main + 1);  // It stays readable at its own revision (etcd#18089).
  key.is_deleted_ = true;
}

void OldVersions::add(Versions& key, const Version& version, int64_t dead_at) {
  Link before = present(key.link_);
  if (before == 0) {
    forget(key);
    before = 2 * (tombstones().begin() - 1) + 1;  // It is gone, has no bypass, and is near enough to store.
  }
  VersionQueue& queue = queues_[version.is_tombstone];
  RALLY_CHECK(queue.end() - queue.begin() < kQueueVersionsMax, "old revisions", queue.end() - queue.begin());
  key.all_ = this;
  key.link_ = 2 * queue.end() + version.is_tombstone;
  queue.push(version, static_cast<uint32_t>(before), dead_at);
  if (++key.unmarked_ == kVersionsPerMark) mark(key);
}

void OldVersions::mark(Versions& key) {
  std::vector<Mark>& marks = marks_[&key];
  // Dropping half of them at a time keeps the cost per mark constant.
  while (!marks.empty() && !has(marks[marks.size() / 2].link))
    marks.erase(marks.begin(), marks.begin() + std::ssize(marks) / 2 + 1);
  uint64_t row_bytes = marks.empty() ? 0 : marks.back().row_bytes;
  Link link = key.link_;
  for (uint64_t i = 0; i < kVersionsPerMark && link != 0; ++i, link = previous(link))
    row_bytes += version(link).row_bytes;
  marks.push_back({key.link_, row_bytes});
  key.unmarked_ = 0;
  key.has_marks_ = true;
}

void OldVersions::forget(Versions& key) {
  if (key.has_marks_) marks_.erase(&key);
  key.unmarked_ = 0;
  key.has_marks_ = false;
}

Version OldVersions::take_first() {
  // A put goes first at a tie: a key's entry goes with its last tombstone, and nothing may be left then.
  const bool is_put =
      tombstones().begin() == tombstones().end() || puts().has_dead(tombstones().first_dead_at());
  VersionQueue& queue = queues_[is_put ? 0 : 1];
  const Version first = queue.version(queue.begin());
  if (const Link before = is_put ? previous(2 * queue.begin()) : 0) bypasses_[2 * queue.begin()] = before;
  queue.pop();
  while (!bypasses_.empty() && !has(bypasses_.begin()->second)) bypasses_.erase(bypasses_.begin());
  return first;
}

}  // namespace rallypoint::mvcc
