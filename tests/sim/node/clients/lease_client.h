// LeaseClient: grants a lease, hangs keys on it, renews it for a while through any member, revokes it or lets it run out.
// LeaseBookkeeping: watches all members for leases that end, knows until when each was promised to live, and demands that it ends soon
// after that, whatever happens to the leaders.
#pragma once

#include <map>
#include <set>
#include <string>

#include "server/state/state_machine.h"
#include "tests/sim/node/clients/kv_client.h"

namespace rallypoint::node_sim {

class LeaseBookkeeping {
 public:
  explicit LeaseBookkeeping(World& world) : world_(world) {}

  void asked_for(int64_t id);
  /// A promise that a client has got: from `sent` on for so long.
  void promised(int64_t id, Instant sent, int64_t ttl_s);
  /// Its grant was refused, so it never comes.
  void refused(int64_t id) { leases_[id].refused = true; }
  void revoking(int64_t id) { leases_[id].revoking = true; }
  /// After a turn in which the node applied something.
  void applied(size_t node, const server::StateMachine& machine);
  /// A member starts that had lost power. If it leads next, nobody knows how long ago the newest entry was.
  void time_is_lost() { time_is_lost_ = true; }
  /// Leases may end late while a disk has no room to delete their keys.
  void disk_is_full_until(Instant end) { full_until_ = std::max(full_until_, end); }
  /// Those that were there and have not ended.
  [[nodiscard]] std::vector<int64_t> alive() const;
  [[nodiscard]] bool has_ended(int64_t id) const { return leases_.at(id).ended_at.us != 0; }
  [[nodiscard]] std::string key_of(int64_t id) const { return "l" + std::to_string(id); }

 private:
  struct Lease {
    Index there_at;        ///< applied by then
    Instant promised_until;
    Instant ended_at;      ///< 0 = it has not
    Instant asked_at;
    int64_t ttl_s = 0;
    bool revoking = false;
    bool refused = false;
    Instant ends;          ///< in cluster time, as it was last seen
    Duration renewed;      ///< worked_ when that changed
  };
  void check_early(int64_t id, const Lease& lease) const;
  void check_late(int64_t id, Lease& lease, const server::StateMachine& machine) const;
  World& world_;
  std::map<int64_t, Lease> leases_;
  std::set<int64_t> observed_;  ///< those that live, and those that may still come
  /// How long the cluster has worked: the time between entries that came soon one after the other.
  Duration worked_;
  Instant worked_at_;
  bool time_is_lost_ = false;  ///< since the newest entry
  Index newest_;
  Instant full_until_;
};

class LeaseClient {
 public:
  LeaseClient(World& world, size_t number) : world_(world), name_("l" + std::to_string(number)), number_(number) {}
  void start() { later(Duration::millis(200), [this] { grant(); }); }

 private:
  void later(Duration at_most, std::function<void()> action);
  void grant();
  void attach();
  void renew();
  void end();

  World& world_;
  std::string name_;
  size_t number_;
  int64_t lease_ = 0;
  int64_t ttl_s_ = 0;
  uint64_t count_ = 0;
  int renewals_ = 0;
};

}  // namespace rallypoint::node_sim
