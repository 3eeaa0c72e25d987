// GrpcCall: one RPC on a gRPC connection: its half received message, its answers that wait to be sent, its end.
// It also carries the stream of an Http2Request.
// Owned by its connection's GrpcCore; the net loop's thread only.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "server/clients/rpc/output_queue.h"
#include "server/clients/rpc/rpc.h"
#include "server/clients/rpc/stall_detector.h"

namespace rallypoint::server {

class GrpcCore;

class GrpcCall final : public Rpc {
 public:
  GrpcCall(GrpcCore& core, int32_t stream) : core_(core), stream_(stream) {}

  void send(const Bytes& message, std::string_view own_part) override { queue_message(message, own_part, false); }
  void send_exclusive(const Bytes& message) override { queue_message(message, {}, true); }
  void finish(Status status) override;
  [[nodiscard]] size_t queued_bytes() const override { return out_.size(); }
  [[nodiscard]] bool is_backed_up() const override { return backed_up_; }
  Call call() override;
  Call new_call() override;
  void submit(Request&& request) override;
  [[nodiscard]] std::string_view metadata(std::string_view name) const override;
  [[nodiscard]] Duration time_left() const override;
  void wake_after(Duration delay) override;
  [[nodiscard]] ReturningCalls* returning_calls() override;
  void divert_client() override;
  void finish_unprocessed(Status status) override;
  [[nodiscard]] Instant now() const override;
  Backend& backend() override;
  [[nodiscard]] const ClientPeer& peer() const override;
  [[nodiscard]] Account account() const override;
  [[nodiscard]] bool is_from_foreign_page() const override { return is_from_foreign_page_; }

 private:
  friend class GrpcCore;
  friend class Http2Request;

  void queue_message(const Bytes& message, std::string_view own_part, bool is_exclusive);
  /// Adds bytes to the answer. The second part is copied. See OutputQueue::append().
  void queue(const Bytes& shared, std::string_view own_part, bool is_exclusive = false);

  GrpcCore& core_;
  const int32_t stream_;
  const RpcMethod* method_ = nullptr;
  CountedCall counted_;
  ClientMeter meter_;
  std::unique_ptr<RpcHandler> handler_;

  // the request
  std::string path_;
  std::vector<std::pair<std::string, std::string>> metadata_;
  size_t header_bytes_ = 0;  ///< that came
  Charge header_charge_{account(), Pool::kReceiving};
  Charge in_charge_{account(), Pool::kReceiving};
  Charge request_charge_{account(), Pool::kWaiting};  ///< of its only message, once that is complete
  bool is_post_ = false;
  bool is_grpc_ = false;
  bool is_http_ = false;  ///< its handler is an Http2Request
  bool is_from_foreign_page_ = false;
  bool timeout_is_malformed_ = false;
  bool has_short_deadline_ = false;  ///< see GrpcLimits::short_deadline
  Instant deadline_;        ///< 0 = none
  Instant wake_at_;         ///< 0 = none
  std::string in_;          ///< of a message that has not arrived whole
  size_t unconsumed_ = 0;   ///< bytes that the client's windows are still short of
  bool held_ = false;       ///< waits for the client to read
  bool message_seen_ = false;
  bool half_closed_ = false;

  // the answer: messages with their prefixes
  OutputQueue out_;
  Charge out_charge_{account(), Pool::kAnswers};
  StallDetector stall_;
  bool responded_ = false;  ///< the response head is submitted
  bool deferred_ = false;   ///< the connection waits for data
  bool finished_ = false;
  bool backed_up_ = false;  ///< went over the high water mark; on_writable is due when it falls below the low one
  Status status_;

  uint64_t token_ = 0;      ///< of the backend's call; 0 = none
};

}  // namespace rallypoint::server
