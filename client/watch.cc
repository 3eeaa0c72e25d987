#include "client/watch.h"

#include <boost/asio/post.hpp>
#include <map>

namespace rallypoint::client {

struct Watcher::Parts : std::enable_shared_from_this<Parts> {
  explicit Parts(Channel& channel) : channel(channel), timer(channel.make_timer()) {
    session.set_token_renewal([this](const Status& refusal) { return stream && stream->renew_token(refusal); });
  }

  /// Does what the session wants, and tells its news, later: nothing of it happens inside a call from outside.
  void pump() {
    auto actions = session.take_actions();
    if (actions.close) {
      stream.reset();
      timer->cancel();
    }
    if (actions.open) open();
    if (stream)
      for (std::string& bytes : actions.sends) stream->send(std::move(bytes));
    if (actions.open_after) {
      stream.reset();
      timer->set(channel.now() + *actions.open_after, [this] {
        session.reopen();
        pump();
      });
    }
    if (actions.news.empty()) return;
    boost::asio::post(channel.loop(), [weak = weak_from_this(), all = std::move(actions.news)]() mutable {
      for (auto& [id, news] : all) {
        const auto self = weak.lock();
        if (self == nullptr) return;
        const auto it = self->receivers.find(id);
        if (it == self->receivers.end()) continue;
        const bool last = news.what == WatchNews::What::kCompacted || news.what == WatchNews::What::kEnded;
        const auto receiver = it->second;
        if (last) self->receivers.erase(it);
        (*receiver)(std::move(news));
      }
    });
  }

  void open() {
    const uint64_t number = ++streams;
    CallOptions options;
    // A member that lost its leader sends us on to another one instead of keeping silent.
    options.metadata = {{"hasleader", "true"}};
    options.timeout = Duration::micros(-1);
    options.movable = true;
    const auto is_current = [weak = weak_from_this(), number]() -> std::shared_ptr<Parts> {
      auto self = weak.lock();
      return self != nullptr && self->streams == number ? self : nullptr;
    };
    stream = channel.open("/etcdserverpb.Watch/Watch", {}, options,
                          {.on_message =
                               [is_current](std::string_view bytes) {
                                 if (const auto self = is_current()) self->session.on_message(bytes), self->pump();
                               },
                           .on_end =
                               [is_current](const Status& status) {
                                 if (const auto self = is_current()) self->session.on_end(status), self->pump();
                               }});
  }

  Channel& channel;
  WatchSession session;
  const std::unique_ptr<Timer> timer;
  std::shared_ptr<Stream> stream;
  uint64_t streams = 0;
  std::map<Id, std::shared_ptr<OnNews>> receivers;
};

Watcher::Watcher(Channel& channel) : parts_(std::make_shared<Parts>(channel)) {}
Watcher::~Watcher() {
  parts_->receivers.clear();
  parts_->timer->cancel();
  parts_->stream.reset();
}

Watcher::Id Watcher::watch(std::string_view key, const WatchOptions& options, OnNews on_news) {
  const Id id = parts_->session.add(key, options);
  parts_->receivers[id] = std::make_shared<OnNews>(std::move(on_news));
  parts_->pump();
  return id;
}

void Watcher::cancel(Id id) {
  parts_->receivers.erase(id);
  parts_->session.remove(id);
  parts_->pump();
}

void Watcher::pause(Id id) {
  parts_->session.pause(id);
  parts_->pump();
}

void Watcher::go_on(Id id) {
  parts_->session.go_on(id);
  parts_->pump();
}

void Watcher::request_progress() {
  parts_->session.request_progress();
  parts_->pump();
}

}  // namespace rallypoint::client
