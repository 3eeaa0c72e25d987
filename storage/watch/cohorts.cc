// Cohorts (storage/watch/hub_state.h): the watchers that are behind, by revision and group.
#include <iterator>
#include <tuple>
#include <utility>

#include "raft/base/yield.h"
#include "storage/watch/hub_state.h"

namespace rallypoint::watch {

bool Cohort::ByInterest::operator()(const Group* a, const Group* b) const {
  const auto interest = [](const Group& group) {
    return std::tuple(group.key(), group.range_end(), group.no_put, group.no_delete, group.prev_kv,
                      group.fragment);
  };
  return a != b && interest(*a) < interest(*b);
}

void Cohorts::add(Watcher& watcher, int64_t next) {
  Cohort& cohort = by_next_[next];
  cohort.next = next;
  cohort.by_group[watcher.group].push_back(watcher);
  watcher.cohort = &cohort;
  ++cohort.size;
  ++size_;
}

void Cohorts::erase(Watcher& watcher) {
  Cohort& cohort = *watcher.cohort;
  const auto group = cohort.by_group.find(watcher.group);
  group->second.erase(watcher);
  if (group->second.empty()) cohort.by_group.erase(group);
  --size_;
  if (--cohort.size == 0) by_next_.erase(by_next_.find(cohort.next));
}

void Cohorts::move(int64_t from, int64_t to) {
  if (!by_next_.contains(from)) return;
  // Only the watchers of the smaller cohort are visited.
  const auto merge = [this](int64_t smaller, int64_t larger) {
    while (Watcher* watcher = first_at(smaller)) {
      yield_point();
      erase(*watcher);
      add(*watcher, larger);
    }
  };
  if (by_next_.contains(to) && by_next_.at(to).size >= by_next_.at(from).size) return merge(from, to);
  merge(to, from);
  auto node = by_next_.extract(from);
  node.key() = node.mapped().next = to;
  by_next_.insert(std::move(node));
}

Watcher* Cohorts::first_at(int64_t next, const Group* group) const {
  const auto cohort = by_next_.find(next);
  if (cohort == by_next_.end()) return nullptr;
  const auto& by_group = cohort->second.by_group;
  const auto found = group == nullptr ? by_group.begin() : by_group.find(group);
  return found == by_group.end() ? nullptr : found->second.first();
}

std::optional<int64_t> Cohorts::at_or_after(int64_t revision) const {
  const auto cohort = by_next_.lower_bound(revision);
  return cohort == by_next_.end() ? std::nullopt : std::optional(cohort->first);
}

std::optional<int64_t> Cohorts::before(int64_t revision) const {
  const auto after = by_next_.lower_bound(revision);
  return after == by_next_.begin() ? std::nullopt : std::optional(std::prev(after)->first);
}

}  // namespace rallypoint::watch
