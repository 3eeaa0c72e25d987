// DescriptorSink: writes log lines to a file descriptor without ever being stuck on it: a pipe that nobody reads
// makes it drop lines (and say how many, once it can). Used by the one log thread.
#pragma once

#include <spdlog/sinks/base_sink.h>

#include <atomic>
#include <condition_variable>
#include <functional>
#include <mutex>
#include <string>
#include <utility>

namespace rallypoint::server {

class DescriptorSink final : public spdlog::sinks::base_sink<spdlog::details::null_mutex> {
 public:
  /// Returns the line that reports a number of dropped lines.
  using DropNote = std::function<std::string(uint64_t count)>;

  /// `owned`: close it at the end. Without `drop_note`, dropped lines are only counted.
  DescriptorSink(int descriptor, bool owned, DropNote drop_note = {}) : descriptor_(descriptor), owned_(owned), drop_note_(std::move(drop_note)) {}
  ~DescriptorSink() override;

  /// The owned descriptor is of this file. After the file was renamed or deleted, the next line opens the path again.
  /// Call it before the first line.
  void follow(std::string path) { path_ = std::move(path); }
  /// From now on: no waiting for room at all.
  void hurry() { wait_ms_ = 0; }
  /// Waits until flush_() has run for the `count`th time, for at most `limit_ms`.
  void wait_for_flush(uint64_t count, int limit_ms);
  /// Any thread may call it.
  [[nodiscard]] uint64_t dropped_total() const { return dropped_total_; }

 protected:
  void sink_it_(const spdlog::details::log_msg& message) override;
  void flush_() override;

 private:
  void reopen_if_rotated();
  /// Removes what it has written from `text`. True if that was all.
  bool write_all(std::string& text);

  int descriptor_;
  bool owned_;
  std::string path_;  ///< empty = the descriptor never changes
  DropNote drop_note_;
  uint64_t dropped_ = 0;  ///< since the last line that was written
  std::atomic<uint64_t> dropped_total_{0};
  std::string unfinished_;  ///< the rest of a line that was begun; a cut line would be no JSON
  std::atomic<int> wait_ms_{100};
  std::mutex mutex_;
  std::condition_variable flushed_;
  uint64_t flush_count_ = 0;
};

}  // namespace rallypoint::server
