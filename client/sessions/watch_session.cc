#include "client/sessions/watch_session.h"

#include <algorithm>
#include <iterator>

#include "client/kv.h"
#include "raft/base/known_texts.h"

namespace rallypoint::client {

using What = WatchNews::What;

namespace {

/// What another stream, perhaps through another member, will not change.
bool is_final(Code code) {
  switch (code) {
    case Code::kInvalidArgument:
    case Code::kPermissionDenied:
    case Code::kUnauthenticated:
    case Code::kUnimplemented:
    case Code::kFailedPrecondition:
    case Code::kResourceExhausted:  // an answer that is too long for us comes again as long
    case Code::kDataLoss:
      return true;
    default:
      return false;
  }
}

/// The protocol has only a text for the end of one watch.
Status refusal(const std::string& reason) {
  const Status told = known_texts::watch_refusal(reason);
  return Status(told.code(), "the server ended the watch: " + (reason.empty() ? "it gives no reason" : reason), told.reason());
}

}  // namespace

WatchSession::Id WatchSession::add(std::string_view key, const WatchOptions& options) {
  const Id id = ++last_id_;
  Watch& watch = watches_[id];
  set_range(watch.create, key, options.prefix, options.range_end);
  watch.create.set_prev_kv(options.prev_kv);
  watch.create.set_progress_notify(options.progress_notify);
  watch.create.set_fragment(true);
  if (!options.puts) watch.create.add_filters(etcdserverpb::WatchCreateRequest::NOPUT);
  if (!options.deletes) watch.create.add_filters(etcdserverpb::WatchCreateRequest::NODELETE);
  watch.next = std::max<int64_t>(options.start_revision, 0);
  if (state_ == StreamState::kNone) {
    actions_.open = true;
    state_ = StreamState::kOpen;
  }
  if (state_ == StreamState::kOpen) send_create(id, watch);
  return id;
}

void WatchSession::send_create(Id id, Watch& watch) {
  watch.wire_id = ++last_wire_id_;
  watch.created = false;
  by_wire_id_[watch.wire_id] = id;
  creating_.push_back(watch.wire_id);
  etcdserverpb::WatchRequest request;
  *request.mutable_create_request() = watch.create;
  request.mutable_create_request()->set_watch_id(watch.wire_id);
  request.mutable_create_request()->set_start_revision(watch.next);
  send(request);
}

void WatchSession::drop_from_stream(Watch& watch) {
  watch.partial.clear();
  if (watch.wire_id == 0) return;
  by_wire_id_.erase(watch.wire_id);
  if (state_ == StreamState::kOpen) {
    etcdserverpb::WatchRequest request;
    request.mutable_cancel_request()->set_watch_id(watch.wire_id);
    send(request);
  }
  watch.wire_id = 0;
}

void WatchSession::remove(Id id) {
  const auto it = watches_.find(id);
  if (it == watches_.end()) return;
  drop_from_stream(it->second);
  watches_.erase(it);
  std::erase_if(actions_.news, [id](const auto& entry) { return entry.first == id; });
  close_if_empty();
}

void WatchSession::close_if_empty() {
  if (!watches_.empty() || state_ == StreamState::kNone) return;
  actions_.open_after.reset();
  actions_.sends.clear();
  actions_.close = true;
  actions_.open = false;
  state_ = StreamState::kNone;
  creating_.clear();
  by_wire_id_.clear();
  losses_ = 0;
}

void WatchSession::pause(Id id) {
  const auto it = watches_.find(id);
  // Where one begins that has not started is the server's to say, so it waits for that.
  if (it == watches_.end() || !it->second.started || std::exchange(it->second.paused, true)) return;
  drop_from_stream(it->second);
}

void WatchSession::go_on(Id id) {
  const auto it = watches_.find(id);
  if (it == watches_.end() || !std::exchange(it->second.paused, false)) return;
  if (state_ == StreamState::kOpen) send_create(id, it->second);
}

void WatchSession::request_progress() {
  if (state_ != StreamState::kOpen) return;
  etcdserverpb::WatchRequest request;
  request.mutable_progress_request();
  send(request);
}

void WatchSession::on_message(std::string_view bytes) {
  if (state_ != StreamState::kOpen) return;
  etcdserverpb::WatchResponse response;
  if (!response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return lose(Status::internal("an answer to a watch is malformed"));
  if (response.canceled() && renew_token_ && renew_token_(refusal(response.cancel_reason())))
    return lose(Status::unavailable("the client must log in again: " + response.cancel_reason()));
  heard_ = true;
  interruption_told_ = false;
  const uint64_t cluster = response.header().cluster_id();
  if (cluster_id_ == 0) cluster_id_ = cluster;
  if (cluster != 0 && cluster != cluster_id_) {
    // Its revisions have nothing to do with those that were told.
    const Status status = Status::failed_precondition("the member that answers belongs to another cluster than before");
    return on_end(status);
  }
  if (response.created()) return on_created(response);
  if (response.watch_id() == -1) {
    if (response.canceled()) return lose(refusal(response.cancel_reason()));
    for (auto& [id, watch] : watches_)
      if (watch.created && watch.wire_id != 0) on_progress(id, watch, response.header().revision());
    return;
  }
  const auto it = by_wire_id_.find(response.watch_id());
  if (it == by_wire_id_.end()) return;  // late, of a watch that was removed or paused
  on_watch(it->second, watches_.at(it->second), response);
}

/// One that is refused has no id of its own, but answers come in the order of the requests.
void WatchSession::on_created(const etcdserverpb::WatchResponse& response) {
  if (creating_.empty()) return;
  const int64_t wire_id = creating_.front();
  creating_.pop_front();
  const auto it = by_wire_id_.find(wire_id);
  if (it == by_wire_id_.end()) return;
  const Id id = it->second;
  Watch& watch = watches_.at(id);
  if (response.canceled()) return end(id, response);
  watch.created = true;
  if (watch.next == 0) watch.next = response.header().revision() + 1;
  if (!std::exchange(watch.started, true)) tell(id, {.what = What::kStarted, .revision = watch.next});
}

void WatchSession::on_watch(Id id, Watch& watch, const etcdserverpb::WatchResponse& response) {
  if (response.canceled()) return end(id, response);
  if (response.events().empty()) return on_progress(id, watch, response.header().revision());
  for (const mvccpb::Event& event : response.events())
    if (event.kv().mod_revision() >= watch.next) watch.partial.push_back(event);
  if (response.fragment() || watch.partial.empty()) return;
  WatchNews news{.what = What::kEvents, .revision = watch.partial.back().kv().mod_revision(), .events = std::exchange(watch.partial, {})};
  watch.next = news.revision + 1;
  tell(id, std::move(news));
}

void WatchSession::on_progress(Id id, Watch& watch, int64_t revision) {
  // A member that lags behind what was told vouches for nothing new; nor may a note come between fragments.
  if (revision + 1 < watch.next || !watch.partial.empty()) return;
  watch.next = revision + 1;
  tell(id, {.what = What::kProgress, .revision = revision});
}

void WatchSession::end(Id id, const etcdserverpb::WatchResponse& response) {
  WatchNews news;
  if (response.compact_revision() > 0) news = {.what = What::kCompacted, .revision = response.compact_revision()};
  else news = {.what = What::kEnded, .status = refusal(response.cancel_reason())};
  by_wire_id_.erase(watches_.at(id).wire_id);
  watches_.erase(id);
  tell(id, std::move(news));
  close_if_empty();
}

void WatchSession::lose(const Status& status) {
  actions_.close = true;
  on_end(status);
}

void WatchSession::on_end(const Status& status) {
  if (state_ != StreamState::kOpen) return;
  creating_.clear();
  by_wire_id_.clear();
  for (auto& [id, watch] : watches_) {
    watch.wire_id = 0;
    watch.created = false;
    watch.partial.clear();
  }
  actions_.sends.clear();
  if (is_final(status.code())) {
    for (const auto& [id, watch] : watches_) tell(id, {.what = What::kEnded, .status = status});
    watches_.clear();
    actions_.close = true;
    state_ = StreamState::kNone;
    return;
  }
  if (!std::exchange(interruption_told_, true))
    for (const auto& [id, watch] : watches_)
      tell(id, {.what = What::kInterrupted, .status = status.is_ok() ? Status::unavailable("the server closed the stream") : status});
  losses_ = heard_ ? 1 : losses_ + 1;
  state_ = StreamState::kPausing;
  actions_.open_after = std::min(Duration::micros(kPauseFirst.us << std::min(losses_ - 1, 10)), kPauseMost);
}

void WatchSession::reopen() {
  if (state_ != StreamState::kPausing) return;
  state_ = StreamState::kOpen;
  heard_ = false;
  actions_.open = true;
  for (auto& [id, watch] : watches_)
    if (!watch.paused) send_create(id, watch);
}

int64_t WatchSession::next_revision(Id id) const {
  const auto it = watches_.find(id);
  return it == watches_.end() ? 0 : it->second.next;
}

}  // namespace rallypoint::client
