// LongRead: one read that is done in slices of about 0.1 ms: a range, a read-only transaction, a hash or a v2
// directory. It reads the state as of its first slice and holds nothing before that.
//
// LongReads (server/requests/long_reads.h) owns it and decides when it runs. Single-threaded.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <utility>

#include "server/calls/replies.h"
#include "server/state/state_machine.h"
#include "storage/mvcc/pieces.h"

namespace rallypoint::server {

/// The member at the time of a slice.
struct ReadContext {
  const StateMachine& machine;
  v2::Clock clock;
  RaftPosition at;
  mvcc::HeaderInfo header;
};

class LongRead {
 public:
  enum class Progress : uint8_t {
    kIncomplete,
    kPart,  ///< the pieces are one message of a stream, and more follow
    kDone,
  };
  virtual ~LongRead() = default;

  /// Adds the next slice of the answer. An error ends the read and goes to the client.
  virtual Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) = 0;
  /// Puts the joined pieces into the reply.
  virtual void fill(Reply& reply, Bytes answer) const { reply.body = std::move(answer); }
  /// Compaction deletes nothing that is readable at this revision.
  [[nodiscard]] virtual int64_t pinned_revision() const { return INT64_MAX; }
  /// The memory in use besides the pieces.
  [[nodiscard]] virtual size_t bytes_held() const { return 0; }
};

/// Requires the kind kRange, kRangeStream, kTxn, kHash or kHashKv. A stream's messages have about
/// `part_bytes`.
std::unique_ptr<LongRead> make_long_read(V3Read request, size_t part_bytes);
std::unique_ptr<LongRead> make_long_read(v2::ReadRequest request);
/// For an answer that can't be sliced. It still waits for its turn and for memory.
std::unique_ptr<LongRead> make_unsliced_read(std::function<Bytes(const ReadContext&)> answer);

}  // namespace rallypoint::server
