// What `recover`, `retire` and `revive` ask of a member. The command leaves the file RECOVER, and the member
// checks it and carries it out, at once if it runs and otherwise at its next start. So the right to give
// these commands is the right to write the data directory, and all files keep their owner.
//
// The file has the cluster's id, the Unix time, and for all kinds but kRecover a word. Older releases refuse
// a file with such a word.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

struct OperatorRequest {
  /// kMove recovers only while nothing can be lost by it (Remains::is_only_a_move).
  enum class Kind : uint8_t { kRecover, kDrill, kRestore, kRetire, kRevive, kMove };
  Kind kind = Kind::kRecover;
  uint64_t cluster_id = 0;  ///< 0 for a directory that is in no cluster yet
  int64_t unix_time = 0;
  std::string file = {};  ///< for kRestore

  /// NotFound if there is none.
  static Result<OperatorRequest> read(storage::FileSystem& fs, const std::string& dir);
  [[nodiscard]] std::string text() const;
  /// Such as "'rallypoint recover'".
  [[nodiscard]] std::string command() const;
  /// A request ends after an hour, because the operator may have repaired the cluster in another way since.
  [[nodiscard]] Status check(uint64_t present_cluster, int64_t now) const;
};

}  // namespace rallypoint::server
