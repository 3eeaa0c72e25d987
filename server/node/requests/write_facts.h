// WriteFacts: what the checks of the receiving member ask about a write, for v2, v3 and rallypoint.v1 alike.
// A fact is computed when it is first needed, because some need the parsed request and most writes need none.
//
// It refers to the request and the state, which must not change while it exists. Pure.
#pragma once

#include <optional>

#include "server/common/protocol/api.h"
#include "server/state/state_machine.h"

namespace rallypoint::server {

class WriteFacts {
 public:
  WriteFacts(const Request& request, const StateMachine& machine) : request_(request), machine_(machine) {}

  /// True if it makes the stored data grow. Such writes stop first, so that the others can free space.
  [[nodiscard]] bool adds_data() const;
  /// True if an earlier try may have been executed. Then the write must get the answer of that try, even if
  /// there is no room for a new one.
  [[nodiscard]] bool may_be_retry() const;

 private:
  const Request& request_;
  const StateMachine& machine_;
  mutable std::optional<bool> adds_data_;
  mutable std::optional<bool> may_be_retry_;
};

}  // namespace rallypoint::server
