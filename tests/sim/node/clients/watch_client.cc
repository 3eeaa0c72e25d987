#include "tests/sim/node/clients/watch_client.h"

#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {

using etcdserverpb::WatchCreateRequest;
using etcdserverpb::WatchRequest;
using etcdserverpb::WatchResponse;

WatchClient::WatchClient(World& world, size_t) : world_(world) {
  const size_t count = world.random.between(1, 4);
  for (size_t i = 0; i < count; ++i) {
    WatchCreateRequest& request = watchers_[static_cast<int64_t>(i + 1)].request;
    request.set_watch_id(static_cast<int64_t>(i + 1));
    switch (world.random.below(3)) {
      case 0: request.set_key("k" + std::to_string(world.random.below(world.profile.keys))); break;
      case 1: request.set_key("k"), request.set_range_end("l"); break;
      default: request.set_key(std::string(1, '\0')), request.set_range_end(std::string(1, '\0')); break;  // everything
    }
    request.set_prev_kv(world.random.chance(1, 2));
    request.set_progress_notify(world.random.chance(1, 2));
    request.set_fragment(world.random.chance(1, 2));
    if (world.random.chance(1, 4)) request.add_filters(world.random.chance(1, 2) ? WatchCreateRequest::NOPUT : WatchCreateRequest::NODELETE);
  }
}

void WatchClient::later() {
  world_.scheduler.after(world_.between(Duration::millis(1), Duration::millis(500)), [this] { open(); });
}

void WatchClient::send(const WatchRequest& request) {
  world_.port->more(token_, [&](server::Call call) { return server::V3WatchMessage{call, std::make_unique<WatchRequest>(request)}; });
}

void WatchClient::make(int64_t, Watcher& watcher) {
  const auto last = static_cast<uint64_t>(world_.history->last());
  // Known = go on from there. Else from now on, from the past, or from the future.
  if (watcher.next != 0) watcher.request.set_start_revision(watcher.next);
  else if (world_.random.chance(1, 2)) watcher.request.set_start_revision(static_cast<int64_t>(world_.random.between(1, last + 10)));
  watcher.created = watcher.is_canceling = watcher.is_paused = false;
  watcher.part.clear();
  WatchRequest request;
  *request.mutable_create_request() = watcher.request;
  send(request);
}

void WatchClient::open() {
  const size_t node = world_.random.below(world_.size());
  ++stream_;
  held_back_ = false;
  oldest_served_ = world_.node(node).oldest_served();
  WatchRequest progress;
  progress.mutable_progress_request();
  token_ = world_.port->call(
      node, [&](server::Call call) { return server::V3WatchMessage{call, std::make_unique<WatchRequest>(progress)}; },
      [this, stream = stream_](const server::Reply* reply) {
        if (stream != stream_) return;
        const auto* parts = reply == nullptr ? nullptr : std::get_if<server::WatchParts>(&reply->body);
        if (parts == nullptr) {
          world_.counters.add("watch streams broken");
          ++stream_;
          return later();
        }
        for (const server::WatchPart& part : parts->parts) {
          WatchResponse response;
          NODE_REQUIRE(response.ParseFromString(part.response.to_string()), property::kWatch, "malformed response", part.watch_id);
          received(response, part.watch_id);
          if (stream != stream_) return;
        }
      });
  for (auto& [id, watcher] : watchers_) make(id, watcher);
  act();
}

/// Now and then: hangs up, reads slowly, asks for progress.
void WatchClient::act() {
  world_.scheduler.after(world_.between(Duration::millis(50), Duration::millis(1500)), [this, stream = stream_] {
    if (stream != stream_) return;
    cancel_or_resume();
    if (held_back_ || (!world_.calm && world_.random.chance(1, 4))) {
      held_back_ = !held_back_;
      world_.port->more(token_, [this](server::Call call) { return server::V3WatchFlow{call, !held_back_}; });
    } else if (!world_.calm && world_.random.chance(1, 8)) {
      world_.port->hang_up(token_);
      ++stream_;
      return later();
    } else if (world_.random.chance(1, 2)) {
      ask_for_progress();
    }
    act();
  });
}

void WatchClient::cancel_or_resume() {
  for (auto& [id, watcher] : watchers_) {
    if (watcher.is_paused) make(id, watcher);
    if (world_.calm || watcher.is_canceling || !world_.random.chance(1, 12)) continue;
    watcher.is_canceling = true;
    WatchRequest request;
    request.mutable_cancel_request()->set_watch_id(id);
    send(request);
  }
}

void WatchClient::ask_for_progress() {
  WatchRequest request;
  request.mutable_progress_request();
  send(request);
}

bool WatchClient::concerns(const Watcher& watcher, const Change& change) const {
  const WatchCreateRequest& request = watcher.request;
  if (request.range_end().empty() ? change.key != request.key()
                                  : change.key < request.key() || (request.range_end() != std::string(1, '\0') && change.key >= request.range_end()))
    return false;
  for (int filter : request.filters())
    if (filter == (change.is_delete ? WatchCreateRequest::NODELETE : WatchCreateRequest::NOPUT)) return false;
  return true;
}

void WatchClient::received(const WatchResponse& response, int64_t id) {
  if (id == -1) {
    // Of the whole stream: all of its watchers are up to date.
    NODE_REQUIRE(!response.created() && !response.canceled() && response.events_size() == 0, property::kWatch, "of no watcher",
                response.ShortDebugString());
    for (auto& [number, watcher] : watchers_)
      if (watcher.created) progress(watcher, response.header().revision());
    return;
  }
  auto it = watchers_.find(id);
  NODE_REQUIRE(it != watchers_.end(), property::kWatch, "watcher", id, "was never made");
  Watcher& watcher = it->second;
  if (response.canceled()) return canceled(watcher, response);
  if (response.created()) {
    NODE_REQUIRE(!watcher.created, property::kWatch, "watcher", id, "is made twice");
    watcher.created = true;
    world_.history->check_at_least(response.header().revision(), oldest_served_, "a watcher was made at");
    world_.history->learned(response.header().revision());
    if (watcher.request.start_revision() != 0) watcher.next = watcher.request.start_revision();
    else if (watcher.next == 0) watcher.next = response.header().revision() + 1;
    return;
  }
  NODE_REQUIRE(watcher.created, property::kWatch, "watcher", id, watcher.is_paused ? "hears after it was canceled" : "hears before it is made");
  if (response.events_size() != 0) events(watcher, response);
  else progress(watcher, response.header().revision());
}

/// A transaction can put a key and then delete it. A watch may begin at the compacted revision, but of that
/// revision only each key's last change is left.
static bool may_be_compacted(const History& history, int64_t revision, const Change& change) {
  const auto& changes = history.at(revision);
  const auto last = std::find_if(changes.rbegin(), changes.rend(), [&](const Change& other) { return other.key == change.key; });
  return history.compacted() >= revision && &*last != &change;
}

void WatchClient::events(Watcher& watcher, const WatchResponse& response) {
  watcher.part.insert(watcher.part.end(), response.events().begin(), response.events().end());
  world_.counters.add("watch events", static_cast<uint64_t>(response.events_size()));
  if (response.fragment()) {
    NODE_REQUIRE(watcher.request.fragment(), property::kWatch, "a fragment that nobody asked for", watcher.request.watch_id());
    return void(world_.counters.add("watch fragments"));
  }
  const std::vector<mvccpb::Event> got = std::exchange(watcher.part, {});
  const int64_t to = got.back().kv().mod_revision();
  world_.history->learned(to);
  NODE_REQUIRE(response.header().revision() >= to, property::kWatch, "header", response.header().revision(), "is older than its events", to);
  NODE_REQUIRE(got.front().kv().mod_revision() >= watcher.next, property::kWatch, "revision", got.front().kv().mod_revision(),
              "is told again, or early; next is", watcher.next);
  // Exactly what happened, all of it, in order, from `next` up to the last revision told.
  size_t i = 0;
  for (int64_t revision = watcher.next; revision <= to; ++revision) {
    for (const Change& change : world_.history->at(revision)) {
      if (!concerns(watcher, change)) continue;
      const bool is_next = i < got.size() && got[i].kv().SerializeAsString() == change.kv.SerializeAsString();
      if (!is_next && may_be_compacted(*world_.history, revision, change)) continue;
      NODE_REQUIRE(i < got.size(), property::kWatch, "change of", change.key, "at", revision, "is missing at the end");
      const mvccpb::Event& event = got[i++];
      NODE_REQUIRE(event.kv().SerializeAsString() == change.kv.SerializeAsString() && (event.type() == mvccpb::Event::DELETE) == change.is_delete,
                  property::kWatch, "wanted", change.kv.ShortDebugString(), "got", event.ShortDebugString());
      const mvccpb::KeyValue* before = world_.history->find(change.key, revision - 1);
      if (!watcher.request.prev_kv() || before == nullptr) {
        NODE_REQUIRE(!event.has_prev_kv(), property::kPrevKv, "there is none for", change.key, "at", revision);
      } else if (event.has_prev_kv()) {
        NODE_REQUIRE(event.prev_kv().SerializeAsString() == before->SerializeAsString(), property::kPrevKv, "of", change.key, "at", revision);
      } else {
        NODE_REQUIRE(world_.history->compacted() >= revision, property::kPrevKv, "is missing for", change.key, "at", revision);
      }
    }
  }
  NODE_REQUIRE(i == got.size(), property::kWatch, "events that never were, or out of order", got[i].ShortDebugString());
  watcher.next = to + 1;
}

void WatchClient::progress(Watcher& watcher, int64_t revision) {
  world_.counters.add("watch progress notes");
  world_.history->learned(revision);
  NODE_REQUIRE(watcher.part.empty(), property::kBookmark, "a note amid the fragments of watcher", watcher.request.watch_id());
  NODE_REQUIRE(revision >= watcher.next - 1, property::kBookmark, "note of", revision, "but next is", watcher.next);
  for (int64_t r = watcher.next; r <= revision; ++r)
    for (const Change& change : world_.history->at(r))
      NODE_REQUIRE(!concerns(watcher, change) || may_be_compacted(*world_.history, r, change), property::kBookmark, "note of", revision, "before the change of", change.key, "at", r);
  watcher.next = std::max(watcher.next, revision + 1);
}

void WatchClient::canceled(Watcher& watcher, const WatchResponse& response) {
  if (watcher.is_canceling && watcher.created && response.compact_revision() == 0) {
    world_.counters.add("watchers canceled by their client");
    NODE_REQUIRE(watcher.part.empty(), property::kWatch, "watcher", watcher.request.watch_id(), "is canceled amid its fragments");
    watcher.created = false;
    watcher.is_paused = true;
    return;
  }
  world_.counters.add("watchers canceled by compaction");
  NODE_REQUIRE(response.compact_revision() != 0, property::kCompacted, "canceled because", response.cancel_reason());
  const int64_t wanted = std::max<int64_t>(watcher.next, watcher.request.start_revision());
  NODE_REQUIRE(response.compact_revision() <= world_.history->compacted(), property::kCompacted, "compacted to", response.compact_revision(),
              "but members only to", world_.history->compacted());
  NODE_REQUIRE(wanted < response.compact_revision() || wanted == 0, property::kCompacted, "next was", wanted, "compacted is", response.compact_revision());
  watcher.next = response.compact_revision();
  make(watcher.request.watch_id(), watcher);
}

bool WatchClient::is_up_to(int64_t revision) const {
  // As in etcd, a stream gets no progress note while one of its watchers waits for a future revision. Then only events are due.
  const bool gets_notes = std::none_of(watchers_.begin(), watchers_.end(), [&](const auto& one) { return one.second.request.start_revision() > revision; });
  for (const auto& [id, watcher] : watchers_) {
    if (watcher.is_canceling || (watcher.next <= revision && (gets_notes || !watcher.created))) return false;
    for (int64_t r = watcher.next; r <= revision; ++r)
      for (const Change& change : world_.history->at(r))
        if (concerns(watcher, change)) return false;
  }
  return true;
}

std::string WatchClient::explain() const {
  std::string text;
  for (const auto& [id, watcher] : watchers_)
    text += " " + std::to_string(id) + (watcher.created ? "" : "(not made)") + ":" + std::to_string(watcher.next);
  return text;
}

}  // namespace rallypoint::node_sim
