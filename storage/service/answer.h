// What the state machine exchanges with the service that is layered on it: the kind of a request, the time of
// its entry, and its answer. server/state/replicated_service.h is the interface that uses them.
#pragma once

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/cluster_version.h"
#include "raft/base/compat.h"
#include "raft/base/status.h"
#include "raft/base/units.h"

namespace rallypoint::service {

/// Names a request in the log and between the layers. The service defines the values.
enum class Kind : uint32_t;

/// What the log says of the time at which an entry was made.
struct Moment {
  Instant now;                                  ///< cluster time: drives every deadline, never runs backwards
  int64_t wall_us = 0;                          ///< for display only
  uint64_t term = 0;                            ///< of the entry
  ClusterVersion version = ClusterVersion::k1;  ///< the rules in force
  Compat compat = Compat::kNone;  ///< of the member that received the request; kNone at a deadline
};

struct Answer {
  enum class What : uint8_t {
    kDone,  ///< `status`, and the encoded response if that is OK
    kWait,  ///< nothing yet: ask again when one of `keys` is touched
    kLog,   ///< of ask() only: propose the request as it is
  };
  What what = What::kDone;
  Status status;
  std::string response;
  std::vector<std::string> keys;
  std::string ask_with;   ///< of kWait: the request to ask again with; empty = the same
  std::string waits_for;  ///< of kWait: what a caller is told whose time ends first; may be empty

  static Answer failed(Status status) { return {What::kDone, std::move(status), {}, {}, {}, {}}; }
  static Answer done(std::string response) { return {What::kDone, {}, std::move(response), {}, {}, {}}; }
  static Answer wait(std::vector<std::string> keys, std::string waits_for = {}) {
    return {What::kWait, {}, {}, std::move(keys), {}, std::move(waits_for)};
  }
  static Answer log() { return {What::kLog, {}, {}, {}, {}, {}}; }
};

/// Keys that calls may wait for. They have the prefixes of the service's rows.
using Touched = std::vector<std::string>;

}  // namespace rallypoint::service
