// The C interface: streams, watches, kept leases and pollers.
#include <sys/eventfd.h>

#include <algorithm>
#include <cerrno>
#include <system_error>
#include <utility>

#include "client/c/handles.h"
#include "client/lease.h"
#include "client/watch.h"
#include "raft/base/json_string.h"
#include "raft/base/reason.h"

using namespace rallypoint;
using namespace rallypoint::client;
using namespace rallypoint::client::binding;

struct rp_poller {
  std::shared_ptr<Poller> poller;
};

namespace {

WatchOptions watch_options_of(const etcdserverpb::WatchCreateRequest& request) {
  WatchOptions options;
  options.range_end = request.range_end();
  options.start_revision = request.start_revision();
  options.prev_kv = request.prev_kv();
  options.progress_notify = request.progress_notify();
  for (const int filter : request.filters())
    (filter == etcdserverpb::WatchCreateRequest::NOPUT ? options.puts : options.deletes) = false;
  return options;
}

/// Puts the news of one watch into its inbox, and pauses the watch while the inbox is full.
struct WatchDelivery {
  void deliver(WatchNews news) {
    using What = WatchNews::What;
    if (operation->inbox.has_ended()) return;
    if (news.what == What::kEnded) return client->finish(operation, news.status);
    if (news.what == What::kCompacted)
      return client->finish(operation, Status(Code::kOutOfRange,
                                              "revision " + std::to_string(next_revision) +
                                                  " has been compacted; the oldest that is left is " +
                                                  std::to_string(news.revision),
                                              Reason::kCompacted));
    etcdserverpb::WatchResponse response;
    if (news.what == What::kInterrupted) {
      if (has_started) return;
      response.set_cancel_reason(news.status.message());
    } else {
      has_started = true;
      next_revision = news.what == What::kStarted ? news.revision : news.revision + 1;
    }
    response.set_created(news.what == What::kStarted);
    response.mutable_header()->set_revision(next_revision - 1);
    for (auto& event : news.events) *response.add_events() = std::move(event);
    if (!operation->inbox.put(response.SerializeAsString())) watcher->pause(id);
  }

  rp_client* client = nullptr;
  OperationPointer operation;
  Watcher* watcher = nullptr;
  int64_t next_revision = 0;
  Watcher::Id id = 0;
  bool has_started = false;
};

void begin_watch(rp_client* client, const OperationPointer& operation,
                 const etcdserverpb::WatchCreateRequest& request) {
  auto watcher = client->watcher.lock();
  if (watcher == nullptr) client->watcher = watcher = std::make_shared<Watcher>(*client->channel);
  const auto delivery = std::make_shared<WatchDelivery>(
      WatchDelivery{client, operation, watcher.get(), request.start_revision()});
  delivery->id = watcher->watch(request.key(), watch_options_of(request),
                                [delivery](WatchNews news) { delivery->deliver(std::move(news)); });
  operation->stop = [watcher, id = delivery->id] { watcher->cancel(id); };
  operation->resume = [watcher, id = delivery->id] { watcher->go_on(id); };
}

void begin_stream(rp_client* client, const OperationPointer& operation, const std::string& method,
                  const std::string& first) {
  StreamHandlers handlers;
  handlers.on_message = [client, operation](std::string_view message) {
    if (!operation->inbox.has_ended() && !operation->inbox.put(std::string(message)))
      client->finish(operation,
                     Status::unavailable("the messages were not taken; more come on another stream"));
  };
  handlers.on_end = [client, operation](const Status& status) { client->finish(operation, status); };
  CallOptions options;
  options.metadata = {
      {"hasleader", "true"}};  // A member without a leader ends the stream instead of staying silent.
  operation->stream = client->channel->open(method, first, std::move(options), std::move(handlers));
}

int return_item(rp_stream* stream, const Inbox::Item& item, char** out) {
  if (item.has_room_again)
    stream->client->loop.post([operation = stream->operation] {
      if (operation->resume) operation->resume();
    });
  if (item.message) return return_text(decode(*stream->operation->types.response, *item.message), out);
  if (!item.end) {
    *out = copy_out("");
    return RP_TIMEOUT;
  }
  const std::string reason = reason_name(item.end->reason());
  *out = copy_out("{\"code\":" + std::to_string(static_cast<int>(item.end->code())) +
                  ",\"message\":" + json_quoted(item.end->message()) +
                  (reason.empty() ? "" : ",\"reason\":" + json_quoted(reason)) + "}");
  return RP_END;
}

}  // namespace

rp_stream* rp_stream_open(rp_client* client, const char* method, const char* first, char** out) {
  const auto types = types_of(method);
  if (!types.is_ok()) return return_null(types.status(), out);
  const auto bytes = encode(*types->request, first == nullptr ? "{}" : first);
  if (!bytes.is_ok()) return return_null(bytes.status(), out);
  *out = nullptr;
  const auto begin = [client, name = std::string(method), bytes](const OperationPointer& operation) {
    begin_stream(client, operation, name, *bytes);
  };
  return new rp_stream{client, client->start(*types, begin)};
}

rp_stream* rp_watch_start(rp_client* client, const char* request, char** out) {
  const ForkGuard guard;
  etcdserverpb::WatchCreateRequest create;
  if (const Status status = from_json(request, create); !status.is_ok()) return return_null(status, out);
  *out = nullptr;
  const auto begin = [client, create](const OperationPointer& operation) {
    begin_watch(client, operation, create);
  };
  return new rp_stream{client,
                       client->start({nullptr, &etcdserverpb::WatchResponse::default_instance()}, begin)};
}

rp_stream* rp_lease_keep(rp_client* client, int64_t id, double ttl_s, double age_s, char** out) {
  const Duration ttl = to_duration(ttl_s);
  const Instant granted_at{LeaseKeeper::now().us - to_duration(age_s).us};
  const auto begin = [client, id, ttl, granted_at](const OperationPointer& operation) {
    const auto on_lost = [client, operation](const Status& why) { client->finish(operation, why); };
    const auto on_renewed = [operation](const LeaseSession& session) {
      operation->lease_end_us = session.lives_until().us;
    };
    auto keeper = std::make_shared<LeaseKeeper>(*client->channel, id, ttl, granted_at, on_lost, on_renewed);
    operation->stop = [keeper]() mutable { keeper.reset(); };
  };
  const auto operation = client->start({}, begin);
  int64_t unset = Operation::kUnset;  // The loop may have been faster.
  operation->lease_end_us.compare_exchange_strong(unset, (granted_at + ttl).us);
  *out = nullptr;
  return new rp_stream{client, operation};
}

double rp_lease_seconds_left(rp_stream* stream) {
  return std::max(0.0, static_cast<double>(stream->operation->lease_end_us - LeaseKeeper::now().us) / 1e6);
}

int rp_stream_send(rp_stream* stream, const char* message, char** out) {
  const OperationPointer& operation = stream->operation;
  if (operation->types.request == nullptr)
    return return_code(Status::invalid_argument("this stream only receives"), out);
  auto bytes = encode(*operation->types.request, message);
  if (!bytes.is_ok()) return return_code(bytes.status(), out);
  stream->client->loop.run([&] {
    if (operation->stream) operation->stream->send(std::move(*bytes));
  });
  return return_code(Status::ok(), out);
}

int rp_stream_wait(rp_stream* stream, double timeout_s) {
  return stream->operation->inbox.wait(timeout_s) ? 0 : RP_TIMEOUT;
}

int rp_stream_next(rp_stream* stream, double timeout_s, char** out) {
  return return_item(stream, stream->operation->inbox.take(timeout_s), out);
}

int rp_stream_read(rp_stream* stream, uint64_t index, char** out) {
  return return_item(stream, stream->operation->inbox.read(index), out);
}

void rp_stream_cancel(rp_stream* stream) {
  if (stream->operation->inbox.has_ended()) return;
  stream->operation->inbox.end(Status(Code::kCancelled, "cancelled"));
  stream->client->loop.post([copy = *stream] { copy.client->cancel(copy.operation); });
}

void rp_stream_give_up(rp_stream* stream) {
  stream->client->loop.run([stream] {
    if (stream->operation->stream) stream->operation->stream->give_up();
    stream->client->cancel(stream->operation);
  });
}

void rp_stream_close(rp_stream* stream) {
  rp_stream_cancel(stream);
  delete stream;
}

rp_poller* rp_poller_open(char** out) {
  const int descriptor = ::eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
  if (descriptor < 0)
    return return_null(
        Status::internal("cannot create an eventfd: " + std::generic_category().message(errno)), out);
  *out = nullptr;
  return new rp_poller{std::make_shared<Poller>(descriptor)};
}

int rp_poller_descriptor(rp_poller* poller) {
  return poller->poller->descriptor();
}

void rp_poller_arm(rp_poller* poller, rp_stream* stream, uint64_t tag) {
  stream->operation->inbox.arm(poller->poller, tag);
}

int rp_poller_take(rp_poller* poller, uint64_t* tags, int capacity) {
  return static_cast<int>(poller->poller->take({tags, static_cast<size_t>(std::max(capacity, 0))}));
}

void rp_poller_close(rp_poller* poller) {
  delete poller;
}
