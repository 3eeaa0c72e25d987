// LighthouseBook: the replicated part of all Lighthouses, which is the id and the replica ids of the last
// quorum of each. Since cluster version 5; a downgrade deletes it.
//
// torchft's groups meet in a store under the quorum id, so an id must never be used twice. Ids start at 1 and
// grow by 1, except that they skip what may have been used:
//   - A new Lighthouse starts above the ids of all that were forgotten.
//   - After a restore or a recovery, all ids continue above the wall time in microseconds.
//   - An id is above those that the participants have seen, which covers a cluster that starts empty.
//
// Pure; owned by the state machine (rendezvous/part.h).
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "rendezvous/lighthouse.pb.h"
#include "rendezvous/part.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class LighthouseBook final : public Part {
 public:
  /// Beyond this, the Lighthouse whose quorum has not changed for longest is forgotten. If it is still in
  /// use, its next quorum gets a new id.
  static constexpr size_t kBytesMax = 16 << 20;
  /// The same for the Lighthouses of one team, so that it displaces only its own.
  static constexpr size_t kTeamBytesMax = kBytesMax / 4;
  /// A restore adds this row, with an empty value.
  static constexpr std::string_view kRestoredRow = "tr";

  /// Returns the prefix of the names of a job's team, which is empty if it has none.
  using TeamOf = std::function<std::string_view(std::string_view job)>;
  void set_teams(TeamOf team_of) { team_of_ = std::move(team_of); }

  Status load(const storage::EngineView& view) override;
  /// Applies a v1.QuorumRecord, which gets a new id.
  Answer apply(Kind kind, std::string_view request, const Moment& moment, Touched& touched) override;
  /// Only the leader answers calls, so this refuses them.
  [[nodiscard]] Answer ask(Kind kind, std::string_view request) const override;
  void collect_changes(storage::WriteBatch& batch) override { rows_.collect_changes(batch); }
  /// 0 without rows.
  [[nodiscard]] uint64_t digest() const override { return rows_.digest(); }

  /// Null if the Lighthouse has had no quorum, or was forgotten.
  [[nodiscard]] const v1::QuorumRecord* find(std::string_view job) const;
  /// The id that a quorum of these replicas keeps, or 0 if it needs a new one.
  [[nodiscard]] int64_t unchanged_id(std::string_view job, const std::vector<std::string>& replica_ids) const;
  [[nodiscard]] size_t bytes() const { return bytes_; }
  [[nodiscard]] size_t bytes_of(std::string_view job) const;

 private:
  void add(v1::QuorumRecord record);
  void remove(const std::string& job);
  void forget_surplus(const std::string& newest, std::string_view prefix, size_t bytes_max);
  void save_floors();

  TeamOf team_of_;
  Rows rows_;
  std::map<std::string, v1::QuorumRecord, std::less<>> records_;
  std::set<std::pair<int64_t, std::string>> by_change_;  ///< of records_, by changed_us
  size_t bytes_ = 0;                                     ///< of records_
  v1::QuorumFloors floors_;
  bool is_restored_ = false;  ///< and no quorum was recorded since
};

}  // namespace rallypoint::rendezvous
