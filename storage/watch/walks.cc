// The work of the watch hub that visits all watchers of a stream, or of all streams. There may be millions,
// so it counts its steps. A walk runs at once while State::steps_left allows, and goes on in the next
// slices.
//
// Events are published between two slices, so the part that is not visited yet must be right meanwhile:
//   - A closed stream, and one under review, takes no events. Its watchers stall when there is one for them.
//   - A watcher that has missed a snapshot is known by its generation. It gets neither events nor notes.
//   - A note names the revision at the time of the visit.
#include <algorithm>
#include <utility>

#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "storage/watch/hub_state.h"

namespace rallypoint::watch {

using mvcc::HeaderInfo;
using mvcc::Keyspace;

/// Runs walks at one revision.
class WatchHub::State::Walker {
 public:
  Walker(State& state, const Keyspace& keyspace, const HeaderInfo& header, Instant now)
      : state_(state), keyspace_(keyspace), header_(header), now_(now) {}

  /// A new walk goes first, so a short one does not wait for the long ones.
  void begin(Walk walk) {
    add(walk);
    run();
  }

  void run() {
    while (!state_.walks.empty() && state_.steps_left > 0) {
      Walk walk = state_.walks.front();
      state_.walks.pop_front();
      spend(1);
      if (!(walk.stream ? visit_watchers(walk) : visit_streams(walk))) {
        state_.walks.push_back(walk);
        continue;
      }
      if (size_t* count = count_of(walk.kind)) --*count;
      if (walk.kind == Walk::Kind::kLastNotes) state_.notified.push_back(*walk.stream);
      begin_notes_if_due();
    }
  }

  /// Requests that come during a walk for notes share the next one, so walks cannot pile up.
  void begin_notes_if_due() {
    if (state_.note_walks > 0 || !state_.next_notes_since) return;
    state_.notes_since = *std::exchange(state_.next_notes_since, std::nullopt);
    add({Walk::Kind::kNotes});
  }

 private:
  size_t* count_of(Walk::Kind kind) {
    if (kind == Walk::Kind::kNotes) return &state_.note_walks;
    return kind == Walk::Kind::kResync ? &state_.resync_walks : nullptr;
  }

  void add(Walk walk) {
    if (size_t* count = count_of(walk.kind)) ++*count;
    state_.walks.push_front(walk);
  }

  void spend(size_t steps) { state_.steps_left -= std::min(state_.steps_left, steps); }

  /// Visits buckets from `bucket` on, at least one. Returns true at the end of the table.
  template <class Table, class Visit>
  bool visit_buckets(const Table& table, size_t& bucket, const Visit& visit) {
    while (bucket < table.buckets()) {
      table.for_each_in(bucket++, visit);
      spend(1);
      if (state_.steps_left == 0) break;
    }
    return bucket >= table.buckets();
  }

  bool visit_streams(Walk& walk) {
    return visit_buckets(state_.streams, walk.bucket, [&](const Stream& stream) {
      if (walk.kind != Walk::Kind::kNotes || stream.progress_notify > 0) add({walk.kind, stream.id});
    });
  }

  bool visit_watchers(Walk& walk) {
    Stream* const stream = state_.find(*walk.stream);
    if (stream == nullptr || (walk.kind == Walk::Kind::kNotes && !state_.takes(*stream))) return true;
    if (walk.kind == Walk::Kind::kReview) return review(*stream);
    return visit_buckets(stream->watchers, walk.bucket, [&](Watcher& watcher) {
      if (watcher.where != Watcher::Where::kSynced) return;
      if (state_.has_missed_snapshot(watcher)) {
        state_.set_next(watcher, state_.resync_from);
        spend(kStepsToFree);
      } else if (gets_note(watcher, walk.kind)) {
        if (note_.empty()) note_ = Bytes(response_head(header_, state_.published));
        state_.send(watcher, note_, now_);
      }
    });
  }

  [[nodiscard]] bool gets_note(const Watcher& watcher, Walk::Kind kind) const {
    if (kind == Walk::Kind::kNotes) return watcher.progress_notify && watcher.last_sent <= state_.notes_since;
    // Older Go clients resume at the revision of a note, so they would get an event of that revision twice.
    return kind == Walk::Kind::kLastNotes &&
           watcher.event_revision != static_cast<uint32_t>(state_.published);
  }

  bool review(Stream& stream) {
    if (stream.review == nullptr) return true;  // The walk was for a closed stream with the same id.
    const bool is_finished = visit_buckets(stream.watchers, stream.review->bucket, [&](Watcher& watcher) {
      const std::string reason = stream.review->reason_for(watcher.group->key(), watcher.group->range_end());
      if (reason.empty()) return;
      std::string response = response_head(header_, keyspace_.revision());
      mvcc::wire::append_bool(response, kCanceled, true);
      mvcc::wire::append_bytes(response, kCancelReason, reason);
      state_.send(stream, watcher.id, Bytes(std::move(response)));
      state_.remove(watcher);
      spend(kStepsToFree);
    });
    if (!is_finished) return false;
    stream.review->bucket = 0;
    if (std::exchange(stream.review->is_repeated, false)) return false;
    stream.review.reset();
    state_.resume(stream);
    return true;
  }

  State& state_;
  const Keyspace& keyspace_;
  const HeaderInfo& header_;
  const Instant now_;
  Bytes note_;  ///< encoded when the first watcher needs it
};

void WatchHub::State::run_walks(const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  Walker(*this, keyspace, header, now).run();
}

void WatchHub::State::note_progress(Instant since, const Keyspace& keyspace, const HeaderInfo& header,
                                    Instant now) {
  if (streams.empty() || published != keyspace.revision()) return;
  next_notes_since = std::max(since, next_notes_since.value_or(since));
  Walker walker(*this, keyspace, header, now);
  walker.begin_notes_if_due();
  walker.run();
}

void WatchHub::send_last_notes(StreamId stream, const Keyspace& keyspace, const HeaderInfo& header,
                               Instant now) {
  State::Walker(*state_, keyspace, header, now).begin({Walk::Kind::kLastNotes, stream});
}

std::vector<StreamId> WatchHub::take_notified() {
  return std::exchange(state_->notified, {});
}

void WatchHub::cancel_if(StreamId id, CancelReason reason_for, const Keyspace& keyspace,
                         const HeaderInfo& header, Instant now) {
  Stream* const stream = state_->find(id);
  if (stream == nullptr) return;
  if (stream->review != nullptr) {
    stream->review->reason_for = std::move(reason_for);
    stream->review->is_repeated = stream->review->bucket > 0;
    return;
  }
  stream->review = std::make_unique<Stream::Review>(std::move(reason_for));
  State::Walker(*state_, keyspace, header, now).begin({Walk::Kind::kReview, id});
}

void WatchHub::state_replaced(const Keyspace& keyspace, const HeaderInfo& header, Instant now) {
  State& state = *state_;
  const int64_t told = state.published;
  state.window.clear();
  if (RALLY_SERVER_BUG(kResyncForgotten)) return void(state.published = keyspace.revision());
  if (told == 0 || told == keyspace.revision()) return;  // No watcher has been here, or none missed anything.
  // The generation has one bit, so the walks for the previous snapshot must finish first.
  while (state.resync_walks > 0) {
    yield_point();
    state.steps_left = State::kStepsToFree;
    state.run_walks(keyspace, header, now);
  }
  state.published = keyspace.revision();
  state.resync_from = told + 1;
  state.generation = !state.generation;
  // A member that joins a restored cluster takes watchers before it knows the gaps.
  for (const mvcc::RevisionGap& gap : keyspace.gaps().all())
    for (auto at = state.future.upper_bound(gap.before); at != state.future.end() && at->first < gap.after;
         at = state.future.upper_bound(gap.before)) {
      yield_point();
      state.end_in_gap(*at->second.first(), gap, keyspace, header);
    }
  state.wake_future(INT64_MIN, state.published);
  State::Walker(state, keyspace, header, now).begin({Walk::Kind::kResync});
}

void WatchHub::close(StreamId id) {
  State& state = *state_;
  std::unique_ptr<Stream> stream(state.find(id));
  if (stream == nullptr) return;
  state.streams.erase(*stream);
  stream->open = stream->progress_requested = false;
  stream->output.clear();
  stream->holds.clear();
  state.closed.push_back({std::move(stream)});
  state.steps_left = state.free_closed(state.steps_left);
}

size_t WatchHub::State::free_closed(size_t steps) {
  while (!closed.empty() && steps > 0) {
    auto& [stream, bucket] = closed.front();
    size_t spent = 1;
    if (!stream->watchers.empty()) {
      stream->watchers.for_each_in(bucket++, [&](Watcher& watcher) {
        remove(watcher);
        spent += kStepsToFree;
      });
    }
    if (stream->watchers.empty()) closed.pop_front();
    steps -= std::min(steps, spent);
  }
  return steps;
}

}  // namespace rallypoint::watch
