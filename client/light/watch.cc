// Watch (client/light/client.h): reduces the news of a WatchQueue to events and one final error.
#include "client/watch.h"

#include <mutex>

#include "client/client.h"
#include "client/light/client.h"
#include "client/light/convert.h"
#include "raft/base/reason.h"

namespace rallypoint::light {

class Watch::State {
 public:
  using Callback = std::function<void(const Result<Events>&)>;

  State(std::shared_ptr<client::Client> owner, std::string_view key, const client::WatchOptions& options)
      : client_(std::move(owner)), queue_(*client_, key, options) {}

  ~State() {
    if (client_->is_inherited()) return;
    queue_.cancel();
    queue_.on_ready(nullptr);
    client_->callbacks().cancel(this);
  }

  Status wait_for_start(Seconds timeout) {
    const Instant deadline = client_->now() + to_duration(timeout);
    Status reason(Code::kDeadlineExceeded, "the watch was not confirmed in time");
    while (const auto news = queue_.next(deadline - client_->now())) {
      if (news->what == What::kStarted) return Status::ok();
      reason = error_of(*news);
    }
    return reason;
  }

  Result<Events> next(Seconds timeout) {
    RALLY_RETURN_IF_ERROR(client_->prepare_to_wait());
    const Instant deadline = client_->now() + to_duration(timeout);
    while (auto news = queue_.next(deadline - client_->now()))
      if (auto result = convert(*news)) return std::move(*result);
    if (!queue_.is_over()) return Events();
    const std::lock_guard lock(mutex_);
    return end_;
  }

  void subscribe(Callback callback) {
    if (client_->is_inherited()) return;
    const auto shared = std::make_shared<Callback>(std::move(callback));
    {
      const std::lock_guard lock(mutex_);
      callback_ = shared;
    }
    queue_.on_ready([this] { deliver_later(); });
  }

  client::WatchQueue& queue() { return queue_; }

 private:
  using What = client::WatchNews::What;

  static Status error_of(const client::WatchNews& news) {
    if (news.what != What::kCompacted) return news.status;
    return {Code::kOutOfRange,
            "the history before revision " + std::to_string(news.revision) +
                " was compacted; read the keys and watch again",
            Reason::kCompacted};
  }

  /// Returns nothing for news that the user need not see.
  std::optional<Result<Events>> convert(client::WatchNews& news) {
    if (news.what == What::kCompacted || news.what == What::kEnded) {
      const std::lock_guard lock(mutex_);
      end_ = error_of(news);
      return end_;
    }
    if (news.events.empty()) return std::nullopt;
    Events events;
    for (auto& event : news.events) events.push_back(take(event));
    return events;
  }

  void deliver_later() {
    client_->callbacks().post(this, [this] { deliver(); });
  }

  /// Delivers one item, so that a busy watch does not starve other callbacks.
  void deliver() {
    auto news = queue_.next({});
    if (!news) return;
    client_->callbacks().cancel(this);  // This keeps the number of waiting deliveries small.
    deliver_later();
    const auto result = convert(*news);
    std::unique_lock lock(mutex_);
    const auto callback = callback_;
    lock.unlock();
    if (result) (*callback)(*result);  // This may destroy the watch.
  }

  const std::shared_ptr<client::Client> client_;
  client::WatchQueue queue_;
  std::mutex mutex_;  ///< Guards the fields below.
  Status end_{Code::kCancelled, "the watch was cancelled"};
  std::shared_ptr<Callback> callback_;
};

Result<Watch> Client::watch(std::string_view key, const WatchOptions& options) const {
  RALLY_RETURN_IF_ERROR(full_->prepare_to_wait());
  // Progress notifications keep the revision of a quiet watch ahead of compactions.
  const client::WatchOptions converted{.prefix = options.prefix,
                                       .range_end = options.range_end,
                                       .start_revision = options.start_revision,
                                       .prev_kv = options.prev_kv,
                                       .progress_notify = true,
                                       .puts = options.puts,
                                       .deletes = options.deletes};
  auto state = std::make_shared<Watch::State>(full_, key, converted);
  RALLY_RETURN_IF_ERROR(state->wait_for_start(timeout_));
  return Watch(std::move(state));
}

Watch::Watch(std::shared_ptr<State> state) : state_(std::move(state)) {}
Result<Events> Watch::next(Seconds timeout) const {
  return state_->next(timeout);
}
void Watch::on_events(std::function<void(const Result<Events>&)> callback) const {
  state_->subscribe(std::move(callback));
}
int64_t Watch::revision() const {
  return state_->queue().revision();
}
void Watch::cancel() const {
  state_->queue().cancel();
}

}  // namespace rallypoint::light
