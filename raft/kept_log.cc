#include "raft/kept_log.h"

#include <algorithm>

#include "raft/base/check.h"

namespace rallypoint::raft {
namespace {
/// About what the disk takes for an entry besides its payload.
constexpr uint64_t kKeptEntryOverheadBytes = 64;
}  // namespace

std::deque<KeptLog::Run>::const_iterator KeptLog::run_of(Index index) const {
  return std::partition_point(runs_.begin(), runs_.end(),
                              [&](const Run& run) { return run.last.index < index; });
}

Term KeptLog::term_at(Index index) const {
  RALLY_CHECK(base_.index <= index && index <= last().index, "index", index, "base", base_.index);
  return index == base_.index ? base_.term : run_of(index)->last.term;
}

EntryId KeptLog::last_not_after(Index index, Term term) const {
  const auto later =
      std::partition_point(runs_.begin(), runs_.end(), [&](const Run& run) { return run.last.term <= term; });
  const Index highest = later == runs_.begin() ? base_.index : std::prev(later)->last.index;
  const Index found = std::clamp(index, base_.index, highest);
  return {term_at(found), found};
}

uint64_t KeptLog::bytes_after(Index index) const {
  const auto run = run_of(index + 1);
  return run == runs_.end() ? 0 : added_bytes_ - run->bytes_before;
}

void KeptLog::add(const Entry& entry) {
  RALLY_CHECK(entry.index == last().index + 1, "index", entry.index, "last", last().index);
  if (runs_.empty() || runs_.back().last.term != entry.term ||
      added_bytes_ - runs_.back().bytes_before >= run_bytes_)
    runs_.push_back({.last = {}, .bytes_before = added_bytes_});
  runs_.back().last = {entry.term, entry.index};
  added_bytes_ += entry.payload.size() + kKeptEntryOverheadBytes;
}

void KeptLog::forget_to(Index index) {
  if (index <= base_.index) return;
  base_ = {term_at(index), index};
  while (!runs_.empty() && runs_.front().last.index <= index) runs_.pop_front();
}

void KeptLog::reset(EntryId base) {
  base_ = base;
  runs_.clear();
}

}  // namespace rallypoint::raft
