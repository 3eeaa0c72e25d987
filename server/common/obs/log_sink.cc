#include "server/common/obs/log_sink.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>

namespace rallypoint::server {

DescriptorSink::~DescriptorSink() {
  if (owned_) ::close(descriptor_);
}

void DescriptorSink::reopen_if_rotated() {
  struct stat opened {}, named {};
  if (path_.empty() || ::fstat(descriptor_, &opened) != 0 || !S_ISREG(opened.st_mode)) return;
  if (::stat(path_.c_str(), &named) == 0 && named.st_dev == opened.st_dev && named.st_ino == opened.st_ino) return;
  const int file = ::open(path_.c_str(), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NONBLOCK, 0644);
  if (file < 0) return;  // The old file is better than none.
  ::close(std::exchange(descriptor_, file));
  unfinished_.clear();
}

void DescriptorSink::sink_it_(const spdlog::details::log_msg& message) {
  reopen_if_rotated();
  if (write_all(unfinished_)) {
    std::string text = dropped_ != 0 && drop_note_ ? drop_note_(dropped_) : "";
    text.append(message.payload.data(), message.payload.size());
    const size_t size = text.size();
    if (write_all(text) || text.size() < size) {
      unfinished_ = std::move(text);
      dropped_ = 0;
      return;
    }
  }
  ++dropped_;
  ++dropped_total_;
}

bool DescriptorSink::write_all(std::string& text) {
  // poll() reports a pipe as writable when PIPE_BUF bytes fit, so a piece of that size does not block. The flag
  // O_NONBLOCK is no way: it would be set for everybody who shares the terminal.
  while (!text.empty()) {
    pollfd entry{descriptor_, POLLOUT, 0};
    // Only the first line waits for a blocked output, so the other outputs keep their speed.
    const int ready = ::poll(&entry, 1, dropped_ == 0 ? wait_ms_.load() : 0);
    if (ready < 0 && errno == EINTR) continue;
    if (ready <= 0 || (entry.revents & POLLOUT) == 0) return false;
    const ssize_t written = ::write(descriptor_, text.data(), std::min<size_t>(text.size(), PIPE_BUF));
    if (written < 0 && (errno == EINTR || errno == EAGAIN)) continue;
    if (written <= 0) return false;
    text.erase(0, static_cast<size_t>(written));
  }
  return true;
}

void DescriptorSink::flush_() {
  write_all(unfinished_);
  std::lock_guard lock(mutex_);
  ++flush_count_;
  flushed_.notify_all();
}

void DescriptorSink::wait_for_flush(uint64_t count, int limit_ms) {
  std::unique_lock lock(mutex_);
  flushed_.wait_for(lock, std::chrono::milliseconds(limit_ms), [&] { return flush_count_ >= count; });
}

}  // namespace rallypoint::server
