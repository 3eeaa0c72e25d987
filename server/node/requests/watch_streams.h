// WatchStreams connects the v3 Watch calls of this member with the streams of its WatchHub, and limits the
// memory of the events that clients have not read.
//
// Owned by V3Requests, single-threaded.
#pragma once

#include <map>
#include <unordered_map>

#include "server/coordination/calls/replies.h"
#include "server/coordination/calls/waiting_calls.h"
#include "storage/watch/watch_hub.h"

namespace rallypoint::server {

class WatchStreams final : private watch::OutputMeter {
 public:
  explicit WatchStreams(const watch::WatchHub::Settings& settings) : hub_(settings, this) {}

  /// Returns the stream of the call, which is new at the call's first message.
  watch::StreamId open(Call call);
  /// Pauses or resumes the events of a stream. Unknown calls are ignored, also by close().
  void set_flow(Call call, bool is_open);
  void close(Call call);
  /// Notifies the watchers of their progress, so that a compaction does not cancel them at the next member.
  void send_away(Call call, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header, Instant now);
  /// Moves the hub's output into the replies, and then ends the streams that have got their last notes.
  void flush(Replies& replies, Freshness freshness);

  [[nodiscard]] const std::unordered_map<watch::StreamId, Call>& calls() const { return call_of_stream_; }
  watch::WatchHub& hub() { return hub_; }
  [[nodiscard]] const watch::WatchHub& hub() const { return hub_; }

 private:
  [[nodiscard]] bool has_room(watch::StreamId stream) const override;
  void count(watch::StreamId stream, size_t bytes) override;

  watch::WatchHub hub_;
  std::map<watch::StreamId, Charge> charges_;  ///< of the output that the hub still has
  watch::StreamId next_stream_ = 1;
  std::map<CallKey, watch::StreamId> stream_of_call_;
  std::unordered_map<watch::StreamId, Call> call_of_stream_;
};

}  // namespace rallypoint::server
