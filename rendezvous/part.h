// Part: one piece of the replicated state behind the services rallypoint.v1 (runs, the worker store, jobs).
// The server holds a list of them (server/training/state/rally_state.h). A new service is a new part, with
// its rows in rendezvous/methods.h.
//
// How a request travels. A net loop says whether it changes something (then it goes through the log, and
// apply() answers on every replica) or only asks (then ask() answers at the member that took it, on a state
// not older than the request: a read index is taken first). Both may answer "wait": the member parks the call
// under the keys that it is told, and asks again, with ask(), when an applied entry has touched one of them.
// ask() may also answer "this must go through the log", e.g. when there is something to be taken out of a
// queue. So a call that waits costs no log entry, no thread, and no time until somebody touches its key.
//
// Pure: no clock, no randomness; time comes in with the entry. The same log gives the same rows and the same
// digest on every node. Single-threaded; owned by the state machine.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/space_use.h"
#include "rendezvous/methods.h"
#include "storage/engine/engine.h"
#include "storage/service/answer.h"

namespace rallypoint::rendezvous {

using service::Answer;
using service::Moment;
using service::Touched;

class Part {
 public:
  virtual ~Part() = default;
  /// The rules in force. When they change, every row has been written, and load() follows.
  void set_version(ClusterVersion version) { version_ = version; }
  /// `meter` gets each change of what a run counts against quotas. What load() reports means nothing.
  void set_meter(SpaceMeter meter) { meter_ = std::move(meter); }
  /// Replaces the state by the rows of `view`, whichever version wrote them; those that have another form in the present
  /// version are changed rows then. DataLoss if they are malformed.
  virtual Status load(const storage::EngineView& view) = 0;
  /// A request out of the log. Never fails for reasons that differ between nodes; a malformed one is an
  /// answer.
  virtual Answer apply(Kind kind, std::string_view request, const Moment& moment, Touched& touched) = 0;
  /// Answers from the state as it is; changes nothing.
  [[nodiscard]] virtual Answer ask(Kind kind, std::string_view request) const = 0;
  /// The cluster's time has come to a deadline: called before each entry at whose time next_deadline() has
  /// come. A leader makes such an entry when it is time and nobody else does.
  virtual void advance(const Moment& moment, Touched& touched) { (void)moment, (void)touched; }
  [[nodiscard]] virtual std::optional<Instant> next_deadline() const { return std::nullopt; }
  /// Rows that changed since the last call, in order.
  virtual void collect_changes(storage::WriteBatch& batch) = 0;
  /// Of everything, kept along with every change.
  [[nodiscard]] virtual uint64_t digest() const = 0;

 protected:
  void report_use(std::string_view run, const SpaceUse& change) const {
    if (meter_ && change != SpaceUse()) meter_(run, change);
  }

  ClusterVersion version_ = ClusterVersion::k1;

 private:
  SpaceMeter meter_;
};

}  // namespace rallypoint::rendezvous
