// What became of a method's calls, for /metrics: the grpc_server_* series that etcd's dashboards and alerts read. Calls by
// the JSON gateway are among them, as etcd's gateway is a gRPC client itself.
#pragma once

#include <array>
#include <atomic>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <utility>
#include <variant>

#include "raft/base/status.h"
#include "server/common/obs/histogram.h"
#include "server/clients/rpc/requester.h"

namespace rallypoint::server {

/// gRPC has no word for an outcome that nobody knows.
inline size_t on_the_wire(Code code) { return static_cast<size_t>(code == Code::kOutcomeUnknown ? Code::kUnavailable : code); }

/// A call that has ended.
struct EndedCall {
  const Requester* requester = nullptr;
  std::string_view request_start;  ///< the first bytes of its message
  size_t request_bytes = 0;
  Call write;                      ///< empty unless it has submitted one
  bool is_range = false, is_read_only_txn = false;
  Code code = Code::kOk;
  Instant at;
  Duration took;  ///< since its message was complete
};

/// Of one method; written by all net loops. Messages are counted of streams only: a call without has one each way.
struct RpcCounts {
  static constexpr size_t kCodes = 17;
  std::atomic<uint64_t> started{0}, received{0}, sent{0};
  std::array<std::atomic<uint64_t>, kCodes> ended{};  ///< by gRPC's status code
  bool is_timed = false;  ///< --metrics extensive, and the call is not held: waiting for others is not slow. Set before the first call
  Histogram took;

  /// Set before the first call, if the method has one request and does not wait by design. Only then are the next ones used.
  std::function<void(const EndedCall&)> on_slow_call;
  Duration slow_after;
  HistogramsBySuccess answers, read_only_txns;  ///< A call is in one of them.
};

/// One call: it ends once, whatever is said later.
class CountedCall {
 public:
  void begin(RpcCounts& counts) {
    counts_ = &counts;
    counts.started.fetch_add(1, std::memory_order_relaxed);
    if (counts.is_timed) began_ = now();
  }
  /// Call it before the handler gets the message. `requester` must live until end().
  void on_message(const Requester& requester, std::string_view message) {
    if (counts_ == nullptr || !counts_->on_slow_call) return;
    call_.requester = &requester;
    call_.request_start = {request_start_.data(), message.copy(request_start_.data(), request_start_.size())};
    call_.request_bytes = message.size();
    call_.at = now();
  }
  void on_submit(const Request& request) {
    if (const auto* read = std::get_if<V3Read>(&request)) {
      call_.is_range = read->kind == V3Read::Kind::kRange;
      call_.is_read_only_txn = read->kind == V3Read::Kind::kTxn;
    } else if (const auto* write = std::get_if<V3Write>(&request)) {
      call_.write = write->call;
    } else if (const auto* rally = std::get_if<RallyCall>(&request)) {
      call_.write = rally->call;
    }
  }
  void end(Code code) {
    RpcCounts* const counts = std::exchange(counts_, nullptr);
    if (counts == nullptr) return;
    counts->ended[on_the_wire(code)].fetch_add(1, std::memory_order_relaxed);
    if (!counts->is_timed && call_.requester == nullptr) return;
    const Instant ended = now();
    if (counts->is_timed) counts->took.add(ended - began_);
    if (call_.requester == nullptr) return;
    call_.code = code;
    call_.took = ended - std::exchange(call_.at, ended);
    (call_.is_read_only_txn ? counts->read_only_txns : counts->answers)[code == Code::kOk].add(call_.took);
    if (call_.took > counts->slow_after) counts->on_slow_call(call_);
  }

  static Instant now() { return {std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::steady_clock::now().time_since_epoch()).count()}; }

 private:
  RpcCounts* counts_ = nullptr;
  Instant began_;
  EndedCall call_;  ///< Until end(), its time is that of the message.
  /// The message is gone when the call turns out slow. Encoders put the key first, and the log cuts it anyway.
  std::array<char, 160> request_start_;
};

}  // namespace rallypoint::server
