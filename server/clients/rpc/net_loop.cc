#include "server/clients/rpc/net_loop.h"

#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <ctime>

#include "server/clients/rpc/http2_session.h"
#include "server/common/threads/background_pacer.h"

namespace rallypoint::server {

NetLoop::NetLoop(Backend& backend, const Router& router, const RpcTable& rpcs, const HttpLimits& limits, HttpCounters& counters,
                 DivertedClients& diverted_clients, LoopExecutor* shared)
    : backend_(backend),
      router_(router),
      rpcs_(rpcs),
      limits_(limits),
      counters_(counters), diverted_clients_(diverted_clients),
      own_executor_(shared == nullptr ? std::make_unique<LoopExecutor>() : nullptr),
      executor_(shared == nullptr ? *own_executor_ : *shared),
      timer_(context()),
      sockets_(executor_, [this](uint32_t slot, ReadySockets::Ready ready) {
        if (Connection* connection = open_at(slot)) connection->on_ready(ready);
      }) {
  update_date();
}

NetLoop::~NetLoop() {
  end_aside();
  stop_all();
}

void NetLoop::start() { arm_tick(); }

bool NetLoop::serve_ready(std::vector<Request>& requests) {
  constexpr int kEventsPerRound = 32;  // Further ones wait until the other loops have had their turn.
  int events = 0;
  keeps_requests_ = true;
  while (events < kEventsPerRound && context().poll_one() != 0) ++events;
  keeps_requests_ = false;
  for (Request& request : requests_) requests.push_back(std::move(request));
  requests_.clear();
  return events == kEventsPerRound;
}

void NetLoop::stop() {
  post([this] {
    stopping_ = true;
    stop_all();
    flush_requests();
    context().stop();
  });
}

void NetLoop::stop_shared() {
  stopping_ = true;
  drain();
  stop_all();
}

void NetLoop::deliver(std::vector<Reply>&& replies) {
  bool was_empty = false;
  {
    std::lock_guard lock(mutex_);
    was_empty = mailbox_.empty();
    if (was_empty) {
      mailbox_ = std::move(replies);
    } else {
      for (Reply& reply : replies) mailbox_.push_back(std::move(reply));
    }
  }
  if (was_empty) post([this] { drain(); });
}

void NetLoop::drain() {
  std::vector<Reply> replies;
  {
    std::lock_guard lock(mutex_);
    replies.swap(mailbox_);
  }
  for (Reply& reply : replies) {
    Connection* const connection = open_at(reply.token & kSlotMask);
    if (connection == nullptr) continue;  // the client has gone
    answers_ += reply.final ? 1 : 0;
    const Charge until_queued = std::move(reply.charge);
    connection->on_reply(std::move(reply));
    if (!std::exchange(connection->resume_pending_, true)) to_resume_.push_back(connection);
  }
  for (Connection* connection : to_resume_) {
    connection->resume_pending_ = false;
    if (!connection->is_closed()) connection->resume();
  }
  to_resume_.clear();
}

void NetLoop::post_large_read(std::function<void()> read) {
  if (large_reads_.empty()) post([this] { run_large_reads(); });
  large_reads_.push_back(std::move(read));
}

void NetLoop::run_large_reads() {
  constexpr size_t kLargeReadsPerTurn = 2;
  const size_t count = std::min(kLargeReadsPerTurn, large_reads_.size());
  // They stay in the queue while they run, so that one which adds its next read posts no second run.
  for (size_t i = 0; i < count; ++i) large_reads_[i]();
  large_reads_.erase(large_reads_.begin(), large_reads_.begin() + static_cast<ptrdiff_t>(count));
  if (!large_reads_.empty()) post([this] { run_large_reads(); });
}

void NetLoop::run_aside(std::function<void()> work, bool is_very_long) {
  SideThread& side = aside_[is_very_long ? 1 : 0];
  side.work.post(std::move(work));
  if (side.thread.joinable()) return;
  side.thread = std::thread([this, &side] {
    // The event loops go first when they share a core with this thread.
    const auto thread = static_cast<id_t>(::syscall(SYS_gettid));  // glibc 2.28 has no gettid().
    ::setpriority(PRIO_PROCESS, thread, ::getpriority(PRIO_PROCESS, thread) + 10);
    for (;;)
      for (const auto& next : side.work.take()) {
        if (!next) return;
        BackgroundPacer pacer(counters_.requests);
        next();
      }
  });
}

void NetLoop::end_aside() {
  for (SideThread& side : aside_) {
    if (!side.thread.joinable()) continue;
    side.work.post({});
    side.thread.join();
  }
}

void NetLoop::submit(Request&& request) {
  // The first request of a round posts the flush: it runs behind the sockets that are ready in the same round, and
  // their requests go along.
  if (requests_.empty() && !keeps_requests_) post([this] { flush_requests(); });
  requests_.push_back(std::move(request));
  ++submitted_;
}

void NetLoop::flush_requests() {
  if (requests_.empty()) return;
  std::vector<Request> batch;
  batch.swap(requests_);
  backend_.submit(std::move(batch));
}

void NetLoop::adopt(std::shared_ptr<Connection> connection, ClientPeer peer) {
  if (stopping_) {
    counters_.connections.fetch_sub(1, std::memory_order_relaxed);
    return;
  }
  if (free_slots_.empty()) {
    RALLY_CHECK(slots_.size() <= kSlotMask, "slots", slots_.size());
    free_slots_.push_back(static_cast<uint32_t>(slots_.size()));
    slots_.emplace_back();
    rest_until_.emplace_back();
  }
  connection->peer_ = std::move(peer);
  connection->account_->set_address(connection->peer_.address);
  connection->slot_ = free_slots_.back();
  free_slots_.pop_back();
  slots_[connection->slot_] = connection;
  rest_until_[connection->slot_] = 0;
  connection->start();
  if (connection->peer_.is_revoked()) connection->close();
}

void NetLoop::become_http2(Connection& old, net::Stream&& stream, std::string&& received, const Router& router) {
  auto connection = std::make_shared<Http2Session>(*this, std::move(stream), std::move(received), router);
  connection->slot_ = old.slot_;
  connection->peer_ = std::move(old.peer_);
  connection->account_->set_address(connection->peer_.address);
  old.close();
  slots_[old.slot_] = connection;
  connection->start();
}

Connection* NetLoop::open_at(uint64_t slot) const {
  Connection* const connection = slot < slots_.size() ? slots_[slot].get() : nullptr;
  return connection != nullptr && !connection->is_closed() ? connection : nullptr;
}

Connection::Connection(NetLoop& loop) : loop_(loop), account_(loop.backend().memory->open_account()) {}

bool Connection::must_give_up_input() { return receives_much() && input_stall_.is_stalled(loop_.tick_time()) && account_->excess(Pool::kReceiving) != 0; }

void Connection::close() {
  if (!std::exchange(closed_, true)) loop_.closed(*this);
}

void NetLoop::closed(Connection& connection) {
  closed_.push_back(connection.shared_from_this());
  drop_closed_later();
}

void NetLoop::drop_closed_later() {
  if (closed_.empty() || std::exchange(is_drop_posted_, true)) return;
  post([this] {
    is_drop_posted_ = false;
    drop_closed();
    drop_closed_later();
  });
}

size_t NetLoop::drop_closed() {
  size_t work = 0;
  while (!closed_.empty() && work < kCallsPerSlice) {
    const std::shared_ptr<Connection> connection = std::move(closed_.front());
    closed_.pop_front();
    work += kCallsPerSocket + connection->open_calls();
    connection->on_close();
    std::shared_ptr<Connection>& place = slots_[connection->slot_];
    if (place != connection) continue;  // become_http2() has given it to another one
    place.reset();
    free_slots_.push_back(connection->slot_);
    counters_.connections.fetch_sub(1, std::memory_order_relaxed);
  }
  return work;
}

uint64_t NetLoop::make_token(const Connection& connection) { return ++serial_ << kSlotBits | connection.slot_; }

void NetLoop::arm_tick() {
  if (!limits_.clock_ticks) return;
  timer_.expires_after(limits_.tick);
  timer_.async_wait([this](boost::system::error_code error) {
    if (error || stopping_) return;
    on_tick();
    arm_tick();
  });
}

void NetLoop::on_tick() {
  ++tick_;
  update_date();
  if (visit_) return;  // The connections that it has passed wait for the next tick.
  const uint64_t revocations = net::revoked_connection_count();
  visit_ = {.has_revocations = std::exchange(revocations_seen_, revocations) != revocations, .is_node_hung = is_node_hung()};
  visit_connections();
}

void NetLoop::visit_connections() {
  const ServiceState state = backend_.service_state();
  const bool concerns_calls = state.sends_away || visit_->is_node_hung;
  for (size_t work = 0; visit_->next_slot < slots_.size();) {
    if (work >= kCallsPerSlice) return post([this] { visit_connections(); });
    const size_t slot = visit_->next_slot++;
    const bool is_due = rest_until_[slot] <= tick_;
    Connection* const connection = is_due || concerns_calls || visit_->has_revocations ? open_at(slot) : nullptr;
    if (connection == nullptr) continue;
    work += 1 + (concerns_calls ? kCallsPerSocket + connection->open_calls() : 0);
    if (is_due) connection->on_tick(tick_);
    if (visit_->has_revocations && connection->peer_.is_revoked()) connection->close();
    if (state.sends_away && !connection->is_closed()) connection->on_not_current(state);
    if (visit_->is_node_hung && !connection->is_closed()) connection->on_hang();
    work += drop_closed();  // Its memory may spare the next stalled connection.
  }
  visit_.reset();
}

bool NetLoop::is_node_hung() {
  const ClusterView view = backend_.cluster_view();
  if (view.members.size() < 2) return false;  // there is nobody to send them to
  const Instant active_at = view.active_at;
  if (active_at != node_active_at_ || active_at.us == 0) node_active_at_ = active_at, node_active_tick_ = tick_;
  return (tick_ - node_active_tick_) * limits_.tick >= limits_.hang_time;
}

void NetLoop::update_date() {
  const std::time_t now = std::time(nullptr);
  std::tm parts{};
  gmtime_r(&now, &parts);
  char text[40];
  date_.assign(text, std::strftime(text, sizeof text, "%a, %d %b %Y %H:%M:%S GMT", &parts));
}

void NetLoop::announce_stop() {
  for (size_t slot = 0; slot < slots_.size(); ++slot) {
    Connection* connection = open_at(slot);
    if (connection == nullptr) continue;
    connection->knows_of_stop_ = true;
    connection->on_stop_soon();
  }
}

Connection::Activity NetLoop::activity() const {
  Connection::Activity highest = Connection::Activity::kNone;
  for (size_t slot = 0; slot < slots_.size(); ++slot)
    if (const Connection* connection = open_at(slot); connection != nullptr && connection->knows_of_stop_)
      highest = std::max(highest, connection->activity());
  return highest;
}

void NetLoop::stop_all() {
  for (size_t slot = 0; slot < slots_.size(); ++slot)
    if (Connection* connection = open_at(slot)) connection->on_stop();
  while (!closed_.empty()) drop_closed();
}

}  // namespace rallypoint::server
