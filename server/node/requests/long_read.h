// LongRead: one read that is done in slices of about 0.1 ms: a range, a read-only transaction, a hash, a list
// or a v2 directory. It reads the state as of its first slice and holds nothing before that. Only the answer
// of a write has its state from the start.
//
// LongReads (server/node/requests/long_reads.h) owns it and decides when it runs. Single-threaded.
#pragma once

#include <cstdint>
#include <memory>
#include <utility>

#include "server/coordination/calls/replies.h"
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
  /// Frees all that it holds, so that the next slice is the first again. Returns false if it cannot.
  virtual bool restart() { return false; }
  /// Puts the joined pieces into the reply.
  virtual void fill(Reply& reply, Bytes answer) const { reply.body = std::move(answer); }
  /// Compaction deletes nothing that is readable at this revision.
  [[nodiscard]] virtual int64_t pinned_revision() const { return INT64_MAX; }
  /// The memory in use besides the pieces.
  [[nodiscard]] virtual size_t bytes_held() const { return 0; }
  /// True if permissions were checked before the read had its state. Then it must end when its caller may
  /// have lost one.
  [[nodiscard]] virtual bool ends_with_policy_change() const { return true; }
  /// True if only its first slice looks at the context, so that it can go on after a snapshot is installed.
  [[nodiscard]] virtual bool keeps_its_state() const { return false; }
  /// True if the next slice may take time in proportion to the whole answer.
  [[nodiscard]] virtual bool builds_in_one_step() const { return false; }
};

/// A LongRead whose slices come from the keyspace. A subclass may set the reader in its first slice.
class LongReader : public LongRead {
 public:
  explicit LongReader(std::shared_ptr<mvcc::Reader> reader = nullptr) : reader_(std::move(reader)) {}
  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override;
  [[nodiscard]] int64_t pinned_revision() const override {
    return reader_ ? reader_->pinned_revision() : INT64_MAX;
  }
  [[nodiscard]] size_t bytes_held() const override { return reader_ ? reader_->bytes_held() : 0; }

 protected:
  std::shared_ptr<mvcc::Reader> reader_;
};

/// Requires the kind kRange, kRangeStream, kTxn, kHash or kHashKv. A stream's messages have about
/// `part_bytes`.
std::unique_ptr<LongRead> make_long_read(V3Read request, size_t part_bytes);
std::unique_ptr<LongRead> make_long_read(v2::ReadRequest request);

}  // namespace rallypoint::server
