#include "client/channel.h"

#include <algorithm>
#include <boost/asio/post.hpp>
#include <deque>
#include <map>
#include <optional>
#include <random>
#include <set>

#include "client/call_session.h"
#include "client/connection.h"
#include "client/dial_plan.h"
#include "client/endpoint.h"
#include "client/method.h"

namespace rallypoint::client {

namespace asio = boost::asio;

namespace {

/// From the execution of a call to its answer, if the connection lives.
constexpr Duration kAnswerMost = Duration::seconds(60);
/// Of a member that was asked. Its sockets may live while its node hangs. A healthy one answers before a call's deadline, so a
/// shorter silence is an impatient caller's; and a change that was not needed costs a dial.
constexpr Duration kSilenceMost = Duration::millis(1000);

}  // namespace

struct Channel::Parts : std::enable_shared_from_this<Parts> {
  struct Call final : StreamSink {
    explicit Call(Parts& parts, CallId id) : parts(parts), id(id) {}
    void on_message(std::string_view message) override { parts.on_message(*this, message); }
    void on_end(End end) override { parts.on_end(*this, std::move(end)); }
    CallContact* contact() override { return options.contact.get(); }

    Parts& parts;
    const CallId id;
    std::string method;
    std::string request;         ///< to be sent, perhaps again; of a stream that waits for a connection: all messages, framed below
    std::deque<std::string> queued;  ///< a stream's messages before it has a connection
    CallOptions options;
    bool is_stream = false;
    bool sending_closed = false;
    Done done;
    std::shared_ptr<StreamHandlers> handlers;  ///< of a stream; whoever runs one holds it
    std::optional<Instant> deadline;
    std::string response;
    bool has_response = false;
    std::optional<SessionCall> place;  ///< in the session, if its key is from there
    bool was_sent = false;       ///< once, to a server that may have executed it
    std::optional<Instant> first_sent;  ///< it was not executed before
    uint64_t failures_before = 0;  ///< dial_failures when it began to wait for a connection
    int tries = 0;
    std::shared_ptr<Connection> connection;
    int32_t stream = 0;
    Status last;                 ///< why it is not done yet
  };

  struct Target {
    Endpoint endpoint;
    std::shared_ptr<Connection> dialing;
    Status failure;               ///< of its last dial
    uint64_t failure_number = 0;  ///< dial_failures after that dial
  };

  Parts(asio::io_context& loop, ChannelOptions options, Timers& timers)
      : loop(loop), options(std::move(options)), timers(timers), timer(timers.make(loop)), random(std::random_device{}()) {
    set_endpoints();
  }

  void set_endpoints() {
    abandon_dials();
    endpoints.clear();
    wrong_endpoint = options.endpoints.empty() ? Status::invalid_argument("no endpoint was given; name at least one member as host:port") : Status::ok();
    for (const std::string& text : options.endpoints) {
      auto endpoint = parse_endpoint(text);
      if (endpoint.is_ok()) endpoints.push_back({std::move(*endpoint), nullptr, {}, 0});
      else if (wrong_endpoint.is_ok()) wrong_endpoint = endpoint.status();
    }
    std::shuffle(endpoints.begin(), endpoints.end(), std::minstd_rand(random.next()));
    plan = DialPlan(endpoints.size());
  }

  // ---- calls ----

  Call& add(std::string_view method, CallOptions&& call_options) {
    const CallId id = ++last_id;
    Call& call = *(calls[id] = std::make_unique<Call>(*this, id));
    call.method = method;
    call.options = std::move(call_options);
    if (call.options.contact) call.options.contact->is_tracked = true;
    if (call.options.once && call.options.idempotency_key.empty()) {
      call.place.emplace(session_for(call.options));
      call.options.idempotency_key = call.place->key();
    }
    return call;
  }

  const std::shared_ptr<CallSession>& session_for(const CallOptions& call) {
    if (!call.held && call.timeout.us >= 0 && call.timeout <= kAnswerMost) {
      if (!session || session->is_full()) session = std::make_shared<CallSession>(new_idempotency_key());
      return session;
    }
    const auto free = std::find_if(long_sessions.begin(), long_sessions.end(), [](const auto& one) { return one->is_free(); });
    return free != long_sessions.end() ? *free : long_sessions.emplace_back(std::make_shared<CallSession>(new_idempotency_key()));
  }

  void start(Call& call, Duration timeout) {
    if (timeout.us > 0) {
      call.deadline = timers.now() + timeout;
      at(*call.deadline, call.id);
    }
    if (!wrong_endpoint.is_ok()) return finish(call, wrong_endpoint);
    send(call);
  }

  void send(Call& call) {
    if (current && current->is_open() && send_on(current, call)) return;
    call.failures_before = dial_failures;
    waiting.insert(call.id);
    dial();
  }

  bool send_on(const std::shared_ptr<Connection>& connection, Call& call) {
    Duration left;
    if (call.deadline) left = std::max(Duration::micros(1), *call.deadline - timers.now());
    Metadata metadata = call.options.metadata;
    if (!call.options.idempotency_key.empty()) metadata.emplace_back("rallypoint-idempotency-key", call.options.idempotency_key);
    const Instant now = timers.now();
    if (call.place) {
      metadata.emplace_back("rallypoint-answered-below", std::to_string(call.place->answered_below()));
      if (call.first_sent) metadata.emplace_back("rallypoint-first-sent-ms-ago", std::to_string((now - *call.first_sent).us / 1000 + 1));
    }
    if (call.options.movable && endpoints.size() > 1) metadata.emplace_back("rallypoint-movable", "1");
    const bool ends = !call.is_stream || (call.sending_closed && call.queued.empty());
    const int32_t stream = connection->open(call.method, metadata, left, call.request, ends, call);
    if (stream == 0) return false;
    ++call.tries;
    if (!call.first_sent) call.first_sent = now;
    call.connection = connection;
    call.stream = stream;
    if (call.deadline && !call.is_stream && !call.options.held && !asked_at) asked_at = timers.now();
    for (const std::string& message : call.queued) connection->send(stream, message);
    if (call.is_stream && call.sending_closed && !ends) connection->finish_sending(stream);
    call.queued.clear();
    return true;
  }

  void on_message(Call& call, std::string_view message) {
    if (!call.is_stream) {
      call.response.assign(message);
      call.has_response = true;
    } else if (const auto handlers = call.handlers; handlers && handlers->on_message) {
      judge(call.connection, true);
      handlers->on_message(message);  // it may drop the stream or the channel, and with it what we stand on
    }
  }

  void on_end(Call& call, StreamSink::End end) {
    const std::shared_ptr<Connection> connection = std::exchange(call.connection, nullptr);
    call.stream = 0;
    if (call.options.contact && !end.answered && end.executed) call.options.contact->is_closed = true;
    // At its deadline a member's network threads end a call by themselves, even if its node hangs.
    if (end.answered) judge(connection, !call.deadline || timers.now() < *call.deadline);
    const bool passing = end.status.code() == Code::kUnavailable;
    // A member that can do nothing now, as without a leader: whoever asks next should find another one.
    if (passing && end.answered) leave(connection, true);
    if (call.is_stream) return finish(call, std::move(end.status));
    if (end.answered && end.status.is_ok() && !call.has_response) end.status = Status::internal("the server answered OK without a message");
    if (!end.answered && end.executed) call.was_sent = true;
    if (call.options.changes_last && call.first_sent) call.first_sent = std::max(*call.first_sent, timers.now() - kAnswerMost);
    const bool safe = call.options.repeatable || !call.options.idempotency_key.empty() || (!end.answered && !end.executed && !call.was_sent);
    if (!passing || !safe) return finish(call, std::move(end.status));
    call.last = std::move(end.status);
    call.response.clear();
    call.has_response = false;
    again(call);
  }

  void again(Call& call) {
    const Instant when = timers.now() + retry_pause(std::max<size_t>(call.tries, 1), random);
    if (call.deadline && when >= *call.deadline) return;  // its deadline ends it, with what is known
    at(when, call.id);
    pausing.insert(call.id);
  }

  /// The handler is called in another turn, so that a caller never meets it inside its own call.
  void finish(Call& call, Status status) {
    forget_dispatch(call);
    call.place.reset();
    call.last = std::move(status);
    const auto it = calls.find(call.id);
    finished.push_back(std::move(it->second));
    calls.erase(it);
    if (!std::exchange(telling_posted, true)) asio::post(loop, [self = shared_from_this()] { self->tell_finished(); });
  }

  void tell_finished() {
    telling_posted = false;
    for (size_t left = finished.size(); left > 0 && !finished.empty(); --left) {
      const std::unique_ptr<Call> call = std::move(finished.front());
      finished.pop_front();
      tell(*call, call->last);
    }
    if (!finished.empty() && !std::exchange(telling_posted, true)) asio::post(loop, [self = shared_from_this()] { self->tell_finished(); });
  }

  static void tell(Call& call, Status status) {
    if (const auto handlers = std::exchange(call.handlers, nullptr); handlers && handlers->on_end) handlers->on_end(std::move(status));
    else if (const Done done = std::exchange(call.done, nullptr)) done(std::move(status), std::move(call.response));
  }

  void forget_dispatch(Call& call) {
    if (call.connection) std::exchange(call.connection, nullptr)->reset(call.stream);
    if (call.deadline) times.erase({*call.deadline, call.id});
    pausing.erase(call.id);
    waiting.erase(call.id);
  }

  void cancel(CallId id) {
    if (const auto it = calls.find(id); it != calls.end()) {
      forget_dispatch(*it->second);
      it->second->place.reset();
      // Its own handler may be on the stack.
      asio::post(loop, [call = std::shared_ptr<Call>(std::move(it->second)), self = shared_from_this()] {});
      calls.erase(it);
      return;
    }
    for (auto& call : finished)
      if (call->id == id) call->done = nullptr, call->handlers = nullptr;
  }

  // ---- time ----

  void at(Instant when, CallId id) {
    times.emplace(when, id);
    if (times.begin()->first == when) arm();
  }
  void arm() {
    if (times.empty()) return;
    timer->set(times.begin()->first, [self = shared_from_this()] { self->on_time(); });
  }
  void on_time() {
    const Instant now = timers.now();
    while (!times.empty() && times.begin()->first <= now) {
      const CallId id = times.begin()->second;
      times.erase(times.begin());
      const auto it = calls.find(id);
      if (id == kDialAgain) {
        dial_at.reset();
        dial();
      } else if (it != calls.end()) {
        Call& call = *it->second;
        if (call.deadline && *call.deadline <= now) timed_out(call);
        else if (pausing.erase(id) != 0) send(call);
      }
    }
    arm();
  }
  void timed_out(Call& call) {
    judge(call.connection, false);
    // What is known says more than that the time is over.
    if (call.connection || call.last.is_ok()) {
      if (!call.connection && !last_failure.is_ok()) return finish(call, last_failure);
      return finish(call, Status(Code::kDeadlineExceeded, "no answer in time" + (call.connection ? " from member " + call.connection->endpoint().text : std::string())));
    }
    finish(call, std::move(call.last));
  }

  // ---- members ----

  void dial() {
    if (closed || waiting.empty()) return;
    if (const auto index = plan.take(timers.now())) {
      endpoints[*index].dialing = Connection::dial(
          loop, timers, endpoints[*index].endpoint, options,
          [weak = weak_from_this(), index = *index](Status status) {
            const auto self = weak.lock();
            if (!self || self->closed) return;
            if (status.is_ok()) self->on_connected(index);
            else self->on_dial_failed(index, std::move(status));
          },
          [weak = weak_from_this()](Status status) {
            if (const auto self = weak.lock(); self && !self->closed) self->on_lost(std::move(status));
          });
    }
    const auto when = plan.next_time();
    if (when == dial_at) return;
    if (dial_at) times.erase({*dial_at, kDialAgain});
    dial_at = when;
    if (dial_at) times.emplace(*dial_at, kDialAgain);
    arm();
  }

  void abandon_dials() {
    for (Target& target : endpoints)
      if (target.dialing) std::exchange(target.dialing, nullptr)->abandon();
  }

  void on_connected(size_t index) {
    current = std::exchange(endpoints[index].dialing, nullptr);
    abandon_dials();
    plan.succeeded(index);
    last_failure = Status::ok();
    asked_at.reset();
    const std::set<CallId> ids = std::exchange(waiting, {});
    for (const CallId id : ids)
      if (const auto it = calls.find(id); it != calls.end()) send(*it->second);
  }

  void on_dial_failed(size_t index, Status status) {
    endpoints[index].dialing = nullptr;
    endpoints[index].failure = last_failure = std::move(status);
    endpoints[index].failure_number = ++dial_failures;
    plan.failed(index, timers.now(), random);
    uint64_t oldest_failure = dial_failures;
    for (const Target& target : endpoints) oldest_failure = std::min(oldest_failure, target.failure_number);
    const std::set<CallId> ids = waiting;
    for (const CallId id : ids) {
      Call& call = *calls.at(id);
      if (!call.was_sent) call.last = Status::ok();  // the newest failure says it
      if (oldest_failure <= call.failures_before) continue;
      if (call.options.fail_fast) finish(call, all_failures());
      else if (call.is_stream) finish(call, last_failure);
    }
    dial();
  }

  [[nodiscard]] Status all_failures() const {
    std::string text;
    for (const Target& target : endpoints) text += (text.empty() ? "" : "; ") + target.failure.message();
    return Status::unavailable(text);
  }

  void on_lost(Status status) {
    current = nullptr;
    last_failure = std::move(status);
    dial();
  }

  /// Other calls on it go on.
  void leave_current() { std::exchange(current, nullptr)->retire(); }
  /// If there is another one. By value: the caller's pointer may be a call's, which is changed here.
  void leave(std::shared_ptr<Connection> connection, bool has_answered = false) {
    if (connection == nullptr || connection != current || endpoints.size() <= 1) return;
    leave_current();
    if (!has_answered) plan.avoid_last();
    for (const auto& [id, call] : calls) {
      if (call->connection != connection || !call->options.movable || !call->options.repeatable) continue;
      std::exchange(call->connection, nullptr)->reset(std::exchange(call->stream, 0));
      call->last = Status::unavailable("member " + connection->endpoint().text + " was left, for it did not serve");
      again(*call);
    }
  }
  /// A member has answered, or let a call's time pass.
  void judge(const std::shared_ptr<Connection>& connection, bool answered) {
    if (connection != current) return;
    if (answered) asked_at.reset();
    else if (asked_at && timers.now() - *asked_at >= kSilenceMost) leave(connection);
  }
  [[nodiscard]] bool is_listed(const Connection& connection) const {
    return std::any_of(endpoints.begin(), endpoints.end(), [&](const Target& target) { return target.endpoint.text == connection.endpoint().text; });
  }

  void close() {
    closed = true;
    timer->cancel();
    times.clear();
    auto all = std::exchange(calls, {});
    for (auto& [id, call] : all) {
      if (call->connection) std::exchange(call->connection, nullptr)->reset(call->stream);
    }
    abandon_dials();
    if (current) std::exchange(current, nullptr)->close(Status(Code::kCancelled, "the channel was closed"));
    for (auto& call : std::exchange(finished, {})) tell(*call, call->last);
    for (auto& [id, call] : all) tell(*call, Status(Code::kCancelled, "the channel was closed"));
  }

  static constexpr CallId kDialAgain = 0;

  asio::io_context& loop;
  ChannelOptions options;
  Timers& timers;
  const std::unique_ptr<Timer> timer;
  Random random;
  std::vector<Target> endpoints;
  Status wrong_endpoint;
  DialPlan plan;
  std::optional<Instant> dial_at;  ///< of kDialAgain in `times`
  uint64_t dial_failures = 0;
  bool closed = false;
  Status last_failure;
  std::shared_ptr<Connection> current;
  std::optional<Instant> asked_at;   ///< of the first call since `current` last answered one
  std::shared_ptr<CallSession> session;  ///< of the next call that must be executed once
  std::vector<std::shared_ptr<CallSession>> long_sessions;  ///< each of one call at a time, which may wait for long
  CallId last_id = 0;
  std::map<CallId, std::unique_ptr<Call>> calls;
  std::set<CallId> waiting;       ///< for a connection
  std::set<CallId> pausing;       ///< before they are sent again
  std::set<std::pair<Instant, CallId>> times;
  std::deque<std::unique_ptr<Call>> finished;  ///< to be told
  bool telling_posted = false;
};

Status check_options(const ChannelOptions& options) {
  for (const std::string& text : options.endpoints) RALLY_RETURN_IF_ERROR(parse_endpoint(text).status());
  return Status::ok();
}

Channel::Channel(asio::io_context& loop, ChannelOptions options, Timers& timers) : parts_(std::make_shared<Parts>(loop, std::move(options), timers)) {}
Channel::~Channel() { parts_->close(); }

CallId Channel::call(std::string_view method, std::string request, CallOptions options, Done done) {
  const Duration timeout = options.timeout.us == 0 ? parts_->options.call_timeout : options.timeout;
  Parts::Call& call = parts_->add(method, std::move(options));
  const CallId id = call.id;
  call.request = std::move(request);
  call.done = std::move(done);
  parts_->start(call, timeout);
  return id;
}

void Channel::cancel(CallId id) { parts_->cancel(id); }

std::shared_ptr<Stream> Channel::open(std::string_view method, std::string first, CallOptions options, StreamHandlers handlers) {
  class Handle final : public Stream {
   public:
    Handle(std::weak_ptr<Parts> parts, CallId id) : parts_(std::move(parts)), id_(id) {}
    ~Handle() override { cancel(); }
    void send(std::string message) override {
      Parts::Call* call = find();
      if (call == nullptr || call->sending_closed) return;
      if (call->connection) call->connection->send(call->stream, message);
      else call->queued.push_back(std::move(message));
    }
    void close_sending() override {
      Parts::Call* call = find();
      if (call == nullptr || std::exchange(call->sending_closed, true)) return;
      if (call->connection) call->connection->finish_sending(call->stream);
    }
    void cancel() override {
      if (const auto parts = parts_.lock(); parts && !parts->closed) parts->cancel(id_);
    }
    void give_up() override {
      if (const Parts::Call* call = find()) call->parts.leave(call->connection);
      cancel();
    }

   private:
    Parts::Call* find() {
      const auto parts = parts_.lock();
      if (!parts || parts->closed) return nullptr;
      const auto it = parts->calls.find(id_);
      return it == parts->calls.end() ? nullptr : it->second.get();
    }
    std::weak_ptr<Parts> parts_;
    CallId id_;
  };
  const Duration timeout = options.timeout;
  Parts::Call& call = parts_->add(method, std::move(options));
  const CallId id = call.id;
  call.request = std::move(first);
  call.is_stream = true;
  call.handlers = std::make_shared<StreamHandlers>(std::move(handlers));
  auto handle = std::make_shared<Handle>(parts_, id);
  parts_->start(call, timeout);
  return handle;
}

std::string Channel::endpoint() const { return parts_->current ? parts_->current->endpoint().text : std::string(); }

void Channel::set_endpoints(std::vector<std::string> endpoints) {
  parts_->options.endpoints = std::move(endpoints);
  parts_->set_endpoints();
  if (parts_->current && !parts_->is_listed(*parts_->current)) parts_->leave_current();
  parts_->dial();
}

asio::io_context& Channel::loop() const { return parts_->loop; }
Instant Channel::now() const { return parts_->timers.now(); }
std::unique_ptr<Timer> Channel::make_timer() const { return parts_->timers.make(parts_->loop); }

}  // namespace rallypoint::client
