// JobBarriers: the barriers of a job's current attempt.
//
// A barrier is open until all parties have arrived (complete) or a deadline has passed (broken). An ended
// barrier is remembered, because a party whose answer was lost asks again. From cluster version 3 on that
// memory is bounded: the oldest ended barriers first lose the names of their parties, and are later
// forgotten. Before version 3 all barriers stay until the attempt ends, and all count against the limit.
//
// Pure; owned by Job, which checks the attempt of each request. The rows: rendezvous/job/job_book.h.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <utility>

#include "rendezvous/job.pb.h"
#include "rendezvous/part.h"
#include "rendezvous/rows.h"

namespace rallypoint::rendezvous {

class JobBarriers {
 public:
  /// A further barrier is refused.
  static constexpr size_t kOpenMax = 4096;
  /// Beyond it the oldest ended barrier is forgotten, and its name is free again.
  static constexpr size_t kEndedMax = 16'384;
  /// Beyond it the oldest ended barrier drops its parties, and gives its result to any party that asks.
  static constexpr size_t kEndedPartiesMax = 16'384;

  JobBarriers(std::string job, Rows& rows) : job_(std::move(job)), rows_(rows) {}

  /// Counts the party once. Fails if the size differs, the barrier is full, or there are too many barriers.
  Status arrive(const v1::BarrierRequest& request, const Moment& moment, Touched& touched);
  /// Returns the result for the party, or says that it must wait or has yet to arrive.
  [[nodiscard]] Answer ask(const v1::BarrierRequest& request) const;
  /// Breaks the barriers whose deadline has passed.
  void expire(const Moment& moment, Touched& touched);
  /// Cluster time; 0 = none.
  [[nodiscard]] int64_t next_deadline() const { return deadlines_.empty() ? 0 : deadlines_.begin()->first; }
  /// Deletes all barriers and wakes their parties.
  void clear(Touched& touched);
  /// See rendezvous/counted_bytes.h. O(n).
  [[nodiscard]] uint64_t bytes() const;

  static std::string row_key(std::string_view job, std::string_view name);
  /// Parties are loaded first, then barriers. These three return false if the rows contradict each other.
  bool load_party(const std::string& barrier, const std::string& party);
  bool load(v1::BarrierState row);
  bool finish_load(ClusterVersion version);

  struct Barrier {
    v1::BarrierState row;
    std::set<std::string> parties;  ///< empty if row.arrived is set
    [[nodiscard]] size_t arrived() const { return parties.size() + row.arrived(); }
    [[nodiscard]] bool is_complete() const { return arrived() == row.size(); }
    [[nodiscard]] bool counts(const std::string& party) const {
      return row.arrived() != 0 || parties.contains(party);
    }
  };
  /// The barriers that are neither complete nor broken, by name.
  [[nodiscard]] const std::map<std::string_view, const Barrier*>& open() const { return open_; }

 private:
  using ByEndOrder = std::set<std::pair<uint64_t, std::string>>;

  void write(const Barrier& barrier);
  void end(Barrier& barrier, const Moment& moment, Touched& touched);
  void index_ended(const Barrier& barrier);
  void trim_ended();
  void erase_parties(Barrier& barrier);
  [[nodiscard]] std::string party_key(const std::string& barrier, const std::string& party) const;

  std::string job_;
  Rows& rows_;
  std::map<std::string, Barrier> barriers_;
  std::map<std::string_view, const Barrier*> open_;      ///< points into barriers_
  std::set<std::pair<int64_t, std::string>> deadlines_;  ///< of open barriers
  ByEndOrder ended_;                                     ///< empty before cluster version 3
  ByEndOrder ended_with_parties_;                        ///< a subset of ended_
  size_t ended_parties_ = 0;                             ///< the parties of that subset
};

}  // namespace rallypoint::rendezvous
