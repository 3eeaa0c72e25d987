// Every bound of a gRPC connection, with its reason. Memory has its own rule (server/common/protocol/memory_account.h).
#pragma once

#include <cstddef>
#include <cstdint>

#include "raft/base/option_defaults.h"
#include "raft/base/units.h"

namespace rallypoint::server {

struct GrpcLimits {
  /// One request message. etcd: max-request-bytes and 512 KiB for what is around it. Beyond: ResourceExhausted.
  size_t message_bytes_max = option_defaults::kMaxRequestBytes + (512 << 10);
  /// RPCs at a time on one connection; a client that wants more waits, as the protocol has it.
  uint32_t streams_max = option_defaults::kMaxConcurrentStreams;
  /// Names and values of one request's headers together. Ours are below 1 KiB; more is an attack. Beyond: the stream is reset.
  size_t header_bytes_max = 64 << 10;
  /// Requests other than gRPC that are served at a time, without watches and others that wait for clients. The size of their
  /// answers is not known before. Beyond: the next one waits.
  size_t short_http_requests_max = 128;
  /// Bytes handed to the socket at a time: what a new small answer may have to wait behind.
  size_t output_bytes_max = 256 << 10;
  /// Headers and resets that wait for a full socket. No window limits them (CVE-2019-9514). Beyond: the client's input is not read.
  size_t queued_frames_max = 20'000;
  /// Streams that the client resets, at once and in the long run (CVE-2023-44487). Beyond: its input is read more slowly.
  uint32_t resets_burst_max = 20'000;
  uint32_t resets_per_second_max = 10'000;
  /// A client whose deadlines are shorter than this calls again before its last call was executed. Each such call that
  /// fails pauses the connection's input, up to a total that no lease or heartbeat notices.
  Duration short_deadline = Duration::millis(2);
  Duration short_deadline_pause = Duration::millis(1);
  Duration pause_max = Duration::millis(100);
  /// Settings, and pings without a call or data in between. Beyond: the connection is closed.
  uint32_t controls_per_second_max = 3000;
  /// Receive windows: large, so that a client's packed calls never wait for an update.
  uint32_t stream_window_bytes = 1 << 20;
  int32_t connection_window_bytes = 16 << 20;
};

}  // namespace rallypoint::server
