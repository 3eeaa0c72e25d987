#include "client/c/inbox.h"

#include <sys/eventfd.h>
#include <unistd.h>

#include <chrono>
#include <utility>

#include "client/c/arguments.h"

namespace rallypoint::client::binding {

Poller::~Poller() {
  ::close(descriptor_);
}

void Poller::report(uint64_t tag) {
  const std::lock_guard lock(mutex_);
  if (tags_.empty()) ::eventfd_write(descriptor_, 1);
  tags_.push_back(tag);
}

size_t Poller::take(std::span<uint64_t> tags) {
  const std::lock_guard lock(mutex_);
  size_t count = 0;
  for (; count < tags.size() && !tags_.empty(); tags_.pop_front()) tags[count++] = tags_.front();
  eventfd_t ignored = 0;
  if (tags_.empty()) ::eventfd_read(descriptor_, &ignored);
  return count;
}

bool Inbox::put(std::string message) {
  std::unique_lock lock(mutex_);
  bytes_ += sizeof(std::string) + message.size();
  messages_.push_back(std::move(message));
  is_full_ = is_full_ || bytes_ > kBytesMax;
  const bool has_room = !is_full_;
  wake(std::move(lock));
  return has_room;
}

void Inbox::end(const Status& status, std::optional<std::string> last_message) {
  std::unique_lock lock(mutex_);
  if (end_) return;
  end_ = status;
  if (last_message) {
    bytes_ += sizeof(std::string) + last_message->size();
    messages_.push_back(std::move(*last_message));
  }
  wake(std::move(lock));
}

bool Inbox::has_ended() {
  const std::lock_guard lock(mutex_);
  return end_.has_value();
}

bool Inbox::wait(double timeout_s) {
  std::unique_lock lock(mutex_);
  return wait(lock, timeout_s);
}

Inbox::Item Inbox::take(double timeout_s) {
  std::unique_lock lock(mutex_);
  wait(lock, timeout_s);
  Item item;
  if (messages_.empty()) {
    item.end = end_;
    return item;
  }
  item.message = pop(item);
  return item;
}

Inbox::Item Inbox::read(uint64_t index) {
  const std::lock_guard lock(mutex_);
  Item item;
  while (first_index_ < index && !messages_.empty()) pop(item);
  if (messages_.empty())
    item.end = end_;
  else
    item.message = messages_.front();
  return item;
}

std::string Inbox::pop(Item& item) {
  std::string message = std::move(messages_.front());
  messages_.pop_front();
  ++first_index_;
  bytes_ -= sizeof(std::string) + message.size();
  if (bytes_ <= kBytesMax / 2 && std::exchange(is_full_, false)) item.has_room_again = true;
  return message;
}

void Inbox::arm(const std::shared_ptr<Poller>& poller, uint64_t tag) {
  const std::lock_guard lock(mutex_);
  if (is_ready()) return poller->report(tag);
  std::erase_if(armed_, [](const auto& entry) { return entry.first.expired(); });
  armed_[poller] = tag;
}

bool Inbox::wait(std::unique_lock<std::mutex>& lock, double timeout_s) {
  const auto ready = [this] { return is_ready(); };
  if (timeout_s < 0) arrived_.wait(lock, ready);
  if (timeout_s > 0) arrived_.wait_for(lock, std::chrono::microseconds(to_duration(timeout_s).us), ready);
  return is_ready();
}

void Inbox::wake(std::unique_lock<std::mutex> lock) {
  const auto armed = std::exchange(armed_, {});
  lock.unlock();
  arrived_.notify_all();
  for (const auto& [weak, tag] : armed)
    if (const auto poller = weak.lock()) poller->report(tag);
}

}  // namespace rallypoint::client::binding
