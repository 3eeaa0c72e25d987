#include "client/cli/watching.h"

#include <chrono>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"

namespace rallypoint::client::cli {

namespace {

bool passing(Code code) { return code == Code::kUnavailable || code == Code::kUnknown || code == Code::kOk || code == Code::kInternal || code == Code::kCancelled; }
}  // namespace

Watching::Watching(Session& session, Duration open_timeout, OnResponse on_response, std::function<void(const Status&)> on_broken)
    : session_(session), open_deadline_(session.channel().now() + open_timeout),
      on_response_(std::move(on_response)), on_broken_(std::move(on_broken)), timer_(session.loop()) {
  open();
}

void Watching::open() {
  CallOptions options;
  options.metadata = {{"hasleader", "true"}};  // a member that is cut off ends the stream instead of keeping silent
  stream_ = session_.channel().open("/etcdserverpb.Watch/Watch", {}, options,
                                    {[this](std::string_view bytes) { on_message(bytes); }, [this](const Status& status) { on_end(status); }});
  creating_.clear();
  for (const auto& [id, create] : watchers_) send(id, create);
}

void Watching::send(int64_t id, const etcdserverpb::WatchCreateRequest& create) {
  etcdserverpb::WatchRequest request;
  *request.mutable_create_request() = create;
  creating_.push_back(id);
  stream_->send(request.SerializeAsString());
}

int64_t Watching::add(etcdserverpb::WatchCreateRequest create) {
  create.set_watch_id(++last_id_);
  watchers_[last_id_] = create;
  send(last_id_, create);
  return last_id_;
}

void Watching::ask_progress() {
  etcdserverpb::WatchRequest request;
  request.mutable_progress_request();
  stream_->send(request.SerializeAsString());
}

void Watching::on_message(std::string_view bytes) {
  etcdserverpb::WatchResponse response;
  if (!response.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return on_end(Status::internal("the member sent a malformed watch response"));
  if (response.canceled() && stream_->renew_token(Status(Code::kCancelled, response.cancel_reason(), known_texts::watch_refusal(response.cancel_reason()).reason()))) {
    stream_->cancel();
    return on_end(Status::unavailable(response.cancel_reason()));
  }
  was_open_ = true;
  broken_ = false;
  int64_t id = response.watch_id();
  if (response.created() && !creating_.empty()) {
    id = creating_.front();
    creating_.pop_front();
  }
  const auto it = watchers_.find(id);
  if (response.canceled()) {
    if (it != watchers_.end()) watchers_.erase(it);
    return on_response_(response.watch_id(), response);
  }
  if (it == watchers_.end()) {
    if (response.watch_id() < 0 && response.events().empty() && !response.created()) on_response_(response.watch_id(), response);  // progress of all
    return;
  }
  etcdserverpb::WatchCreateRequest& create = it->second;
  if (response.created()) {
    if (create.start_revision() == 0) create.set_start_revision(response.header().revision() + 1);
    return;
  }
  // A note vouches for all up to its revision; events of one revision come together.
  const int64_t seen = response.events().empty() ? response.header().revision() : response.events(response.events_size() - 1).kv().mod_revision();
  create.set_start_revision(std::max(create.start_revision(), seen + 1));
  on_response_(response.watch_id(), response);
}

void Watching::on_end(const Status& status) {
  const bool was_reached = was_open_ || status.reason() == Reason::kNoLeader;
  if ((!was_reached && session_.channel().now() >= open_deadline_) || !passing(status.code())) {
    failed_ = status.is_ok() ? Status::unavailable("the server closed the watch") : status;
    return;
  }
  if (was_reached && !std::exchange(broken_, true)) on_broken_(status);
  timer_.expires_after(std::chrono::microseconds(kReopenPause.us));
  timer_.async_wait([this](boost::system::error_code error) {
    if (!error) open();
  });
}

}  // namespace rallypoint::client::cli
