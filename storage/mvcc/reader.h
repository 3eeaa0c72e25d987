// Reader: an encoded answer that is built in slices of about 0.1 ms. It shows one state of the keyspace,
// whatever is written between its slices. It may outlive the keyspace, but then next() must not be called.
// Pure.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/status.h"
#include "storage/mvcc/pieces.h"

namespace rallypoint::mvcc {

class Reader {
 public:
  virtual ~Reader() = default;
  /// Adds a slice to the answer. Returns false at the end. Fails with the client's status or an engine error.
  virtual Result<bool> next(Pieces& out) = 0;
  /// Compaction deletes nothing that is readable at this revision.
  [[nodiscard]] virtual int64_t pinned_revision() const = 0;
  /// The memory in use besides the pieces.
  [[nodiscard]] virtual size_t bytes_held() const = 0;

  /// Runs all slices at once.
  Result<std::string> read_all() {
    Pieces pieces;
    Result<bool> more = true;
    while (more.is_ok() && *more) more = next(pieces);
    if (!more.is_ok()) return more.status();
    RALLY_RETURN_IF_ERROR(pieces.join(SIZE_MAX).status());
    return pieces.take();
  }
};

}  // namespace rallypoint::mvcc
