// Finds the member that an argument stands for. The argument is a hexadecimal id or a name. A name such as
// "a" or "db1" is also a number, so it counts as an id only if a member has that id, or if none has that
// name.
#pragma once

#include <cstdint>
#include <string>

#include "client/cli/command.h"

namespace rallypoint::client::cli {

struct MemberChoice {
  /// Its code is not kExitOk if the argument stands for no member or for several.
  Outcome outcome;
  uint64_t id = 0;
  /// Lists the members if none has the id. As in etcdctl, such an id is sent, and the cluster refuses it.
  std::string hint = {};

  /// Describes the failure of the call that used `id`.
  [[nodiscard]] Outcome failed(const Context& c, const Status& status) const;
};

/// Decides by this list alone.
MemberChoice choose_member(const etcdserverpb::MemberListResponse& list, const std::string& argument);
/// Asks the cluster for its members.
MemberChoice choose_member(Context& c, const std::string& argument);

}  // namespace rallypoint::client::cli
