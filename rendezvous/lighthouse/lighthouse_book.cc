#include "rendezvous/lighthouse/lighthouse_book.h"

#include <algorithm>

#include "raft/base/yield.h"

namespace rallypoint::rendezvous {
namespace {

constexpr std::string_view kQuorumRows = "tq";  ///< + name: v1.QuorumRecord
constexpr std::string_view kFloorsRow = "tf";
/// Real ids stay below the wall time. A caller that claims to have seen a far higher one must not use up the
/// ids of all Lighthouses.
constexpr Duration kSeenIdLeadMax = Duration::seconds(int64_t{365} * 24 * 3600);

size_t counted_size_of(const v1::QuorumRecord& record) {
  size_t bytes = 512 + 3 * record.job().size();
  for (const std::string& id : record.replica_ids()) bytes += 64 + id.size();
  return bytes;
}

}  // namespace

Status LighthouseBook::load(const storage::EngineView& view) {
  rows_.clear();
  rows_.set_version(version_);
  records_.clear();
  by_change_.clear();
  bytes_ = 0;
  floors_.Clear();
  is_restored_ = false;
  bool is_intact = true;
  RALLY_RETURN_IF_ERROR(view.scan("t", "u", [&](std::string_view key, std::string_view value) {
    yield_point();
    rows_.loaded(key, value);
    const int size = static_cast<int>(value.size());
    if (version_ < since::kLighthouses) {
      rows_.erase(std::string(key));
    } else if (key == kRestoredRow) {
      is_restored_ = true;
    } else if (key == kFloorsRow) {
      is_intact = floors_.ParseFromArray(value.data(), size);
    } else {
      v1::QuorumRecord record;
      is_intact = record.ParseFromArray(value.data(), size) && key == std::string(kQuorumRows) + record.job();
      if (is_intact) add(std::move(record));
    }
    return is_intact;
  }));
  return is_intact ? Status::ok() : Status::data_loss("a row of a Lighthouse is malformed");
}

Answer LighthouseBook::apply(Kind kind, std::string_view request, const Moment& moment,
                             Touched& /*touched*/) {
  if (kind != Kind::kQuorumRecord || version_ < since::kLighthouses) return ask(kind, request);
  v1::QuorumRecord record;
  if (!record.ParseFromArray(request.data(), static_cast<int>(request.size())))
    return Answer::failed(Status::invalid_argument("malformed QuorumRecord"));
  const std::string job = record.job();
  const v1::QuorumRecord* last = find(job);
  // Terms are used again after a restore.
  const bool is_repeated = !is_restored_ && last != nullptr && last->quorum_id() > floors_.restored() &&
                           last->term() == record.term() && last->serial() >= record.serial();
  if (record.term() != moment.term || is_repeated) return Answer::done({});

  if (std::exchange(is_restored_, false)) {
    rows_.erase(std::string(kRestoredRow));
    floors_.set_restored(std::max(floors_.restored(), moment.wall_us));
    for (const auto& [name, other] : records_)
      floors_.set_restored(std::max(floors_.restored(), other.quorum_id()));
    save_floors();
  }
  const int64_t used =
      std::max(last != nullptr ? last->quorum_id() : floors_.forgotten(), floors_.restored());
  const int64_t seen = std::min(record.quorum_id(), moment.wall_us + kSeenIdLeadMax.us);
  record.set_quorum_id(std::max(used, seen) + 1);
  record.set_changed_us(moment.now.us);
  record.set_changed_wall_us(moment.wall_us);
  rows_.put(std::string(kQuorumRows) + job, record.SerializeAsString());
  remove(job);
  add(std::move(record));
  if (const std::string_view team = team_of_ ? team_of_(job) : ""; !team.empty())
    forget_surplus(job, team, kTeamBytesMax);
  forget_surplus(job, "", kBytesMax);
  return Answer::done({});
}

Answer LighthouseBook::ask(Kind kind, std::string_view /*request*/) const {
  // These are the words of releases that lack this part, which may keep them as the answer to a key.
  return Answer::failed(Status::unimplemented(
      "a request of kind " + std::to_string(static_cast<uint32_t>(kind)) + " is of a later release"));
}

const v1::QuorumRecord* LighthouseBook::find(std::string_view job) const {
  const auto it = records_.find(job);
  return it == records_.end() ? nullptr : &it->second;
}

int64_t LighthouseBook::unchanged_id(std::string_view job,
                                     const std::vector<std::string>& replica_ids) const {
  const v1::QuorumRecord* last = find(job);
  if (last == nullptr || is_restored_ || last->quorum_id() <= floors_.restored()) return 0;
  return std::ranges::equal(last->replica_ids(), replica_ids) ? last->quorum_id() : 0;
}

size_t LighthouseBook::bytes_of(std::string_view job) const {
  const v1::QuorumRecord* record = find(job);
  return record == nullptr ? 0 : counted_size_of(*record);
}

void LighthouseBook::add(v1::QuorumRecord record) {
  bytes_ += counted_size_of(record);
  by_change_.emplace(record.changed_us(), record.job());
  v1::QuorumRecord& place = records_[record.job()];
  place = std::move(record);
}

void LighthouseBook::remove(const std::string& job) {
  const auto it = records_.find(job);
  if (it == records_.end()) return;
  bytes_ -= counted_size_of(it->second);
  by_change_.erase({it->second.changed_us(), job});
  records_.erase(it);
}

void LighthouseBook::forget_surplus(const std::string& newest, std::string_view prefix, size_t bytes_max) {
  if (bytes_ <= bytes_max) return;
  size_t bytes = prefix.empty() ? bytes_ : 0;
  if (!prefix.empty())
    for (auto it = records_.lower_bound(prefix); it != records_.end() && it->first.starts_with(prefix); ++it)
      bytes += counted_size_of(it->second);
  for (auto it = by_change_.begin(); it != by_change_.end() && bytes > bytes_max;) {
    const std::string job = (it++)->second;
    if (job == newest || !job.starts_with(prefix)) continue;
    bytes -= bytes_of(job);
    floors_.set_forgotten(std::max(floors_.forgotten(), find(job)->quorum_id()));
    save_floors();
    rows_.erase(std::string(kQuorumRows) + job);
    remove(job);
  }
}

void LighthouseBook::save_floors() {
  rows_.put(std::string(kFloorsRow), floors_.SerializeAsString());
}

}  // namespace rallypoint::rendezvous
