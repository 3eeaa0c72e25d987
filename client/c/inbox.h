// The hand-over from a client's loop to the application. An Inbox holds the messages of one stream or agent.
// A thread waits at the inbox itself, and an event loop waits for many inboxes through a Poller.
// Any thread may use both classes.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <string>

#include "raft/base/status.h"

namespace rallypoint::client::binding {

class Poller {
 public:
  /// Takes ownership of an eventfd, which it keeps readable while it has tags.
  explicit Poller(int descriptor) : descriptor_(descriptor) {}
  ~Poller();
  Poller(const Poller&) = delete;
  Poller& operator=(const Poller&) = delete;

  [[nodiscard]] int descriptor() const { return descriptor_; }
  void report(uint64_t tag);
  /// Returns the number of tags that it wrote.
  size_t take(std::span<uint64_t> tags);

 private:
  const int descriptor_;
  std::mutex mutex_;
  std::deque<uint64_t> tags_;  ///< At most one for each call of Inbox::arm().
};

class Inbox {
 public:
  /// Above this, put() tells the producer to stop: a watch pauses, and a plain stream ends.
  static constexpr size_t kBytesMax = 16U << 20U;

  /// Neither a message nor an end means that the time ran out.
  struct Item {
    std::optional<std::string> message;
    std::optional<Status> end;
    bool has_room_again = false;  ///< The inbox was full and is half empty now.
  };

  /// Returns false if the inbox is full. It keeps the message in either case.
  bool put(std::string message);
  /// The first end counts, and follows all messages. An answer and its end wake the reader only once.
  void end(const Status& status, std::optional<std::string> last_message = std::nullopt);
  [[nodiscard]] bool has_ended();
  /// Returns true if take() would not wait. A negative timeout means no limit.
  bool wait(double timeout_s);
  Item take(double timeout_s);
  /// Drops the messages before the one with this index, and returns a copy of that one. It does not wait.
  Item read(uint64_t index);
  /// Reports the tag once, as soon as take() would not wait.
  void arm(const std::shared_ptr<Poller>& poller, uint64_t tag);

 private:
  bool wait(std::unique_lock<std::mutex>& lock, double timeout_s);
  void wake(std::unique_lock<std::mutex> lock);
  /// Removes the first message and returns it. The mutex must be locked.
  std::string pop(Item& item);
  [[nodiscard]] bool is_ready() const { return !messages_.empty() || end_; }

  std::mutex mutex_;
  std::condition_variable arrived_;
  std::deque<std::string> messages_;
  uint64_t first_index_ = 0;  ///< That of messages_.front().
  size_t bytes_ = 0;
  bool is_full_ = false;
  std::optional<Status> end_;
  std::map<std::weak_ptr<Poller>, uint64_t, std::owner_less<>> armed_;
};

}  // namespace rallypoint::client::binding
