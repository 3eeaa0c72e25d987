// Counters of the client port, shared by its loops.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstdint>
#include <string_view>

namespace rallypoint::server {

/// The requests for /v2/keys, as etcd 3.5 counts them.
struct V2Counters {
  static constexpr std::array<std::string_view, 5> kMethods = {"GET", "HEAD", "PUT", "POST", "DELETE"};
  static constexpr int kFirstError = 400, kLastError = 599;
  struct OfMethod {
    std::atomic<uint64_t> received{0};
    std::array<std::atomic<uint64_t>, kLastError - kFirstError + 1> failed{};  ///< by HTTP status
  };

  /// Any other method counts as GET.
  OfMethod& of(std::string_view method) {
    return by_method[static_cast<size_t>(std::ranges::find(kMethods, method) - kMethods.begin()) %
                     kMethods.size()];
  }

  std::array<OfMethod, kMethods.size()> by_method;
  std::atomic<uint64_t> watches{0};
};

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
  V2Counters v2;
};

}  // namespace rallypoint::server
