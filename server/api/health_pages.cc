#include "server/api/health_pages.h"

#include <algorithm>
#include <boost/url/parse.hpp>
#include <boost/url/url_view.hpp>
#include <chrono>
#include <string>
#include <vector>

#include "raft/base/json_string.h"
#include "server/protocol/v2_json.h"
#include "server/rpc/net_loop.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

constexpr std::string_view kReadOnly = "GET, HEAD";
/// The node has not moved for so long: it hangs, most likely on its disk. As long as etcd waits for a request.
constexpr Duration kHangs = Duration::seconds(5);

/// The values of a parameter, which may come more than once.
std::vector<std::string> values_of(const HttpRequest& request, std::string_view name) {
  std::vector<std::string> values;
  if (const auto url = boost::urls::parse_origin_form(request.target))
    for (const auto& parameter : url->params())
      if (parameter.key == name) values.push_back(parameter.value);
  return values;
}

std::string why_not_local(const ClusterView& view) {
  if (view.active_at.us == 0) return "";  // it starts
  const Instant now{std::chrono::duration_cast<std::chrono::microseconds>(std::chrono::steady_clock::now().time_since_epoch()).count()};
  const Duration age = now - view.active_at;
  return age < kHangs ? "" : "the node loop has been blocked for " + std::to_string(age.us / 1'000'000) + " s; is its disk stuck?";
}
std::string why_not_corrupt(const ClusterView& view) {
  const bool raised = std::any_of(view.alarms.begin(), view.alarms.end(), [](const auto& alarm) { return alarm.type == etcdserverpb::CORRUPT; });
  return raised ? "alarm activated: CORRUPT" : "";
}
std::string why_no_member(const ClusterView& view) { return view.role == ViewRole::kLearner ? "not supported for learner" : ""; }

struct Check {
  std::string_view name;
  std::string (*problem)(const ClusterView&);  ///< empty = none
  bool is_of_life = false;
};
/// A member without a leader lives: a kubelet that killed it for that would help nobody.
constexpr Check kChecks[] = {{"data_corruption", why_not_corrupt},
                             {"serializable_read", why_not_local, true},
                             {"linearizable_read", why_not_healthy},
                             {"non_learner", why_no_member}};

}  // namespace

const std::string& alarm_name(int type) { return etcdserverpb::AlarmType_Name(static_cast<etcdserverpb::AlarmType>(type)); }

std::string why_not_healthy(const ClusterView& view) {
  if (std::string local = why_not_local(view); !local.empty()) return local;
  if (!view.unhealthy_reason.empty()) return view.unhealthy_reason;
  return view.has_leader() ? "" : "RAFT NO LEADER";
}

void HealthHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  const ClusterView view = backend_.cluster_view();
  const std::vector<std::string> excluded = values_of(request, "exclude"), serializable = values_of(request, "serializable");
  std::string reason;
  for (const ClusterView::Alarm& alarm : view.alarms) {
    const std::string& name = alarm_name(alarm.type);
    if (reason.empty() && std::find(excluded.begin(), excluded.end(), name) == excluded.end()) reason = "ALARM " + name;
  }
  if (reason.empty()) reason = !serializable.empty() && serializable.front() == "true" ? why_not_local(view) : why_not_healthy(view);
  (reason.empty() ? counters_.healthy : counters_.unhealthy).fetch_add(1, std::memory_order_relaxed);
  std::string& body = responder.scratch();
  body += reason.empty() ? R"({"health":"true","reason":)" : R"({"health":"false","reason":)";
  append_json_string(body, reason);
  body += '}';
  responder.respond(ResponseHead(reason.empty() ? 200 : 503, "application/json"), body);
}

void ProbeHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  const std::string_view wanted = request.path.size() > path_.size() ? request.path.substr(path_.size() + 1) : "";
  const ClusterView view = backend_.cluster_view();
  const std::vector<std::string> excluded = values_of(request, "exclude");
  std::string lines;
  bool all_ok = true, any = false;
  for (const Check& check : kChecks) {
    if (kind_ == Kind::kLive && !check.is_of_life) continue;
    if (wanted.empty() ? std::find(excluded.begin(), excluded.end(), check.name) != excluded.end() : check.name != wanted) continue;
    any = true;
    std::string problem = check.problem(view);
    // Such a member lives, but it refuses serializable reads.
    if (problem.empty() && check.is_of_life && kind_ != Kind::kLive && backend_.is_catching_up()) problem = "this member is catching up";
    all_ok = all_ok && problem.empty();
    lines += (problem.empty() ? "[+]" : "[-]") + std::string(check.name) + (problem.empty() ? " ok\n" : " failed: " + problem + "\n");
  }
  if (!wanted.empty() && !any) return respond_text(responder, 404, "404 page not found\n");
  if (!all_ok) return respond_text(responder, 503, view.advice.empty() ? lines : lines + view.advice + "\n");
  respond_text(responder, 200, values_of(request, "verbose").empty() ? "ok\n" : lines + "ok\n");
}

}  // namespace rallypoint::server
