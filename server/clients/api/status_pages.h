// What people and their tools look at: /version, /metrics, /debug/vars and the front page; /health is in health_pages.h.
// Stateless; any net loop. Source of the formats: etcd 3.4 to 3.6 as observed.
#pragma once

#include "server/clients/rpc/exchange.h"

namespace rallypoint::server {

class RpcTable;
struct HttpCounters;

class VersionHandler final : public Handler {
 public:
  explicit VersionHandler(std::string etcd_version) : etcd_version_(std::move(etcd_version)) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const std::string etcd_version_;
};

class MetricsHandler final : public Handler {
 public:
  enum class Scope : uint8_t { kOfCaller, kPublic };  ///< The public series name no job, user or key.
  MetricsHandler(const Backend& backend, const HttpCounters& counters, const RpcTable& rpcs, std::string etcd_version, Scope scope)
      : backend_(backend), counters_(counters), rpcs_(rpcs), etcd_version_(std::move(etcd_version)), scope_(scope) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
  const HttpCounters& counters_;
  const RpcTable& rpcs_;
  const std::string etcd_version_;
  const Scope scope_;
};

/// etcd's variables, without those of Go's runtime. The command line is left out, because it may contain secrets.
class DebugVarsHandler final : public Handler {
 public:
  explicit DebugVarsHandler(const Backend& backend) : backend_(backend) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
};

/// Stands for an API that an option has closed. The status is 404, as in etcd, and the text names the option.
class ClosedHandler final : public Handler {
 public:
  explicit ClosedHandler(std::string_view why) : why_(why) {}
  void handle(const HttpRequest&, Responder& responder) const override { respond_text(responder, 404, why_); }

 private:
  const std::string why_;
};

/// What nobody else serves: 404, or the way to the clean path. A client whose endpoint ends in a slash asks for //v2/keys.
class ElsewhereHandler final : public Handler {
 public:
  void handle(const HttpRequest& request, Responder& responder) const override;
};

class FrontPageHandler final : public Handler {
 public:
  FrontPageHandler(const Backend& backend, bool serves_v2, std::string etcd_version)
      : backend_(backend), serves_v2_(serves_v2), etcd_version_(std::move(etcd_version)) {}
  void handle(const HttpRequest& request, Responder& responder) const override;

 private:
  const Backend& backend_;
  const bool serves_v2_;
  const std::string etcd_version_;
};

}  // namespace rallypoint::server
