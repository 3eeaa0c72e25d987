// Every bound of the client port, with its reason. Tests make the times short.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/liveness.h"
#include "raft/base/option_defaults.h"
#include "server/clients/rpc/web_guard.h"

namespace rallypoint::server {

/// Whether a request's target is a method of the JSON gateway (server/clients/api/services.cc).
inline bool is_gateway(std::string_view target) { return target.starts_with("/v3") || target.starts_with("/rallypoint/"); }

inline constexpr const char* kReceivingPoolIsFull = "too many large requests are being received; try again later";

struct HttpLimits {
  using Millis = std::chrono::milliseconds;

  /// Request line, headers, chunk size lines and trailers together. Torch's are below 1 KiB; more than this is an attack. Beyond: 431.
  uint32_t header_bytes_max = 64 << 10;
  /// Each chunk of a body raises that limit by this much, so that a body may come in chunks of any size.
  uint32_t chunk_line_bytes = 32;
  /// One request's body, as etcd's max-request-bytes. Beyond: 413.
  uint64_t body_bytes_max = option_defaults::kMaxRequestBytes;
  /// The same of the JSON gateway: a request of that size in JSON, whose base64 takes a third more. Beyond: 413.
  uint64_t gateway_body_bytes_max = 4 << 20;
  /// Bytes that a client may send ahead of the answer (pipelining). Beyond: not read until it is answered.
  size_t ahead_bytes_max = 64 << 10;
  /// Bytes of a streaming watch that wait for a slow client. Beyond: the stream ends after them; the client comes back
  /// with the index it has seen last.
  size_t stream_bytes_max = 8 << 20;
  /// Calls and requests at a time on one HTTP/2 connection. Beyond: the client waits, as the protocol has it.
  uint32_t streams_max = option_defaults::kMaxConcurrentStreams;
  /// Silence of a gRPC client after which it is pinged (0 = never), and how long its answer may take.
  Millis keepalive_interval{option_defaults::kGrpcKeepaliveInterval.us / 1000};
  Millis keepalive_timeout{option_defaults::kGrpcKeepaliveTimeout.us / 1000};
  /// The same of a client that has a held call (RpcMethod::held). raft/base/liveness.h has the reasons.
  Millis held_interval{liveness::kServerPingInterval.us / 1000};
  Millis held_timeout{liveness::kServerPingTimeout.us / 1000};
  /// The node has stood still for so long, as with a disk that is stuck: clients are sent away, since their calls and streams would
  /// be silent here, and other members serve them.
  Millis hang_time{liveness::kNodeHang.us / 1000};
  /// Open client connections per node. Beyond: 503 and close.
  size_t connections_max = option_defaults::kMaxClientConnections;
  /// A connection whose descriptor has this number or a higher one gets the same answer (raft/base/descriptor_shares.h).
  uint64_t descriptors_end = UINT64_MAX;
  /// The pages of listen-metrics-urls are served by so many more, so that a full node can be watched. Connections.
  uint64_t status_connections_extra = 16;
  WebGuard web;

  /// From the first byte of a request to the end of its headers: half-open sockets and slow attackers.
  Millis header_timeout{30'000};
  /// From the end of the headers to the end of the body.
  Millis body_timeout{60'000};
  /// Between requests. Python's pools keep connections for the whole life of a job, so: long.
  Millis idle_timeout{1'800'000};
  /// No byte of the answer taken for so long.
  Millis write_timeout{60'000};
  /// After the last answer, for the client's half of the close.
  Millis linger_timeout{2'000};
  /// After a refusal so much is still read, so that a client that is sending sees the answer; then the connection is
  /// cut, whoever goes on. Bytes.
  size_t linger_bytes_max = 8 << 20;
  /// How often the above are looked at; they are this exact.
  Millis tick{liveness::kServerTick.us / 1000};
  /// False: the clock ends nothing, neither by the above nor at a call's deadline. Only HttpServer::pass() lets time pass, so that
  /// tests need not wait for it.
  bool clock_ticks = true;
};

}  // namespace rallypoint::server
