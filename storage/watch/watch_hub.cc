#include "storage/watch/watch_hub.h"

#include <algorithm>
#include <iterator>

#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "storage/watch/hub_state.h"

namespace rallypoint::watch {

using etcdserverpb::WatchCreateRequest;
using mvcc::Event;
using mvcc::HeaderInfo;
using mvcc::Keyspace;

void WatchHub::State::leave_place(Watcher& watcher) {
  switch (std::exchange(watcher.where, Watcher::Where::kNowhere)) {
    case Watcher::Where::kNowhere: return;
    case Watcher::Where::kSynced: watcher.group->synced.take_out(watcher.place)->place = watcher.place; return;
    case Watcher::Where::kBehind: behind.erase(watcher); break;
    case Watcher::Where::kStalled:
      watcher.stream->stalled.erase(watcher);
      --stalled;
      break;
    case Watcher::Where::kFuture: {
      auto it = future.find(watcher.next);
      it->second.erase(watcher);
      if (it->second.empty()) future.erase(it);
      break;
    }
  }
  if (--watcher.stream->not_synced == 0 && watcher.stream->progress_requested) progress_requests.insert(watcher.stream->id);
}

bool WatchHub::State::admit(Stream& stream, size_t bytes) {
  if (!takes(stream)) return false;
  if (bytes < OutputMeter::kLargeBytes || meter == nullptr || meter->has_room(stream.id)) return true;
  stream.is_paused = true;
  paused.push_back(stream.id);
  return false;
}

void WatchHub::State::resume(Stream& stream) {
  if (!takes(stream)) return;
  if (stream.progress_requested) progress_requests.insert(stream.id);
  if (!stream.stalled.empty() && !std::exchange(stream.is_resuming, true)) resuming.push_back(stream.id);
}

bool WatchHub::waits_for_memory() const { return !state_->paused.empty(); }

void WatchHub::retry_paused() {
  std::erase_if(state_->paused, [&](StreamId id) {
    Stream* stream = state_->find(id);
    if (stream == nullptr) return true;
    stream->is_paused = !state_->meter->has_room(id);
    state_->resume(*stream);
    return !stream->is_paused;
  });
}

void WatchHub::State::set_synced(Watcher& watcher) {
  leave_place(watcher);
  watcher.where = Watcher::Where::kSynced;
  watcher.generation = generation;
  watcher.place = watcher.group->synced.size();
  watcher.group->synced.push_back(&watcher);
}

void WatchHub::State::set_next(Watcher& watcher, int64_t next) {
  leave_place(watcher);
  watcher.next = next;
  ++watcher.stream->not_synced;
  if (next > published) {
    watcher.where = Watcher::Where::kFuture;
    future[next].push_back(watcher);
  } else if (!takes(*watcher.stream)) {
    watcher.where = Watcher::Where::kStalled;
    watcher.stream->stalled.push_back(watcher);
    ++stalled;
  } else {
    watcher.where = Watcher::Where::kBehind;
    behind.add(watcher, next);
  }
}

void WatchHub::State::remove(Watcher& watcher) {
  leave_place(watcher);
  set.leave(*watcher.group);
  --watchers;
  if (watcher.progress_notify) --watcher.stream->progress_notify;
  watcher.stream->watchers.erase(watcher);
  delete &watcher;
}

void WatchHub::State::wake_future(int64_t first, int64_t last) {
  while (!future.empty() && future.begin()->first <= last) {
    yield_point();
    Watcher& watcher = *future.begin()->second.first();
    if (watcher.next <= first) set_synced(watcher);
    else set_next(watcher, watcher.next);
  }
}

void WatchHub::State::end_in_gap(Watcher& watcher, const mvcc::RevisionGap& gap, const Keyspace& keyspace, const HeaderInfo& header) {
  // The header tells `rallypoint history` where the older changes end.
  end_as_compacted(watcher, response_head(header, gap.before > keyspace.compacted() ? gap.before : 0), std::max(gap.after, keyspace.compacted()));
}

WatchHub::WatchHub(Settings settings, OutputMeter* meter) : state_(std::make_unique<State>(settings, meter)) {}
WatchHub::~WatchHub() {
  state_->streams.for_each([&](Stream& stream) { close(stream.id); });
  state_->free_closed(SIZE_MAX);
}

void WatchHub::handle(StreamId id, const etcdserverpb::WatchRequest& request, const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  State& state = *state_;
  if (state.published == 0) state.published = keyspace.revision();
  Stream* stream = state.find(id);
  if (stream == nullptr) state.streams.insert(*(stream = new Stream{.id = id}));
  if (request.has_create_request()) {
    state.create(*stream, request.create_request(), keyspace, header, now);
  } else if (request.has_cancel_request()) {
    Watcher* watcher = stream->find(request.cancel_request().watch_id());
    if (watcher == nullptr) return;  // unknown ids are not answered
    std::string response = response_head(header, keyspace.revision());
    mvcc::wire::append_bool(response, kCanceled, true);
    state.send(*stream, watcher->id, Bytes(std::move(response)));
    if (!RALLY_SERVER_BUG(kCanceledWatcherStays)) state.remove(*watcher);
  } else if (request.has_progress_request()) {
    // Answered when all of its watchers are synced; several questions meanwhile have one answer. (etcd drops the question.)
    state.progress_requests.insert(id);
    stream->progress_requested = true;
    state.answer_progress(keyspace, header);
  }
}

void WatchHub::State::refuse(Stream& stream, const std::string& reason, int64_t compact_revision, const Keyspace& keyspace, const HeaderInfo& header) {
  std::string response = response_head(header, keyspace.revision());
  mvcc::wire::append_bool(response, kCreated, true);
  mvcc::wire::append_bool(response, kCanceled, true);
  mvcc::wire::append_number(response, kCompactRevision, compact_revision);
  mvcc::wire::append_bytes(response, kCancelReason, reason);
  send(stream, -1, Bytes(std::move(response)));
}

void WatchHub::State::create(Stream& stream, const WatchCreateRequest& request, const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  free_closed(kStepsToFree);  // Otherwise a client could create watchers faster than the slices free them.
  Interest interest;
  interest.key = request.key().empty() ? std::string(1, '\0') : request.key();
  interest.range_end = request.range_end();
  for (int filter : request.filters()) {  // unknown ones are ignored
    interest.no_put |= filter == WatchCreateRequest::NOPUT;
    interest.no_delete |= filter == WatchCreateRequest::NODELETE;
  }
  interest.prev_kv = request.prev_kv();
  interest.fragment = request.fragment();
  if (!interest.range_end.empty() && !interest.to_the_end() && interest.range_end <= interest.key)
    return refuse(stream, "mvcc: watcher range is empty", 0, keyspace, header);
  if (request.start_revision() < 0)
    return refuse(stream, "etcdserver: mvcc: required revision has been compacted", std::max<int64_t>(1, keyspace.compacted()), keyspace, header);
  int64_t watch_id = request.watch_id();
  if (watch_id != 0 && stream.find(watch_id) != nullptr)
    return refuse(stream, "mvcc: duplicate watch ID provided on the WatchStream", 0, keyspace, header);
  if (stream.watchers.size() >= settings.watchers_per_stream_max)
    return refuse(stream, "rallypoint: too many watchers on one stream; open another stream", 0, keyspace, header);
  if (interest.key.size() + interest.range_end.size() > WatcherSet::kShortRangeBytes && set.long_range_bytes() >= settings.long_range_bytes_max)
    return refuse(stream, "rallypoint: this member has too many watchers of keys above 1 kB; use another member", 0, keyspace, header);
  if (watch_id == 0) {
    while (stream.find(stream.next_id) != nullptr) ++stream.next_id;
    watch_id = stream.next_id++;
  }
  auto& watcher = *new Watcher{.id = watch_id, .stream = &stream, .group = &set.join(interest), .progress_notify = request.progress_notify()};
  stream.watchers.insert(watcher);
  if (watcher.progress_notify) ++stream.progress_notify;
  ++watchers;
  std::string response = response_head(header, keyspace.revision());
  mvcc::wire::append_bool(response, kCreated, true);
  send(watcher, Bytes(std::move(response)), now);
  if (const mvcc::RevisionGap* gap = keyspace.gaps().find(request.start_revision())) return end_in_gap(watcher, *gap, keyspace, header);
  // "From now on" is also right on a stream that takes nothing at the moment: it falls behind with the first event.
  const bool from_now_on = request.start_revision() == 0 || (RALLY_SERVER_BUG(kFutureWatchHearsAll) && request.start_revision() > published);
  if (from_now_on && keyspace.revision() == published) set_synced(watcher);
  else set_next(watcher, request.start_revision() == 0 ? keyspace.revision() + 1 : request.start_revision());
}

void WatchHub::refuse(StreamId id, const std::string& reason, const Keyspace& keyspace, const HeaderInfo& header) {
  handle(id, {}, keyspace, header, {});  // creates the stream
  state_->refuse(*state_->find(id), reason, 0, keyspace, header);
}

void WatchHub::set_flow(StreamId id, bool open) {
  Stream* stream = state_->find(id);
  if (stream == nullptr || stream->open == open) return;
  stream->open = open;
  // Closed: its watchers go to the side when there is something for them.
  state_->resume(*stream);
}

void WatchHub::publish(const std::vector<Event>& events, const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  State& state = *state_;
  if (events.empty()) return;
  const int64_t first = events.front().revision.main;
  const int64_t last = events.back().revision.main;
  RALLY_CHECK(state.published == 0 || first == state.published + 1, "first", first, "published", state.published);
  if (state.watchers == 0) {
    state.published = last;
    return;
  }
  state.published = last;
  state.wake_future(first, last);
  std::vector<Group*> touched, found;
  std::vector<std::vector<uint32_t>> places;  // by the group's slot
  for (size_t i = 0; i < events.size(); ++i) {
    yield_point();
    found.clear();
    state.set.match(events[i].key.view(), found);
    for (Group* group : found) {
      if (group->synced.empty() || !group->wants(events[i])) continue;
      if (group->slot == UINT32_MAX) {
        group->slot = static_cast<uint32_t>(touched.size());
        touched.push_back(group);
        places.emplace_back();
      }
      places[group->slot].push_back(static_cast<uint32_t>(i));
    }
  }
  Encoder encoder(events, keyspace, state.has_workers());
  std::vector<Encoder::Field> encoded;
  for (Group* group : touched) {
    encoded.clear();
    bool is_readable = true;
    size_t bytes = 0;
    for (uint32_t i : places[group->slot]) {
      yield_point();
      auto field = encoder.get(i, group->prev_kv);
      if (!(is_readable = field.is_ok())) break;  // catching up meets the same error and returns it
      encoded.push_back(*field);
      bytes += field->size();
    }
    group->slot = UINT32_MAX;
    std::vector<Response> responses;
    for (size_t i = 0; i < group->synced.size();) {
      yield_point();
      Watcher& watcher = *group->synced[i];
      const bool has_gap = state.has_missed_snapshot(watcher);
      if (has_gap || !is_readable || !state.admit(*watcher.stream, bytes)) {
        state.set_next(watcher, has_gap ? state.resync_from : first);  // another one takes its place
        continue;
      }
      if (responses.empty())
        responses = encoder.responses_of(header, encoded, events[encoded.back().event].revision.main, group->fragment, state.settings.fragment_bytes);
      for (const Response& response : responses) state.send(watcher, response, now);
      watcher.event_revision = static_cast<uint32_t>(events[encoded.back().event].revision.main);
      state.count_events(*watcher.stream, encoded.size());
      ++i;
    }
  }
  if (auto load = encoder.take_load()) state.reads.push_back(std::move(load));
  if (slow_watchers() > 0) state.window.add_published(events);
}

std::vector<std::shared_ptr<mvcc::EngineRead>> WatchHub::take_reads() { return std::exchange(state_->reads, {}); }

void WatchHub::compacting(int64_t, const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  state_->note_progress(now, keyspace, header, now);
}

void WatchHub::answer_progress(const Keyspace& keyspace, const HeaderInfo& header) { state_->answer_progress(keyspace, header); }

void WatchHub::State::answer_progress(const Keyspace& keyspace, const HeaderInfo& header) {
  if (progress_requests.empty() || published != keyspace.revision() || resync_walks > 0) return;
  for (const StreamId id : std::exchange(progress_requests, {})) {
    Stream* stream = find(id);
    if (stream == nullptr || !takes(*stream) || (stream->not_synced > 0 && !RALLY_SERVER_BUG(kProgressOvertakes))) continue;
    if (std::exchange(stream->progress_requested, false)) send(*stream, -1, Bytes(response_head(header, published)));
  }
}

void WatchHub::tick(Instant now, const Keyspace& keyspace, const HeaderInfo& header) {
  State& state = *state_;
  if (state.behind.empty()) state.unfinished.reset();
  if (slow_watchers() == 0) state.window.clear();
  if (now < state.looked_for_progress + Duration::micros(state.settings.progress_every.us / 10)) return;
  state.looked_for_progress = now;
  // This runs about every 100 ms. Without the allowance, a call that comes slightly early would nearly double a short interval.
  const Duration allowance = Duration::millis(state.settings.progress_every <= Duration::millis(200) ? 50 : 0);
  state.note_progress(now - state.settings.progress_every + allowance, keyspace, header, now);
}

StreamOutput WatchHub::State::take_complete(Stream& stream) {
  const auto hold = std::ranges::find_if(stream.holds, [&](const Stream::Hold& next) {
    if (next.load->is_finished() && !next.load->status().is_ok()) failure = next.load->status();
    return !next.load->is_finished() || !next.load->status().is_ok();
  });
  StreamOutput output{stream.id, {}};
  if (hold == stream.holds.end()) {
    stream.holds.clear();
    output.parts.swap(stream.output);
    stream.output_events = 0;
  } else if (const size_t count = hold->position; count > 0) {
    const auto end = stream.output.begin() + static_cast<ptrdiff_t>(count);
    output.parts.assign(std::make_move_iterator(stream.output.begin()), std::make_move_iterator(end));
    stream.output.erase(stream.output.begin(), end);
    stream.holds.erase(stream.holds.begin(), hold);
    for (Stream::Hold& later : stream.holds) later.position -= count;
  }
  for (const Part& part : output.parts) {
    stream.output_bytes -= part.response.size();
    if (part.response.size() >= OutputMeter::kLargeBytes) output.counted_bytes += part.response.size();
  }
  return output;
}

std::vector<StreamOutput> WatchHub::take_output() {
  State& state = *state_;
  std::vector<StreamOutput> output;
  output.reserve(state.with_output.size());
  state.output_bytes = 0;
  state.steps_left = state.settings.walk_steps;
  std::erase_if(state.with_output, [&](StreamId id) {
    yield_point();
    Stream* stream = state.find(id);
    if (stream == nullptr || !stream->has_output) return true;
    if (StreamOutput complete = state.take_complete(*stream); !complete.parts.empty()) output.push_back(std::move(complete));
    state.output_bytes += stream->output_bytes;
    state.resume(*stream);
    stream->has_output = !stream->output.empty();
    return !stream->has_output;
  });
  return output;
}

size_t WatchHub::watchers() const { return state_->watchers; }
size_t WatchHub::slow_watchers() const { return state_->behind.size() + state_->stalled; }
size_t WatchHub::streams() const { return state_->streams.size(); }
uint64_t WatchHub::events_sent() const { return state_->events_sent; }

uint64_t WatchHub::events_pending() const {
  uint64_t events = 0;
  for (const StreamId id : state_->with_output)
    if (const Stream* stream = state_->find(id)) events += stream->output_events;
  return events;
}

}  // namespace rallypoint::watch
