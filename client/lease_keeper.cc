// LeaseKeeper (client/lease.h): the stream and the clock of a LeaseSession.
#include <boost/asio/post.hpp>

#include "client/lease.h"

namespace rallypoint::client {

struct LeaseKeeper::Parts : std::enable_shared_from_this<Parts> {
  Parts(Channel& channel, int64_t id, Duration ttl, Instant granted_at, OnLost on_lost, OnRenewed on_renewed)
      : channel(channel), session(id, ttl, granted_at), timer(channel.make_timer()), on_lost(std::move(on_lost)), on_renewed(std::move(on_renewed)) {}

  void pump() {
    auto actions = session.take_actions();
    if (actions.close) {
      ++streams;
      if (actions.open && stream) stream->give_up();
      stream.reset();
    }
    if (actions.open) open();
    if (actions.send && stream) stream->send(std::move(*actions.send));
    if (actions.told_lost)
      boost::asio::post(channel.loop(), [weak = weak_from_this()] {
        const auto self = weak.lock();
        if (self && self->on_lost) std::exchange(self->on_lost, nullptr)(self->session.status());
      });
    const auto next = session.next_tick();
    if (!next) return timer->cancel();
    timer->set(*next, [this] {
      session.tick(channel.now());
      pump();
    });
  }

  void on_message(std::string_view bytes) {
    session.on_message(bytes, channel.now());
    if (on_renewed && !session.is_lost()) on_renewed(session);
    pump();
  }

  void open() {
    const uint64_t number = ++streams;
    CallOptions options;
    options.metadata = {{"hasleader", "true"}};
    options.timeout = Duration::micros(-1);
    options.movable = true;
    const auto is_current = [weak = weak_from_this(), number]() -> std::shared_ptr<Parts> {
      auto self = weak.lock();
      return self != nullptr && self->streams == number ? self : nullptr;
    };
    stream = channel.open("/etcdserverpb.Lease/LeaseKeepAlive", {}, options,
                          {.on_message =
                               [is_current](std::string_view bytes) {
                                 if (const auto self = is_current()) self->on_message(bytes);
                               },
                           .on_end =
                               [is_current](const Status& status) {
                                 if (const auto self = is_current()) self->session.on_end(status, self->channel.now()), self->pump();
                               }});
  }

  Channel& channel;
  LeaseSession session;
  const std::unique_ptr<Timer> timer;
  OnLost on_lost;
  OnRenewed on_renewed;
  std::shared_ptr<Stream> stream;
  uint64_t streams = 0;
};

LeaseKeeper::LeaseKeeper(Channel& channel, int64_t id, Duration ttl, Instant granted_at, OnLost on_lost, OnRenewed on_renewed)
    : parts_(std::make_shared<Parts>(channel, id, ttl, granted_at, std::move(on_lost), std::move(on_renewed))) {
  parts_->session.begin(channel.now());
  parts_->pump();
}

LeaseKeeper::~LeaseKeeper() {
  parts_->on_lost = nullptr;
  parts_->on_renewed = nullptr;
  parts_->timer->cancel();
  ++parts_->streams;
  parts_->stream.reset();
}

const LeaseSession& LeaseKeeper::session() const { return parts_->session; }

Instant LeaseKeeper::now() { return system_timers().now(); }

}  // namespace rallypoint::client
