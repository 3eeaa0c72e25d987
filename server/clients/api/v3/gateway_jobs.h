// The gateway's conversions between JSON and protobuf, as jobs that can run on another thread. Parsing 4 MB
// of JSON takes up to half a second, and on a machine with few cores the net loop's thread also runs Raft.
//
// A call of the gateway owns its jobs. While one runs elsewhere, the call may only read `is_done`.
#pragma once

#include <google/protobuf/descriptor.h>

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/status.h"

namespace rallypoint::server::v3 {

/// Turns the body of a request into encoded messages.
struct ParseJob {
  /// True if parsing this body could take more than about 0.2 ms.
  static bool is_long(std::string_view body);
  /// Replaces `messages` by the next few, and takes their text off `rest`.
  void run();

  const google::protobuf::Descriptor* type = nullptr;
  bool is_stream = false;  ///< the body has any number of messages, else exactly one
  Bytes rest;
  std::vector<std::string> messages;
  Status status;  ///< of the text after `messages`
  std::atomic<bool> is_done{false};
};

/// Turns one encoded message of an answer into JSON.
struct PrintJob {
  [[nodiscard]] bool is_long() const;
  void run();

  const google::protobuf::Descriptor* type = nullptr;
  bool is_stream = false;  ///< the result is a line {"result":...}
  Bytes message;
  std::string own_part;  ///< what follows `message`
  /// Empty if the message has text that is not UTF-8, such as a member's name. gRPC clients reject that too.
  std::string json;
  std::atomic<bool> is_done{false};
};

/// The jobs of one net loop that wait for one of its side threads. A small job overtakes larger ones, but
/// cannot starve them. Thread safe.
class JobQueue {
 public:
  /// Such jobs have their own queue and thread, because nothing overtakes a job that already runs.
  static bool is_very_long(size_t bytes) { return bytes > size_t{1} << 20; }

  void add(size_t bytes, std::function<void()> work);
  /// Must be called once for each add().
  void run_next();

 private:
  struct Waiting {
    size_t bytes;
    std::function<void()> work;
  };
  std::mutex mutex_;
  std::multimap<uint64_t, Waiting> waiting_;  ///< by progress_ at arrival plus size
  uint64_t progress_ = 0;                     ///< bytes run per waiting job, as in fair queueing
};

}  // namespace rallypoint::server::v3
