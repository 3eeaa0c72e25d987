#include "server/common/tls/handshake_loop.h"

#include <poll.h>
#include <pthread.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <boost/asio/executor_work_guard.hpp>
#include <cerrno>
#include <chrono>
#include <string_view>
#include <system_error>

#include "client/net/resolver.h"

// It is null in builds without jemalloc.
extern "C" [[gnu::weak]] int mallctl(const char* name, void* value, size_t* size, void* new_value,
                                     size_t new_size);

namespace rallypoint::server {
namespace {

using HandshakeSocket = net::Stream::Socket;

constexpr std::chrono::milliseconds kHandshakeTick{250};
/// The timeouts of the stages are 5 s, 10 s, 5 s and 1 s.
constexpr std::array<uint64_t, 4> kStageTicksMax = {20, 40, 20, 4};
/// All threads together run at most so many handshakes, of about 50 KiB each. Then the queue waits, or
/// replaces those that have run for kCrowdedTicksMax.
constexpr size_t kRunningHandshakesMax = 2048;
constexpr uint64_t kCrowdedTicksMax = 8;
/// After so many handshakes at a time, their memory is worth returning to the system.
constexpr size_t kBurstHandshakesMin = 16;
/// Further reasons for failures are not logged in the same minute.
constexpr size_t kLoggedReasonsMax = 64;
/// Further hosts of a certificate are not looked up.
constexpr size_t kHostLookupsMax = 32;

// RFC 8446 5.1
constexpr uint8_t kHandshakeRecord = 22;
constexpr int kRecordHeaderBytes = 5, kRecordBodyBytesMax = 16 << 10;

/// The result is closed if the kernel refuses to watch one more socket.
HandshakeSocket move_to_loop(HandshakeSocket& socket, const HandshakeSocket::executor_type& loop) {
  HandshakeSocket moved(loop);
  boost::system::error_code error;
  const int descriptor = socket.release(error);
  if (error) return moved;
  moved.assign(boost::asio::ip::tcp::v4(), descriptor,
               error);  // Only connect and bind need the right family.
  if (error) ::close(descriptor);
  return moved;
}

/// jemalloc returns free pages only while their thread allocates, so the buffers of a burst would stay
/// resident.
void release_free_pages() {
  unsigned arena = 0;
  size_t size = sizeof arena;
  if (mallctl == nullptr || mallctl("thread.arena", &arena, &size, nullptr, 0) != 0) return;
  mallctl(("arena." + std::to_string(arena) + ".purge").c_str(), nullptr, nullptr, nullptr, 0);
}

bool has_hung_up(HandshakeSocket& socket) {
  pollfd state{socket.native_handle(), POLLRDHUP, 0};
  return ::poll(&state, 1, 0) > 0;
}

/// Tells a client without TLS what is wrong, in its own protocol if that has a way to do so.
std::string answer_to_plain_client(std::string_view input) {
  const std::string text = "this port requires TLS; use an https:// URL";
  if (input.starts_with("PRI ")) {
    // These are an empty SETTINGS frame, and GOAWAY with INADEQUATE_SECURITY (RFC 9113 6.5, 6.8).
    const std::string settings = {0, 0, 0, 4, 0, 0, 0, 0, 0};
    const std::string goaway = {0, 0, static_cast<char>(8 + text.size()), 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
                                0, 12};
    return settings + goaway + text;
  }
  if (input.find_first_not_of("ABCDEFGHIJKLMNOPQRSTUVWXYZ") < 3) return "";
  return "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n400 Bad Request: " + text + "\n";
}

}  // namespace

struct HandshakeLoop::Job {
  HandshakeSocket socket;
  HandshakeSocket::executor_type home;
  HandshakeRules rules;
  Handshaker::Done done;

  Stage stage = kOutside;
  std::list<JobPtr>::iterator position;  ///< It points into the list of its stage.
  uint64_t stage_tick = 0;
  int awaited_bytes = 1;  ///< The socket counts as readable when it has so many.
  std::string address;
  std::unique_ptr<net::TlsStream> tls;
  std::list<net::Resolver> lookups;
  size_t failed_lookups = 0;
  std::string failure;

  [[nodiscard]] bool is_outgoing() const { return !rules.host.empty(); }
  void await_bytes(int count) {
    if (std::exchange(awaited_bytes, count) != count)
      ::setsockopt(socket.native_handle(), SOL_SOCKET, SO_RCVLOWAT, &count, sizeof count);
  }
};

HandshakeLoop::HandshakeLoop(const Handshaker::Settings& settings)
    : pending_max_(settings.pending_max / settings.threads),
      running_max_(kRunningHandshakesMax / settings.threads) {
  thread_ = std::thread([this] {
    pthread_setname_np(pthread_self(), "handshake");
    const auto work = boost::asio::make_work_guard(io_);
    io_.run();
  });
}

HandshakeLoop::~HandshakeLoop() {
  io_.stop();
  thread_.join();
}

void HandshakeLoop::add(HandshakeSocket socket, HandshakeRules rules, Handshaker::Done done) {
  auto job = std::make_shared<Job>(Job{move_to_loop(socket, io_.get_executor()), socket.get_executor(),
                                       std::move(rules), std::move(done)});
  boost::asio::post(io_, [this, job = std::move(job)] { admit(job); });
}

void HandshakeLoop::set_stage(const JobPtr& job, Stage stage) {
  job->await_bytes(1);
  if (job->stage != kOutside) stages_[job->stage].erase(job->position);
  job->stage = stage;
  job->stage_tick = tick_;
  if (stage != kOutside) job->position = stages_[stage].insert(stages_[stage].end(), job);
  schedule_start();
  schedule_tick();
}

void HandshakeLoop::wait(const JobPtr& job, HandshakeSocket::wait_type event, Step step) {
  job->socket.async_wait(event, [this, job, step, stage = job->stage](boost::system::error_code error) {
    if (job->stage != stage) return;
    if (error) return abandon(job, error.message());
    (this->*step)(job);
  });
}

size_t HandshakeLoop::pending() const {
  size_t count = 0;
  for (const auto& jobs : stages_) count += jobs.size();
  return count;
}

void HandshakeLoop::admit(const JobPtr& job) {
  for (const Stage stage : {kLingering, kAwaitingHello, kQueued, kRunning})
    if (pending() >= pending_max_ && !stages_[stage].empty())
      abandon(stages_[stage].front(), "too many handshakes are unfinished");
  boost::system::error_code ignored;
  job->socket.set_option(boost::asio::ip::tcp::no_delay(true), ignored);
  if (job->is_outgoing()) return set_stage(job, kQueued);
  job->address = remote_address_of(job->socket);
  set_stage(job, kAwaitingHello);
  inspect_hello(job);
}

void HandshakeLoop::inspect_hello(const JobPtr& job) {
  std::array<uint8_t, kRecordHeaderBytes> header{};
  const ssize_t got =
      ::recv(job->socket.native_handle(), header.data(), header.size(), MSG_PEEK | MSG_DONTWAIT);
  if (got < 0 && errno == EAGAIN) return wait(job, HandshakeSocket::wait_read, &HandshakeLoop::inspect_hello);
  if (got <= 0) {
    job->failure = "the client closed the connection";  // Port probes do this, so it is not logged.
    return finish(job);
  }
  if (header[0] != kHandshakeRecord) {
    if (job->rules.allows_plain) return finish(job);
    const std::string answer = answer_to_plain_client(std::string(header.begin(), header.end()));
    ::send(job->socket.native_handle(), answer.data(), answer.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    return refuse(job, "the client does not use TLS, but this port requires it");
  }
  const int needed = kRecordHeaderBytes + std::min(header[3] << 8 | header[4], kRecordBodyBytesMax);
  boost::system::error_code ignored;
  // The kernel may report a socket before it has the awaited bytes. To wait again would spin.
  if (needed == job->awaited_bytes || job->socket.available(ignored) >= static_cast<size_t>(needed))
    return set_stage(job, kQueued);
  job->await_bytes(needed);
  wait(job, HandshakeSocket::wait_read, &HandshakeLoop::inspect_hello);
}

/// One handshake starts in each turn, after those that could go on.
void HandshakeLoop::schedule_start() {
  if (stages_[kQueued].empty() || std::exchange(start_scheduled_, true)) return;
  boost::asio::post(io_, [this] {
    start_scheduled_ = false;
    if (!stages_[kQueued].empty()) start_next();
  });
}

void HandshakeLoop::start_next() {
  const JobPtr job = stages_[kQueued].back();
  if (has_hung_up(job->socket)) return abandon(job, "the other side closed the connection");
  if (const auto& running = stages_[kRunning]; running.size() >= running_max_) {
    if (tick_ - running.front()->stage_tick <= kCrowdedTicksMax) return;
    abandon(running.front(), "too many handshakes are unfinished");
  }
  set_stage(job, kRunning);
  had_burst_ |= pending() >= kBurstHandshakesMin;
  job->tls = std::make_unique<net::TlsStream>(*job->rules.context, job->socket.native_handle(),
                                              job->rules.host, job->rules.port);
  advance(job);
}

void HandshakeLoop::advance(const JobPtr& job) {
  switch (job->tls->handshake()) {
    case net::TlsStream::Progress::kDone:
      return job->rules.checks_address ? check_address(job) : finish(job);
    case net::TlsStream::Progress::kWantsRead:
      return wait(job, HandshakeSocket::wait_read, &HandshakeLoop::advance);
    case net::TlsStream::Progress::kWantsWrite:
      return wait(job, HandshakeSocket::wait_write, &HandshakeLoop::advance);
    case net::TlsStream::Progress::kFailed:
      if (job->tls->failure().empty()) return abandon(job, std::generic_category().message(errno));
      return refuse(job, job->tls->failure());
  }
}

/// As in etcd, a certificate that names no host passes. A wildcard passes too, because it can't be resolved.
void HandshakeLoop::check_address(const JobPtr& job) {
  std::vector<std::string> hosts = job->tls->hosts();
  const auto passes = [&](const std::string& host) { return host == job->address || host.starts_with("*."); };
  if (hosts.empty() || job->address.starts_with("unix:") || std::any_of(hosts.begin(), hosts.end(), passes))
    return finish(job);
  hosts.resize(std::min(hosts.size(), kHostLookupsMax));
  const auto on_resolved = [this, weak = std::weak_ptr(job)](const Result<net::Addresses>& found) {
    const JobPtr waiting = weak.lock();
    if (!waiting || waiting->stage != kRunning) return;
    for (const auto& endpoint : found.is_ok() ? *found : net::Addresses())
      if (endpoint.address().to_string() == waiting->address) return finish(waiting);
    if (++waiting->failed_lookups == waiting->lookups.size())
      refuse(waiting, "the client's certificate does not name the address " + waiting->address +
                          "; add it, or set --peer-skip-client-san-verification");
  };
  for (const std::string& host : hosts) job->lookups.emplace_back(io_).resolve(host, 0, on_resolved);
}

void HandshakeLoop::refuse(const JobPtr& job, const std::string& reason) {
  record_failure(*job, reason);
  if (job->is_outgoing()) return finish(job);
  job->tls.reset();
  ::shutdown(job->socket.native_handle(), SHUT_WR);
  set_stage(job, kLingering);
  discard_input(job);
}

void HandshakeLoop::discard_input(const JobPtr& job) {
  std::array<char, kRecordBodyBytesMax> input;
  const ssize_t got = ::recv(job->socket.native_handle(), input.data(), input.size(), MSG_DONTWAIT);
  if (got == 0 || (got < 0 && errno != EAGAIN)) return finish(job);
  wait(job, HandshakeSocket::wait_read, &HandshakeLoop::discard_input);
}

void HandshakeLoop::record_failure(Job& job, const std::string& reason) {
  if (!job.failure.empty()) return;
  job.failure = reason;
  if (job.is_outgoing()) return;
  if (logged_reasons_.size() == kLoggedReasonsMax && !logged_reasons_.contains(reason)) {
    if (reasons_reset_.count_one() == 0) return;
    logged_reasons_.clear();
  }
  if (const uint64_t times = logged_reasons_[reason].count_one())
    log_warning("a TLS handshake failed", {{"from", job.address}, {"reason", reason}, {"times", times}});
}

void HandshakeLoop::abandon(JobPtr job, const std::string& reason) {
  record_failure(*job, reason);
  finish(std::move(job));
}

void HandshakeLoop::finish(JobPtr job) {
  set_stage(job, kOutside);
  boost::system::error_code ignored;
  if (!job->failure.empty()) job->socket.close(ignored);
  Result<net::Stream> result = net::Stream(move_to_loop(job->socket, job->home), std::move(job->tls));
  if (!result->socket().is_open())
    result = Status::unavailable(job->failure.empty() ? "out of memory" : job->failure);
  boost::asio::post(job->home, [done = std::move(job->done), result = std::move(result)]() mutable {
    done(std::move(result));
  });
}

void HandshakeLoop::schedule_tick() {
  if (pending() == 0 || std::exchange(tick_scheduled_, true)) return;
  timer_.expires_after(kHandshakeTick);
  timer_.async_wait([this](boost::system::error_code) {
    tick_scheduled_ = false;
    ++tick_;
    expire();
    if (pending() == 0 && std::exchange(had_burst_, false)) release_free_pages();
    schedule_start();
    schedule_tick();
  });
}

void HandshakeLoop::expire() {
  for (const Stage stage : {kAwaitingHello, kQueued, kRunning, kLingering}) {
    const auto& jobs = stages_[stage];
    while (!jobs.empty() && tick_ - jobs.front()->stage_tick >= kStageTicksMax[stage]) {
      // A plain client may connect long before its first request.
      if (stage == kAwaitingHello && jobs.front()->rules.allows_plain)
        finish(jobs.front());
      else
        abandon(jobs.front(), "the handshake did not finish in time");
    }
  }
}

}  // namespace rallypoint::server
