#include "storage/watch/history_window.h"

#include <algorithm>
#include <iterator>

namespace rallypoint::watch {
namespace {

using mvcc::LoadedHistory;
using mvcc::Revision;

constexpr size_t kPartsAhead = 32;
/// What the window keeps, in multiples of what it loads ahead. Beyond that, the oldest events and the parts
/// that were not used for the longest time are dropped.
constexpr size_t kKeptRecent = 2, kKeptLoaded = 4;
/// So many parts stay however large their rows are, or watchers could push out each other's unused parts.
constexpr size_t kKeptPartsMin = 8;
/// A part has at most this many times the revisions of the part by which it was planned.
constexpr double kPartGrowthMax = 16;

}  // namespace

void HistoryWindow::add_published(const std::vector<mvcc::Event>& events) {
  const size_t bytes_max = kKeptRecent * ahead_bytes_;
  auto first = events.end();
  for (size_t bytes = 0; first != events.begin() && bytes < bytes_max;)
    bytes += LoadedHistory::bytes_of(*--first);
  if (first == events.end()) return;
  if (first->revision != recent_.end) recent_ = {first->revision, {}, {}};
  for (; first != events.end(); ++first)
    recent_.bytes += LoadedHistory::bytes_of(recent_.events.emplace_back(*first));
  recent_.end = {events.back().revision.main + 1, 0};
  for (; recent_.bytes > bytes_max && recent_.events.size() > 1; recent_.events.pop_front())
    recent_.bytes -= LoadedHistory::bytes_of(recent_.events.front());
  recent_.from = recent_.events.front().revision;
}

void HistoryWindow::clear() {
  parts_.clear();
  awaited_.clear();
  if (!recent_.events.empty()) recent_ = {};
}

Result<const LoadedHistory*> HistoryWindow::find(const Revision& from, bool loads_ahead, int64_t published,
                                                 const mvcc::Keyspace& keyspace) {
  if (recent_.from <= from && from < recent_.end) return &recent_;
  ++finds_;
  const Revision until = from < recent_.from ? recent_.from : Revision{published + 1, 0};
  const std::shared_ptr<mvcc::HistoryLoad>& load = part_at(from, until, keyspace);
  if (!load->is_finished()) {
    awaited_.push_back(load);
    return static_cast<const LoadedHistory*>(nullptr);
  }
  RALLY_RETURN_IF_ERROR(load->status());
  if (loads_ahead) load_ahead(load->history(), until, keyspace);
  drop_unused_parts();
  return &load->history();
}

bool HistoryWindow::is_waiting() const {
  return !awaited_.empty() && std::ranges::none_of(awaited_, &mvcc::HistoryLoad::is_finished);
}

const std::shared_ptr<mvcc::HistoryLoad>& HistoryWindow::part_at(const Revision& from, Revision until,
                                                                 const mvcc::Keyspace& keyspace) {
  auto it = parts_.upper_bound(from);
  if (it != parts_.begin() && from < std::prev(it)->second.load->end()) {
    --it;
  } else {
    if (it != parts_.end()) until = std::min(until, it->first);
    // Twice the planned size, so that few parts end early and leave a gap.
    it = parts_.emplace_hint(it, from,
                             Part{keyspace.load_history(from, until, 2 * ahead_bytes_ / kPartsAhead)});
    reads_.push_back(it->second.load);
  }
  it->second.used_at = finds_;
  return it->second.load;
}

/// The sizes of later revisions are not known, so it expects them to be like those of the current part.
void HistoryWindow::load_ahead(const LoadedHistory& current, const Revision& until,
                               const mvcc::Keyspace& keyspace) {
  const size_t part_bytes = ahead_bytes_ / kPartsAhead;
  const double growth =
      std::min(static_cast<double>(part_bytes) / static_cast<double>(current.bytes + 1), kPartGrowthMax);
  const double revisions = std::max(growth * static_cast<double>(current.end.main - current.from.main), 1.0);
  const size_t expected_bytes = current.bytes / std::max<int64_t>(current.end.main - current.from.main, 1);
  Revision at = current.end;
  for (size_t bytes = 0; at < until && bytes < ahead_bytes_;) {
    const bool is_last = revisions >= static_cast<double>(until.main - at.main);
    const auto& load =
        part_at(at, is_last ? until : Revision{at.main + static_cast<int64_t>(revisions), 0}, keyspace);
    bytes += std::max({part_bytes, load->is_finished() ? load->history().bytes : expected_bytes, size_t{1}});
    at = load->end();
  }
}

void HistoryWindow::drop_unused_parts() {
  while (parts_.size() > kKeptPartsMin) {
    size_t bytes = 0;
    auto oldest = parts_.end();
    for (auto it = parts_.begin(); it != parts_.end(); ++it) {
      const Part& part = it->second;
      if (!part.load->is_finished()) continue;
      bytes += std::max(part.load->history().bytes, ahead_bytes_ / kPartsAhead);
      if (part.used_at < (oldest == parts_.end() ? finds_ : oldest->second.used_at)) oldest = it;
    }
    if (bytes <= kKeptLoaded * ahead_bytes_ || oldest == parts_.end()) return;
    parts_.erase(oldest);
  }
}

}  // namespace rallypoint::watch
