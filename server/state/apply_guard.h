// ApplyGuard: hears which step of the log the state machine takes next, and may have it left out. A crash in
// a step would otherwise happen again at every start, because every start applies the same entries
// (server/lifecycle/directory/crash_guard.h).
#pragma once

#include <cstdint>
#include <string_view>

#include "raft/base/units.h"

namespace rallypoint::server {

class ApplyGuard {
 public:
  /// The step of an entry that comes before its commands: the deadlines of the service. Commands count
  /// from 1.
  static constexpr uint32_t kDeadlines = 0;

  virtual ~ApplyGuard() = default;
  /// False = leave the step out. `command` must stay valid until end().
  virtual bool begin(Index entry, uint32_t step, std::string_view command) = 0;
  virtual void end() = 0;
  /// The thread does something else in the middle of a step: what crashes there is not the step's fault.
  virtual void pause() {}
  virtual void go_on() {}
  /// Whether an equal request of rallypoint.v1 is left out in the log, so that it must not get there again.
  [[nodiscard]] virtual bool refuses(uint32_t kind, std::string_view request) const = 0;
};

}  // namespace rallypoint::server
