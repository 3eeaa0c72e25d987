// Counters of the client port, shared by its loops.
#pragma once

#include <atomic>
#include <cstdint>

namespace rallypoint::server {

struct HttpCounters {
  std::atomic<uint64_t> connections{0};          ///< open now
  std::atomic<uint64_t> connections_refused{0};  ///< over the limit
  std::atomic<uint64_t> tls_handshakes{0}, tls_resumptions{0}, tls_failures{0};
  std::atomic<uint64_t> requests{0};
  std::atomic<uint64_t> bad_requests{0};  ///< malformed, too large, too slow
  std::atomic<uint64_t> bytes_received{0};
  std::atomic<uint64_t> bytes_sent{0};
  std::atomic<uint64_t> grpc_bytes_received{0};  ///< of these
  std::atomic<uint64_t> grpc_bytes_sent{0};
  std::atomic<uint64_t> healthy{0}, unhealthy{0};  ///< answers of /health
};

}  // namespace rallypoint::server
