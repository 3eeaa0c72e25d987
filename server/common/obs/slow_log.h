// SlowLog writes the warnings about slow requests, with the message texts and field names of etcd, which
// alerts match. A line has keys and names, cut to a length, and never a value or a password.
//
// Each of the two messages has a budget of lines, because an overloaded member makes every request slow. The
// next line says how many were left out. Thread safe. Callers compare with the thresholds first, so a fast
// request takes no lock.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>

#include "raft/base/units.h"

namespace google::protobuf {
class Descriptor;
}

namespace rallypoint::server {

/// What a request is about. Both are cut after kKeyBytesMax.
struct RequestSubject {
  static constexpr size_t kKeyBytesMax = 128;
  std::string key;  ///< the first key, or the name of a job, lock, user or role, or the id of a lease
  std::string range_end;

  static RequestSubject of_key(std::string_view key);
  /// `message` is an encoded request, or only its beginning.
  static RequestSubject of_message(const google::protobuf::Descriptor& type, std::string_view message);
};

struct SlowRequest {
  std::string method;
  RequestSubject subject;
  size_t bytes = 0;
  std::string user;    ///< empty without authentication
  std::string remote;  ///< the client's address, or the member that has got the request
  std::string code;
};

class SlowLog {
 public:
  /// So many lines of a message may come at once. After that, one may come in each kLineInterval.
  static constexpr int64_t kBurstLines = 10;
  static constexpr Duration kLineInterval = Duration::seconds(1);
  /// It is called only if a line is written.
  using Describe = std::function<SlowRequest()>;
  /// The sink and the token of a write's call (server/common/protocol/api.h).
  using WriteId = std::pair<const void*, uint64_t>;

  SlowLog(Duration apply_time_max, Duration request_time_max)
      : apply_threshold(apply_time_max), request_threshold(request_time_max) {}

  /// For a request that took longer than apply_threshold to execute. `prefix` is etcd's word for a read.
  void log_apply(Instant now, Duration took, std::string_view prefix, const Describe& describe);
  /// Logs a call that took longer than request_threshold, or whose write was noted as slow.
  void on_call_ended(Instant now, Duration took, WriteId write, const Describe& describe);
  /// Makes the write's call get a line too, because only its net loop knows the client's address.
  void note_slow_write(WriteId write);
  /// Reports the lines that were left out if no further line has come. Call it about once a second.
  void tick(Instant now);

  const Duration apply_threshold;
  const Duration request_threshold;

 private:
  struct Budget {
    Instant paid_at;  ///< From then on, a whole burst may come again.
    uint64_t left_out = 0;
  };
  /// False if the line must be left out. Otherwise it moves the budget's count to `left_out`.
  bool take_line(Budget& budget, Instant now, uint64_t& left_out);

  std::mutex mutex_;  ///< It guards all that follows.
  Budget applies_, calls_;
  std::array<WriteId, kBurstLines> slow_writes_ = {};  ///< A new one replaces the oldest.
  size_t slow_write_count_ = 0;
};

}  // namespace rallypoint::server
