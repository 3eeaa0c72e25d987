// Effects: what the applied entries did that the rest of the member may wait for. The state machine adds to
// it.
#pragma once

#include <cstdint>
#include <string>
#include <variant>
#include <vector>

#include "raft/base/units.h"
#include "storage/mvcc/event.h"
#include "storage/mvcc/keyspace.h"
#include "storage/service/answer.h"
#include "storage/v2/v2_types.h"

namespace rallypoint::server {

struct Effects {
  /// A v2 write that lacks a permission has an mvcc::Outcome.
  using Outcome = std::variant<v2::Outcome, mvcc::Outcome, service::Answer>;
  struct Answer {
    NodeId node;
    uint64_t incarnation = 0;
    uint64_t sequence = 0;
    Outcome outcome;
  };
  std::vector<Answer> answers;             ///< of commands applied (not of duplicates), in order
  std::vector<v2::EventPtr> events;        ///< for watchers, in order
  std::vector<mvcc::Event> v3_events;      ///< likewise, of the keyspace
  service::Touched touched;                ///< keys for which calls of the service may wait
  std::vector<std::string> service_notes;  ///< from the ReplicatedService for the CallService
  /// A place in the log where members compare their states: the digest behind that entry, and what most
  /// members had at an earlier one (0 = not known).
  struct DigestMark {
    Index index;
    uint64_t digest = 0;
    uint64_t about_index = 0;
    uint64_t about_digest = 0;
    uint32_t about_versions = 0;  ///< pb::DigestReport.versions
  };
  std::vector<DigestMark> digest_marks;
  int64_t compacted = 0;        ///< the keyspace was compacted up to here, after those events; 0 = it was not
  bool has_left_out = false;    ///< the guard had a step left out
  bool leases_changed = false;  ///< granted, revoked, checkpointed
  bool members_changed = false;  ///< membership or a member's attributes
  std::vector<NodeId>
      outdated;  ///< registered, but their build does not know the cluster version: they will stop
};

}  // namespace rallypoint::server
