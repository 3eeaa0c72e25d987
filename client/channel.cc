#include "client/channel.h"

#include "client/channel/dispatcher.h"

namespace rallypoint::client {
namespace {

/// The owner's reference to a stream. It may outlive both the stream and the channel.
class StreamHandle final : public Stream {
 public:
  StreamHandle(std::weak_ptr<Dispatcher> dispatcher, CallId id)
      : dispatcher_(std::move(dispatcher)), id_(id) {}
  ~StreamHandle() override { StreamHandle::cancel(); }

  void send(std::string message) override {
    if (ChannelCall* call = find()) call->send_message(std::move(message));
  }
  void close_sending() override {
    if (ChannelCall* call = find()) call->close_sending();
  }
  void cancel() override {
    if (const auto dispatcher = dispatcher_.lock()) dispatcher->cancel(id_);
  }
  void give_up() override {
    if (const ChannelCall* call = find())
      call->dispatcher.leave_member(call->connection.get(), Dialer::Fault::kSilent);
    cancel();
  }
  bool renew_token(const Status& error) override {
    const ChannelCall* call = find();
    return call != nullptr && call->dispatcher.renew_token(*call, error);
  }

 private:
  [[nodiscard]] ChannelCall* find() const {
    const auto dispatcher = dispatcher_.lock();
    return dispatcher ? dispatcher->find(id_) : nullptr;
  }

  const std::weak_ptr<Dispatcher> dispatcher_;
  const CallId id_;
};

}  // namespace

Status check_options(const ChannelOptions& options) {
  RALLY_RETURN_IF_ERROR(make_routes(options.endpoints, options.tls, options.address).status());
  return check_credentials(options.credentials);
}

Channel::Channel(boost::asio::io_context& loop, ChannelOptions options, Timers& timers)
    : loop_(loop),
      timers_(timers),
      call_timeout_(options.call_timeout),
      dispatcher_(std::make_shared<Dispatcher>(loop, std::move(options), timers)) {}

Channel::~Channel() {
  dispatcher_->close();
}

CallId Channel::call(std::string_view method, std::string request, CallOptions options, Done done) {
  if (options.timeout.us == 0) options.timeout = call_timeout_;
  ChannelCall& call =
      dispatcher_->add(ChannelCall::Kind::kUnary, method, std::move(request), std::move(options));
  call.done = std::move(done);
  dispatcher_->start(call);
  return call.id;
}

void Channel::cancel(CallId id) {
  dispatcher_->cancel(id);
}

std::shared_ptr<Stream> Channel::open(std::string_view method, std::string first, CallOptions options,
                                      StreamHandlers handlers) {
  ChannelCall& call =
      dispatcher_->add(ChannelCall::Kind::kStream, method, std::move(first), std::move(options));
  call.handlers = std::make_shared<StreamHandlers>(std::move(handlers));
  dispatcher_->start(call);
  return std::make_shared<StreamHandle>(dispatcher_, call.id);
}

std::unique_ptr<Channel> Channel::make_sibling() const {
  ChannelOptions options = dispatcher_->dialer().options();
  options.credentials = dispatcher_->credentials();
  return std::make_unique<Channel>(loop_, std::move(options), timers_);
}

std::string Channel::endpoint() const {
  const auto& connection = dispatcher_->dialer().connection();
  return connection ? connection->endpoint().text : std::string();
}

std::string Channel::member() const {
  const auto& connection = dispatcher_->dialer().connection();
  return connection ? connection->where() : std::string();
}

size_t Channel::member_count() const {
  return dispatcher_->dialer().count_members();
}

void Channel::report_lost_state() {
  ++state_losses_;
  dispatcher_->leave_member(dispatcher_->dialer().connection().get(), Dialer::Fault::kOtherState);
}

void Channel::set_endpoints(std::vector<std::string> endpoints) {
  dispatcher_->dialer().set_endpoints(std::move(endpoints));
}

boost::asio::io_context& Channel::loop() const {
  return loop_;
}
Instant Channel::now() const {
  return timers_.now();
}
std::unique_ptr<Timer> Channel::make_timer() const {
  return timers_.make(loop_);
}

}  // namespace rallypoint::client
