// StoreKeys: the changes of many keys at once. In the incremental form, they only write the generations.
#include <algorithm>
#include <utility>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "raft/base/yield.h"
#include "rendezvous/store/store_keys.h"
#include "rendezvous/store/store_request.h"

namespace rallypoint::rendezvous {

std::shared_ptr<KeyGroup> StoreKeys::take_group(Marks marks) {
  return std::exchange(groups_[marks], std::make_shared<KeyGroup>());
}

void StoreKeys::discard_all(StoreGarbage& garbage) {
  for (Marks marks = 0; marks < groups_.size(); ++marks) garbage.add(take_group(marks));
  for (auto& group : std::exchange(dead_, {})) garbage.add(std::move(group));
  generation_ = oldest_live_ = kept_digest_ = 0;
}

void StoreKeys::mark_each(Marks before, Marks after, storage::WriteBatch& rows) {
  while (!groups_[before]->is_empty()) set_marks({before, groups_[before]->begin()}, after, rows);
}

void StoreKeys::erase_each(Marks marks, storage::WriteBatch& rows) {
  for (KeyGroup& group = *groups_[marks]; !group.is_empty(); yield_point()) {
    write_marks(group.begin()->first, marks, kOrdinary, rows);
    remove(group, group.begin(), rows);
  }
}

void StoreKeys::erase_unkept_leftovers(storage::WriteBatch& rows) {
  if (generation_ == 0 || !groups_[kLeftover]->size().is_bulk()) return erase_each(kLeftover, rows);
  dead_.push_back(take_group(kLeftover));
  set_generations(generation_, generation_, rows);
}

void StoreKeys::erase_leftovers(storage::WriteBatch& rows) {
  erase_unkept_leftovers(rows);
  erase_each(kKept | kLeftover, rows);
}

void StoreKeys::erase_unkept(storage::WriteBatch& rows) {
  erase_unkept_leftovers(rows);
  if (!is_incremental_ || !groups_[kOrdinary]->size().is_bulk()) return erase_each(kOrdinary, rows);
  dead_.push_back(take_group(kOrdinary));
  set_generations(generation_ + 1, generation_ + 1, rows);
}

void StoreKeys::mark_leftovers(storage::WriteBatch& rows) {
  RALLY_CHECK(leftovers().entries == 0, "leftovers", leftovers().entries);
  if (generation_ == 0 && (!is_incremental_ || !groups_[kOrdinary]->size().is_bulk()))
    return mark_each(kOrdinary, kLeftover, rows);
  groups_[kLeftover] = take_group(kOrdinary);
  set_generations(generation_ + 1, generation_, rows);
}

StoreSize StoreKeys::ending_singly() const {
  StoreSize sum;
  for (const Marks marks : {kOrdinary, kLeftover, kKept | kLeftover}) {
    const StoreSize& size = groups_[marks]->size();
    const bool has_generation = marks == kOrdinary ? is_incremental_ : marks == kLeftover && generation_ != 0;
    if (has_generation && size.is_bulk()) continue;
    const size_t rows = size.entries + (is_incremental_ ? size.bytes / kBlockBytes : 0);
    sum.add({rows, std::min<uint64_t>(size.bytes, rows * StoreRequestLimits::kKeyBytesMax)});
  }
  return sum;
}

void StoreKeys::delete_dead(int64_t& work, storage::WriteBatch& rows) {
  for (const auto& group : dead_)
    for (; work > 0 && !group->is_empty() && !group->is_listed(); remove(*group, group->begin(), rows))
      work -= KeyGroup::size_of(group->begin()).work();
  std::erase_if(dead_, [](const auto& group) { return group->is_empty(); });
  if (generation_ != 0 && dead_.empty() && groups_[kLeftover]->is_empty()) set_generations(0, 0, rows);
}

void StoreKeys::set_all_kept(bool is_kept, storage::WriteBatch& rows) {
  RALLY_CHECK(is_kept || generation_ == 0, "generation", generation_);
  for (const Marks unkept : {kOrdinary, kLeftover})
    is_kept ? mark_each(unkept, unkept | kKept, rows) : mark_each(unkept | kKept, unkept, rows);
}

void StoreKeys::set_incremental(bool is_incremental, storage::WriteBatch& rows) {
  const bool was_incremental = std::exchange(is_incremental_, is_incremental);
  if (is_incremental || !was_incremental) return;
  for (const auto& group : std::exchange(dead_, {}))
    for (; !group->is_empty(); yield_point()) remove(*group, group->begin(), rows);
  for (Marks marks = 0; marks < groups_.size(); ++marks) {
    for (auto it = groups_[marks]->begin(); it != groups_[marks]->end(); ++it) {
      yield_point();
      if (marks == kLeftover && generation_ != 0) rows.put(row_of("yk", it->first), std::string());
      if (it->second.head_bytes == it->second.bytes.size()) continue;
      erase_blocks(it, rows);
      write_head(it, rows);
    }
  }
  if (generation_ != 0) set_generations(0, 0, rows);
}

void StoreKeys::set_generations(uint64_t generation, uint64_t oldest_live, storage::WriteBatch& rows) {
  generation_ = generation;
  oldest_live_ = oldest_live;
  if (generation == 0) return rows.erase_range(row_of("z"), row_of("\xff"));
  std::string value;
  append_big_endian(value, generation);
  append_big_endian(value, oldest_live);
  rows.put(row_of("zg"), std::move(value));
}

void StoreKeys::write_generation_of(std::string_view key, storage::WriteBatch& rows) const {
  if (generation_ == 0) return;
  std::string value;
  append_big_endian(value, generation_);
  rows.put(row_of("zk", key), std::move(value));
}

std::shared_ptr<KeyGroup>& StoreKeys::group_to_load(uint64_t generation) {
  return generation < oldest_live_ ? dead_.back() : groups_[generation < generation_ ? kLeftover : kOrdinary];
}

bool StoreKeys::load_generations(std::string_view value) {
  if (value.size() != 2 * sizeof(uint64_t) || !groups_[kLeftover]->is_empty()) return false;
  generation_ = big_endian_at<uint64_t>(value);
  oldest_live_ = big_endian_at<uint64_t>(value.substr(sizeof(uint64_t)));
  if (generation_ == 0 || generation_ - oldest_live_ > 1) return false;
  dead_.push_back(std::make_shared<KeyGroup>());
  group_to_load(0).swap(groups_[kOrdinary]);  // The rows that follow name the keys of later generations.
  return true;
}

bool StoreKeys::load_generation_of(std::string_view key, std::string_view value) {
  const uint64_t generation = value.size() == sizeof(uint64_t) ? big_endian_at<uint64_t>(value) : 0;
  if (generation == 0 || generation > generation_) return false;
  KeyGroup& oldest = *group_to_load(0);
  const auto it = oldest.find(key);
  if (it == oldest.end()) return locate(key).has_value();  // The generation of a kept key means nothing.
  oldest.move_to(*group_to_load(generation), it);
  return true;
}

}  // namespace rallypoint::rendezvous
