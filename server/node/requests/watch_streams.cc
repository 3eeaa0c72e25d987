#include "server/node/requests/watch_streams.h"

#include <utility>

#include "raft/base/yield.h"

namespace rallypoint::server {

watch::StreamId WatchStreams::open(Call call) {
  const auto [it, is_new] = stream_of_call_.try_emplace(call_key(call), next_stream_);
  if (is_new) call_of_stream_[next_stream_++] = call;
  return it->second;
}

void WatchStreams::set_flow(Call call, bool is_open) {
  if (const auto it = stream_of_call_.find(call_key(call)); it != stream_of_call_.end())
    hub_.set_flow(it->second, is_open);
}

void WatchStreams::close(Call call) {
  const auto it = stream_of_call_.find(call_key(call));
  if (it == stream_of_call_.end()) return;
  hub_.close(it->second);
  call_of_stream_.erase(it->second);
  charges_.erase(it->second);
  stream_of_call_.erase(it);
}

void WatchStreams::send_away(Call call, const mvcc::Keyspace& keyspace, const mvcc::HeaderInfo& header,
                             Instant now) {
  hub_.send_last_notes(open(call), keyspace, header, now);
}

void WatchStreams::flush(Replies& replies, Freshness freshness) {
  // One event can go to very many streams. A net loop on this thread sends each portion in the next yield.
  constexpr size_t kStreamsPerPortion = 1024;
  size_t streams = 0;
  for (watch::StreamOutput& output : hub_.take_output()) {
    if (++streams % kStreamsPerPortion == 0) replies.flush();
    yield_point();
    const auto it = call_of_stream_.find(output.stream);
    if (it == call_of_stream_.end()) continue;
    WatchParts parts;
    parts.parts.reserve(output.parts.size());
    for (watch::Part& part : output.parts) parts.parts.push_back({part.watch_id, std::move(part.response)});
    Reply reply;
    reply.body = std::move(parts);
    reply.final = false;
    if (output.counted_bytes > 0) {
      Charge& in_hub = charges_.at(output.stream);
      in_hub.set(in_hub.bytes() - output.counted_bytes);
      if (in_hub.bytes() == 0) charges_.erase(output.stream);
      reply.charge = Charge(it->second.account, Pool::kAnswers, output.counted_bytes);
    }
    replies.add(it->second, std::move(reply));
  }
  // The member may have recovered since the net loop's request.
  if (freshness == Freshness::kCurrent) freshness = Freshness::kBehind;
  for (const watch::StreamId stream : hub_.take_notified())
    if (const auto it = call_of_stream_.find(stream); it != call_of_stream_.end())
      replies.fail(it->second, not_current_error(freshness), {});
}

bool WatchStreams::has_room(watch::StreamId stream) const {
  return call_of_stream_.at(stream).account.has_room(Pool::kAnswers);
}

void WatchStreams::count(watch::StreamId stream, size_t bytes) {
  charges_.try_emplace(stream, call_of_stream_.at(stream).account, Pool::kAnswers).first->second.add(bytes);
}

}  // namespace rallypoint::server
