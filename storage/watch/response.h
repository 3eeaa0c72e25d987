// Encoded WatchResponses of which only watch_id is missing, put together from events as they lie. Pure.
//
// The index knows the size of every row. So a response whose previous pairs are not cached is made at once, with room for them, and
// a worker fills that in.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "raft/base/bytes.h"
#include "storage/mvcc/keyspace.h"
#include "storage/mvcc/wire.h"

namespace rallypoint::watch {

// Field numbers of etcdserverpb.WatchResponse.
inline constexpr uint32_t kCreated = 3, kCanceled = 4, kCompactRevision = 5, kCancelReason = 6, kFragment = 7, kEvents = 11;

std::string response_head(const mvcc::HeaderInfo& header, int64_t revision);

struct Response {
  Bytes bytes;
  std::shared_ptr<const mvcc::RowLoad> load = nullptr;  ///< The bytes are complete when this has finished.
};

/// Makes the responses of one publish or slice. It looks up each previous pair once.
class Encoder {
 public:
  /// An event as a field of a response.
  struct Field {
    uint32_t event = 0;
    bool has_previous = false;
    size_t inner_bytes = 0;  ///< of the mvccpb.Event
    [[nodiscard]] size_t size() const { return mvcc::wire::message_size(kEvents, inner_bytes); }
  };

  /// Without a worker, it reads the engine itself.
  Encoder(const std::vector<mvcc::Event>& events, const mvcc::Keyspace& keyspace, bool has_worker)
      : events_(events), keyspace_(keyspace), has_worker_(has_worker) {}
  /// An engine error: the event can't be told to those who want the pair before it.
  Result<Field> get(uint32_t event, bool prev_kv);
  /// The events, in order, in as few responses as `bytes_max` allows. A revision is cut only if `fragment` is set, as etcd
  /// marks it; a larger one is a large response. The header of each says how far it goes; of the last one: `upto`.
  std::vector<Response> responses_of(const mvcc::HeaderInfo& header, const std::vector<Field>& fields, int64_t upto, bool fragment, size_t bytes_max);
  /// What a worker must do for the responses; null = nothing. Call it last.
  std::shared_ptr<mvcc::RowLoad> take_load() { return std::move(load_); }

 private:
  struct Previous {
    bool is_looked_up = false;
    std::optional<mvcc::Pieces::Row> row;
    std::optional<size_t> number;  ///< in load_
  };
  Status look_up_previous(uint32_t event);
  Response encode(std::string head, std::span<const Field> fields, size_t bytes);

  const std::vector<mvcc::Event>& events_;
  const mvcc::Keyspace& keyspace_;
  const bool has_worker_;
  std::vector<Previous> previous_;  ///< by event; empty until one is needed
  std::shared_ptr<mvcc::RowLoad> load_;
};

}  // namespace rallypoint::watch
