// WatchQueue (client/watch.h): the bounded queue between a Watcher on the client's thread and whoever takes the news.
#include <algorithm>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <mutex>

#include "client/client.h"
#include "client/watch.h"

namespace rallypoint::client {

/// What the client's thread puts in and others take out.
struct WatchQueue::Parts {
  size_t bytes_max = 0;
  mutable std::mutex mutex;
  std::condition_variable changed;
  std::deque<std::pair<WatchNews, size_t>> waiting;  ///< with their bytes
  size_t bytes = 0;
  int64_t revision = 0;  ///< of the last news that next() has returned
  bool paused = false;
  bool over = false;  ///< nothing more comes
  // Of the client's thread:
  std::unique_ptr<Watcher> watcher;
  Watcher::Id id = 0;
  std::function<void()> on_ready;

  /// True if the watch must pause.
  bool take(WatchNews news) {
    size_t size = 0;
    for (const auto& event : news.events) size += event.ByteSizeLong() + sizeof(event);
    const bool last = news.what == WatchNews::What::kCompacted || news.what == WatchNews::What::kEnded;
    std::unique_lock lock(mutex);
    if (over) return false;
    const bool was_empty = waiting.empty();
    // Only the newest of bookmarks in a row says anything.
    if (news.what == WatchNews::What::kProgress && !waiting.empty() && waiting.back().first.what == WatchNews::What::kProgress) waiting.pop_back();
    waiting.emplace_back(std::move(news), size);
    bytes += size;
    over = last;
    changed.notify_all();
    if (bytes >= bytes_max && !last) paused = true;
    const bool must_pause = paused;
    lock.unlock();
    if (was_empty && on_ready) on_ready();
    return must_pause;
  }
};

WatchQueue::WatchQueue(Client& client, std::string_view key, const WatchOptions& options, size_t bytes_max)
    : client_(client), parts_(std::make_shared<Parts>()) {
  parts_->bytes_max = bytes_max;
  parts_->revision = std::max<int64_t>(options.start_revision, 1) - 1;
  if (client_.is_inherited()) return;
  client_.run([&] {
    parts_->watcher = std::make_unique<Watcher>(client_.channel());
    parts_->id = parts_->watcher->watch(key, options, [parts = parts_.get()](WatchNews news) {
      if (parts->take(std::move(news))) parts->watcher->pause(parts->id);
    });
  });
}

WatchQueue::~WatchQueue() {
  if (client_.is_inherited()) {
    keep_for_ever(std::move(parts_));
    return;
  }
  cancel();
  client_.run([this] { parts_->watcher.reset(); });
}

std::optional<WatchNews> WatchQueue::next(Duration timeout) {
  if (client_.is_inherited()) return std::nullopt;
  if (!client_.prepare_to_wait().is_ok()) timeout = {};
  bool goes_on = false;
  std::optional<WatchNews> news;
  {
    std::unique_lock lock(parts_->mutex);
    parts_->changed.wait_for(lock, std::chrono::microseconds(timeout.us), [this] { return !parts_->waiting.empty() || parts_->over; });
    if (parts_->waiting.empty()) return std::nullopt;
    news = std::move(parts_->waiting.front().first);
    if (news->what == WatchNews::What::kStarted) parts_->revision = news->revision - 1;
    if (news->what == WatchNews::What::kEvents || news->what == WatchNews::What::kProgress) parts_->revision = news->revision;
    parts_->bytes -= parts_->waiting.front().second;
    parts_->waiting.pop_front();
    goes_on = parts_->paused && parts_->bytes <= parts_->bytes_max / 2;
    if (goes_on) parts_->paused = false;
  }
  if (goes_on)
    boost::asio::post(client_.loop(), [parts = parts_] {
      std::unique_lock lock(parts->mutex);
      if (parts->paused || parts->watcher == nullptr) return;  // what was still on its way has filled it again
      lock.unlock();
      parts->watcher->go_on(parts->id);
    });
  return news;
}

int64_t WatchQueue::revision() const {
  std::lock_guard lock(parts_->mutex);
  return parts_->revision;
}

void WatchQueue::on_ready(std::function<void()> ready) {
  client_.run([&] {
    parts_->on_ready = std::move(ready);
    std::unique_lock lock(parts_->mutex);
    if (parts_->waiting.empty() || !parts_->on_ready) return;
    lock.unlock();
    parts_->on_ready();
  });
}

void WatchQueue::request_progress() {
  if (client_.is_inherited()) return;
  boost::asio::post(client_.loop(), [parts = parts_] {
    if (parts->watcher) parts->watcher->request_progress();
  });
}

void WatchQueue::cancel() {
  if (client_.is_inherited()) return;
  std::lock_guard lock(parts_->mutex);
  parts_->over = true;
  parts_->waiting.clear();
  parts_->bytes = 0;
  parts_->changed.notify_all();
}

bool WatchQueue::is_over() const {
  if (client_.is_inherited()) return true;
  std::lock_guard lock(parts_->mutex);
  return parts_->over && parts_->waiting.empty();
}

}  // namespace rallypoint::client
