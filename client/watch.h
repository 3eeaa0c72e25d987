// Watches that survive whatever happens to their connection and to the member that serves them (client/sessions/watch_session.h says
// how): no event is lost or told twice, compaction and refusal are told as the last news.
//
// Watcher is for a program with a loop: any number of watches over one stream of a channel.
//
//   Watcher watcher(channel);
//   watcher.watch("jobs/", {.prefix = true}, [](const WatchNews& news) { ... });
//
// WatchQueue is for threads: one watch of a Client, whose news wait in a bounded queue.
//
//   WatchQueue watch(client, "jobs/", {.prefix = true});
//   while (auto news = watch.next(Duration::seconds(10))) ...
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string_view>

#include "client/channel.h"
#include "client/sessions/watch_session.h"

namespace rallypoint::client {

class Client;

/// As the channel: the thread of its loop only. Handlers are called from that loop, never inside a function of this class, and
/// may call everything here and destroy the watcher.
class Watcher {
 public:
  using Id = WatchSession::Id;
  using OnNews = std::function<void(WatchNews news)>;

  /// The channel must outlive it.
  explicit Watcher(Channel& channel);
  /// Ends all watches; nothing more is told.
  ~Watcher();
  Watcher(const Watcher&) = delete;
  Watcher& operator=(const Watcher&) = delete;

  Id watch(std::string_view key, const WatchOptions& options, OnNews on_news);
  void cancel(Id id);
  /// Tells nothing until it goes on, and keeps nothing meanwhile: the cluster's history does. Before kStarted it does nothing.
  void pause(Id id);
  void go_on(Id id);
  /// Each watch gets a kProgress, when everything up to its revision has been told.
  void request_progress();

 private:
  struct Parts;
  std::shared_ptr<Parts> parts_;
};

/// Thread-safe. Whoever is slow is told late, not more and more in memory: a full queue pauses the watch.
class WatchQueue {
 public:
  static constexpr size_t kBytesMax = 16u << 20;  ///< of events that wait; one more message may stand above it

  /// Begins at once; kStarted is the first news. The client must outlive it.
  WatchQueue(Client& client, std::string_view key, const WatchOptions& options = {}, size_t bytes_max = kBytesMax);
  ~WatchQueue();
  WatchQueue(const WatchQueue&) = delete;
  WatchQueue& operator=(const WatchQueue&) = delete;

  /// Nothing if nothing came in time, or if the watch is over: kCompacted or kEnded was the last, or cancel() was called. On the
  /// I/O thread it does not wait.
  std::optional<WatchNews> next(Duration timeout);
  /// next() has returned every event up to this revision, so another watch can continue at revision() + 1. It is 0 before kStarted,
  /// unless the options have a start revision.
  [[nodiscard]] int64_t revision() const;
  /// `ready` is called on the I/O thread whenever the queue stops being empty, and at once if it is not empty. It must not block.
  void on_ready(std::function<void()> ready);
  void request_progress();
  /// Wakes whoever waits in next().
  void cancel();
  [[nodiscard]] bool is_over() const;

 private:
  struct Parts;
  Client& client_;
  std::shared_ptr<Parts> parts_;
};

}  // namespace rallypoint::client
