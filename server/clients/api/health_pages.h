// /health, /livez and /readyz, as etcd 3.6 has them: for load balancers, and for Kubernetes, whose probes name single checks
// (/readyz/linearizable_read) or leave some out (?exclude=non_learner). Stateless; any net loop.
//
// A member can hear its leader and still serve nothing, for example behind a firewall that drops what it sends. So a probe that
// finds no other fault makes a linearizable read. It reads no key, so it needs no rights, and concurrent probes share a read index.
#pragma once

#include <string>
#include <string_view>

#include "server/clients/rpc/exchange.h"

namespace rallypoint::server {

struct HttpCounters;

/// A probe fails if its read takes longer. It is below the timeout of the chart's readiness probe, so that the kubelet gets the reason.
inline constexpr Duration kProbeReadTimeout = Duration::millis(1500);

/// Can this member serve? JSON. ?serializable=true: with what it has itself, leader or not; ?exclude=NOSPACE: whatever that
/// alarm says.
class HealthHandler final : public Handler {
 public:
  HealthHandler(const Backend& backend, HttpCounters& counters) : backend_(backend), counters_(counters) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
  HttpCounters& counters_;
};

/// live: does the process work? ready: should it be sent requests? Text, a line for each check that failed; with ?verbose for
/// all of them.
class ProbeHandler final : public Handler {
 public:
  enum class Kind { kLive, kReady };
  /// `path`: where it is; single checks are below it.
  ProbeHandler(const Backend& backend, Kind kind, std::string_view path) : backend_(backend), kind_(kind), path_(path) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
  Kind kind_;
  std::string_view path_;
};

/// "NOSPACE", of an etcdserverpb::AlarmType.
const std::string& alarm_name(int type);
/// Empty if the view shows no reason why this member could not serve.
std::string why_not_healthy(const ClusterView& view);

}  // namespace rallypoint::server
