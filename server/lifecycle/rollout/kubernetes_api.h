// KubernetesApi calls the API server of the cluster in whose pod this process runs, as the pod's service
// account. Only `rallypoint chart-rollout` uses it; a member never calls Kubernetes.
//
// Each call blocks, and has a connection of its own. One thread uses it at a time.
#pragma once

#include <boost/json/value.hpp>
#include <memory>
#include <string>

#include "client/net/tls_context.h"
#include "raft/base/status.h"

namespace rallypoint::server {

class KubernetesApi {
 public:
  /// FailedPrecondition outside a pod.
  static Result<KubernetesApi> of_this_pod();

  /// Returns the object that the server answers with. NotFound stands for the status 404, and Unavailable
  /// for any other failure.
  Result<boost::json::value> call(const std::string& method, const std::string& path);

 private:
  /// Returns all bytes of the answer.
  Result<std::string> exchange(const std::string& request);

  std::string host_;
  uint16_t port_ = 0;
  std::shared_ptr<net::TlsContext> tls_;
};

}  // namespace rallypoint::server
