// Sends history to watchers that are behind, one slice at a time. A slice is read once for all watchers whose
// next revision lies in it. Watchers with the same next revision form a cohort.
//
//   stalled <-- its stream is full ---- behind -- reaches the present --> synced
//           --- resume_stalled() ---->    |
//                                         +-- cancel_compacted() --> canceled
#include <algorithm>
#include <map>

#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "storage/watch/hub_state.h"

namespace rallypoint::watch {
namespace {

using mvcc::Event;
using mvcc::HeaderInfo;
using mvcc::Keyspace;

constexpr uint64_t kSliceStarts = 3;

/// These bound the time that one slice takes.
constexpr size_t kWatchersPerSlice = 512;
constexpr size_t kEventsPerSlice = 128;
constexpr size_t kEncodedBytesPerSlice = 512 << 10;
/// So many slices may wait for their previous pairs. More would only delay other reads of the disk.
constexpr size_t kSliceLoadsMax = 16;

}  // namespace

/// The events of a slice that one group wants, and the responses made of them: watchers of a group that begin
/// with the same event share theirs.
struct Share {
  Group* group = nullptr;
  std::vector<uint32_t> places;                       ///< in the slice's events
  std::map<size_t, std::vector<Response>> responses;  ///< by the first event (index in `places`)
};

/// One slice of history, and its delivery. While it lives, Group::slot is the index of the group's share.
class WatchHub::State::Slice {
 public:
  Slice(State& state, std::vector<Event> events, int64_t upto, const Keyspace& keyspace,
        const HeaderInfo& header, Instant now)
      : state_(state),
        events_(std::move(events)),
        upto_(upto),
        encoder_(events_, keyspace, state.has_workers()),
        header_(header),
        now_(now) {
    std::vector<Group*> found;
    for (size_t i = 0; i < events_.size(); ++i) {
      yield_point();
      found.clear();
      state.set.match(events_[i].key.view(), found);
      for (Group* group : found) {
        if (group->synced.size() == group->watchers || !group->wants(events_[i])) continue;
        if (group->slot == UINT32_MAX) {
          group->slot = static_cast<uint32_t>(shares_.size());
          shares_.push_back({group, {}, {}});
        }
        shares_[group->slot].places.push_back(static_cast<uint32_t>(i));
      }
    }
  }
  ~Slice() {
    for (const Share& share : shares_) share.group->slot = UINT32_MAX;
    if (const auto load = encoder_.take_load()) {
      state_.reads.push_back(load);
      state_.slice_loads.push_back(load);
      if (state_.slice_loads.size() > kSliceLoadsMax) state_.slice_loads.pop_front();
    }
  }
  Slice(const Slice&) = delete;
  Slice& operator=(const Slice&) = delete;

  [[nodiscard]] bool is_used_up() const {
    return served_ >= kWatchersPerSlice || encoded_bytes_ >= kEncodedBytesPerSlice;
  }

  /// Moves the cohort at `next` past the slice. If the slice is used up before, some of its watchers stay.
  Status serve_cohort(int64_t next) {
    Cohorts& behind = state_.behind;
    for (const Share& share : shares_) {
      // The first watcher pays for the encoding. The others share it, however large it is.
      for (bool is_first = true; Watcher* watcher = behind.first_at(next, share.group); is_first = false) {
        if (is_first ? is_used_up() : served_ >= kWatchersPerSlice) return Status::ok();
        RALLY_RETURN_IF_ERROR(serve(*watcher, next));
      }
    }
    // The slice has nothing for the rest.
    if (upto_ != state_.published) {
      behind.move(next, upto_ + 1);
      return Status::ok();
    }
    for (Watcher* watcher; served_ < kWatchersPerSlice && (watcher = behind.first_at(next)) != nullptr;)
      RALLY_RETURN_IF_ERROR(serve(*watcher, next));
    return Status::ok();
  }

 private:
  /// Takes the watcher out of its cohort, unless it fails.
  Status serve(Watcher& watcher, int64_t next) {
    ++served_;
    if (watcher.group->slot != UINT32_MAX) {
      const auto sent = send_events(watcher, shares_[watcher.group->slot], next);
      if (!sent.is_ok()) return sent.status();
      if (!*sent) {
        state_.set_next(watcher, next);  // This stalls it, because its stream is full.
        return Status::ok();
      }
    }
    const int64_t after = upto_ + (RALLY_SERVER_BUG(kCatchUpSkips) ? 2 : 1);
    if (upto_ == state_.published)
      state_.set_synced(watcher);
    else
      state_.set_next(watcher, after);
    return Status::ok();
  }

  /// False if the watcher's stream can't take them now.
  Result<bool> send_events(Watcher& watcher, Share& share, int64_t next) {
    const auto begin = std::lower_bound(
        share.places.begin(), share.places.end(), next,
        [&](uint32_t place, int64_t revision) { return events_[place].revision.main < revision; });
    if (begin == share.places.end()) return true;
    std::vector<Response>& responses = share.responses[static_cast<size_t>(begin - share.places.begin())];
    std::vector<Encoder::Field> encoded;
    size_t bytes = 0;
    for (const Response& response : responses) bytes += response.bytes.size();
    for (auto place = begin; responses.empty() && place != share.places.end(); ++place) {
      const auto field = encoder_.get(*place, watcher.group->prev_kv);
      if (!field.is_ok()) return field.status();
      encoded.push_back(*field);
      bytes += field->size();
    }
    if (!state_.admit(*watcher.stream, bytes)) return false;
    if (responses.empty()) {
      responses =
          encoder_.responses_of(header_, encoded, upto_, watcher.group->fragment, state_.settings.fragment_bytes);
      encoded_bytes_ += bytes;
    }
    for (const Response& response : responses) state_.send(watcher, response, now_);
    watcher.event_revision = static_cast<uint32_t>(events_[share.places.back()].revision.main);
    state_.count_events(*watcher.stream, static_cast<uint64_t>(share.places.end() - begin));
    return true;
  }

  State& state_;
  const std::vector<Event> events_;
  const int64_t upto_;  ///< the last revision of the slice
  Encoder encoder_;
  const HeaderInfo& header_;
  const Instant now_;
  std::vector<Share> shares_;
  size_t served_ = 0, encoded_bytes_ = 0;
};

void WatchHub::State::resume_stalled() {
  for (size_t left = kWatchersPerSlice; left > 0 && !resuming.empty();) {
    --left;
    Stream* stream = find(resuming.front());
    resuming.pop_front();
    if (stream == nullptr) continue;
    stream->is_resuming = false;
    for (; left > 0 && takes(*stream) && !stream->stalled.empty(); --left)
      set_next(*stream->stalled.first(), stream->stalled.first()->next);
    resume(*stream);
  }
}

void WatchHub::State::end_as_compacted(Watcher& watcher, std::string head, int64_t compact_revision) {
  mvcc::wire::append_bool(head, kCanceled, true);
  mvcc::wire::append_number(head, kCompactRevision, compact_revision);
  send(*watcher.stream, watcher.id, Bytes(std::move(head)));
  remove(watcher);
}

bool WatchHub::State::cancel_compacted(const Keyspace& keyspace, const HeaderInfo& header) {
  for (size_t left = kWatchersPerSlice; !behind.empty() && behind.oldest() < keyspace.compacted(); --left) {
    if (left == 0) return false;
    Watcher& watcher = *behind.first_at(behind.oldest());
    if (!watcher.stream->open) {
      set_next(watcher, behind.oldest());
    } else if (RALLY_SERVER_BUG(kCompactedWatchGoesOn)) {
      set_next(watcher, keyspace.compacted());
    } else {
      end_as_compacted(watcher, response_head(header, 0), keyspace.compacted());
    }
  }
  return true;
}

ReadHistory WatchHub::State::choose_slice() {
  const auto start = static_cast<SliceStart>(slices++ % kSliceStarts);
  int64_t from = behind.newest();
  if (start == SliceStart::kSweep) from = behind.at_or_after(sweep_at).value_or(behind.oldest());
  if (start == SliceStart::kRotation) from = behind.before(rotation_at).value_or(from);
  return {from, {from, 0}, start, {}};
}

bool WatchHub::State::can_serve() const {
  return !behind.empty() && !window.is_waiting() && (slice_loads.size() < kSliceLoadsMax || slice_loads.front()->is_finished());
}

Status WatchHub::State::serve_next_slice(const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  window.stop_waiting();
  const bool continues = unfinished && unfinished->from >= keyspace.compacted();
  for (uint64_t left = continues ? 1 : kSliceStarts; left > 0; --left) {
    ReadHistory read = continues ? std::move(*unfinished) : choose_slice();
    unfinished.reset();
    if (!has_workers()) return serve_slice(std::move(read), nullptr, keyspace, header, now);
    // The rotation goes elsewhere after one slice.
    const auto loaded = window.find(read.end, /*loads_ahead=*/read.start != SliceStart::kRotation, published, keyspace);
    if (!loaded.is_ok()) return loaded.status();
    if (*loaded != nullptr) return serve_slice(std::move(read), *loaded, keyspace, header, now);
    if (continues) unfinished = std::move(read);
  }
  return Status::ok();
}

Status WatchHub::State::serve_slice(ReadHistory read, const mvcc::LoadedHistory* loaded, const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  if (read.start == SliceStart::kRotation) rotation_at = read.from;
  const auto stopped = keyspace.history(
      read.end, read.end.sub != 0 ? read.end.main : published, settings.catch_up_bytes,
      [&](Event&& event) { read.events.push_back(std::move(event)); }, kEventsPerSlice, loaded);
  if (!stopped.is_ok()) return stopped.status();
  read.end = *stopped;
  if (read.end.sub != 0) {
    unfinished = std::move(read);
    return Status::ok();
  }
  const int64_t from = read.from, end = read.end.main;
  Slice slice(*this, std::move(read.events), end - 1, keyspace, header, now);
  for (auto next = behind.at_or_after(from); next && *next < end && !slice.is_used_up();
       next = behind.at_or_after(from))
    RALLY_RETURN_IF_ERROR(slice.serve_cohort(*next));
  // At the present the sweep begins again. Watchers that fall behind all the time must not keep it there.
  if (read.start == SliceStart::kSweep) sweep_at = end > published ? 0 : std::min(end, behind.at_or_after(from).value_or(end));
  if (behind.empty()) {
    sweep_at = 0;
    slices = 0;
  }
  return Status::ok();
}

Result<bool> WatchHub::catch_up(const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  State& state = *state_;
  RALLY_RETURN_IF_ERROR(state.failure);
  state.steps_left = state.settings.walk_steps;
  state.run_walks(keyspace, header, now);
  state.free_closed(state.settings.walk_steps);  // Walks that never pause must not keep that memory.
  state.resume_stalled();
  if (state.cancel_compacted(keyspace, header) && state.can_serve())
    RALLY_RETURN_IF_ERROR(state.serve_next_slice(keyspace, header, now));
  state.answer_progress(keyspace, header);
  return has_work();
}

bool WatchHub::has_work() const {
  return state_->can_serve() || !state_->resuming.empty() || !state_->failure.is_ok() ||
         !state_->walks.empty() || !state_->closed.empty();
}

}  // namespace rallypoint::watch
