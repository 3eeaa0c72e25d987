#include "client/channel/timers.h"

#include <time.h>

#include <algorithm>
#include <boost/asio/io_context.hpp>
#include <boost/asio/steady_timer.hpp>
#include <chrono>
#include <utility>

#include "raft/base/check.h"

namespace rallypoint::client {
namespace {

Instant boot_time() {
  timespec time{};
  RALLY_CHECK(clock_gettime(CLOCK_BOOTTIME, &time) == 0);
  return {int64_t{time.tv_sec} * 1'000'000 + time.tv_nsec / 1000};
}

class AsioTimer final : public Timer {
 public:
  explicit AsioTimer(boost::asio::io_context& loop) : timer_(loop) {}
  ~AsioTimer() override { cancel(); }

  void set(Instant at, std::function<void()> due) override {
    timer_.expires_after(std::chrono::microseconds(std::max<int64_t>(0, (at - boot_time()).us)));
    timer_.async_wait(
        [due = std::move(due), newest = newest_, wait = ++*newest_](boost::system::error_code error) {
          if (!error && *newest == wait) due();
        });
  }
  void cancel() override {
    ++*newest_;
    timer_.cancel();
  }

 private:
  boost::asio::steady_timer timer_;
  /// Number of the newest wait. Asio cannot cancel a wait that has ended and whose handler is queued.
  std::shared_ptr<uint64_t> newest_ = std::make_shared<uint64_t>(0);
};

class SystemTimers final : public Timers {
 public:
  [[nodiscard]] Instant now() const override { return boot_time(); }
  std::unique_ptr<Timer> make(boost::asio::io_context& loop) override {
    return std::make_unique<AsioTimer>(loop);
  }
};

}  // namespace

Timers& system_timers() {
  // It is never destroyed, because the thread of a client that was not closed runs on during exit().
  static auto& timers = *new SystemTimers();
  return timers;
}

}  // namespace rallypoint::client
