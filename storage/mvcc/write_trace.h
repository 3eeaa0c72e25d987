// WriteTrace: what a transaction or a delete has done, in a few bytes. With the request and the keyspace's
// history it is enough to build the answer later (deferred_answer.cc).
//
// The format is a list of varints. It is part of the kept answers on disk, so it must not change:
//   the revision before the write, the revision after it, and then in order of execution
//   1 or 0 for each transaction (succeeded or not) and the number of keys for each delete.
//
// Pure. Private to storage/mvcc.
#pragma once

#include <cstdint>
#include <string>

#include "storage/mvcc/keyspace.h"
#include "storage/mvcc/wire.h"

namespace rallypoint::mvcc {

class WriteTrace {
 public:
  void add(uint64_t number) { wire::append_varint(numbers_, number); }

  /// Returns an outcome for which is_deferred() is true.
  [[nodiscard]] Outcome finish(int64_t revision_before, int64_t revision_after) const {
    Outcome outcome{answer_lost("its revision has been compacted, or the cluster was downgraded"), {}};
    wire::append_varint(outcome.response, static_cast<uint64_t>(revision_before));
    wire::append_varint(outcome.response, static_cast<uint64_t>(revision_after));
    outcome.response += numbers_;
    return outcome;
  }

 private:
  std::string numbers_;
};

}  // namespace rallypoint::mvcc
