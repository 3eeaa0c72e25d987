#include "server/lifecycle/startup/lifecycle_context.h"

#include <algorithm>

#include "server/common/obs/logging.h"

namespace rallypoint::server {

bool NodeNews::take_query(const pb::JoinRequest& query, const pb::ClusterAnswer& own) {
  for (const std::string& url : query.guest_urls())
    if (guests.size() < kCallerUrlsMax && std::ranges::count(guests, url) == 0 && Url::parse(url).is_ok())
      guests.push_back(url);
  return query.has_member() && own.leader() != 0 && own.leader() == own.self().id() &&
         (query.cluster_id() == 0 || query.cluster_id() == own.cluster_id());
}

LifecycleVerdict LifecycleContext::restart_after(std::function<Status()> next) {
  change = std::move(next);
  return {LifecycleVerdict::Kind::kRestart};
}

void LifecycleContext::log_advice(const std::string& line, bool is_normal) {
  if (std::exchange(logged_advice, line) != line && !line.empty())
    log(is_normal ? LogLevel::kInfo : LogLevel::kWarning, line);
}

bool LifecycleContext::has_request() const {
  const Result<bool> exists = fs.exists(dir + "/" + kRecoverFile);
  return exists.is_ok() && *exists;
}

}  // namespace rallypoint::server
