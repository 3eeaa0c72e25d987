#include "server/clients/api/health_pages.h"

#include <algorithm>
#include <boost/url/parse.hpp>
#include <boost/url/url_view.hpp>
#include <chrono>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/json_string.h"
#include "server/clients/api/text.h"
#include "server/common/protocol/v2_json.h"
#include "server/clients/rpc/net_loop.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::server {
namespace {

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

struct HealthCheck {
  std::string_view name;
  std::string (*problem)(const ClusterView&);  ///< empty = none
  bool is_of_life = false;
  bool reads = false;  ///< if the view shows no problem, a read decides
};
/// A member without a leader lives: a kubelet that killed it for that would help nobody.
constexpr HealthCheck kChecks[] = {{"data_corruption", why_not_corrupt},
                             {"serializable_read", why_not_local, true},
                             {"linearizable_read", why_not_healthy, false, true},
                             {"non_learner", why_no_member}};

/// The linearizable read of one probe.
class ProbeRead final : public Exchange {
 public:
  /// Must answer the request. `problem` is empty if the read has succeeded.
  using Done = std::function<void(const std::string& problem)>;

  ProbeRead(Responder& responder, Done done) : responder_(responder), done_(std::move(done)) {}

  static void start(Responder& responder, Done done) {
    auto owned = std::make_unique<ProbeRead>(responder, std::move(done));
    ProbeRead& read = *owned;
    responder.keep(std::move(owned));
    read.call_ = responder.new_call();
    responder.submit(V3Read{read.call_, V3Read::Kind::kAuthBarrier, nullptr, true, kProbeReadTimeout});
    responder.wake_after(kProbeReadTimeout);  // A blocked node loop does not time the read out.
  }

  void on_reply(Reply&& reply) override {
    const auto* status = std::get_if<Status>(&reply.body);
    done_(status == nullptr || status->is_ok() ? "" : "a read has failed (" + status->message() + "); check the links between this member and the others");
  }
  void on_wake() override {
    on_gone();
    done_("a read has got no answer from the node loop; check this member's disk and load");
  }
  void on_gone() override { responder_.submit(CancelCall{call_}); }

 private:
  Responder& responder_;
  const Done done_;
  Call call_;
};

struct CheckResult {
  std::string_view name;
  std::string problem;
};

void respond_with_checks(Responder& responder, const std::vector<CheckResult>& results, const std::string& advice, bool is_verbose) {
  std::string lines;
  bool all_ok = true;
  for (const auto& [name, problem] : results) {
    all_ok = all_ok && problem.empty();
    lines += (problem.empty() ? "[+]" : "[-]") + std::string(name) + (problem.empty() ? " ok\n" : " failed: " + problem + "\n");
  }
  if (!all_ok) return respond_text(responder, 503, advice.empty() ? lines : lines + advice + "\n");
  respond_text(responder, 200, is_verbose ? lines + "ok\n" : "ok\n");
}

}  // namespace

const std::string& alarm_name(int type) { return etcdserverpb::AlarmType_Name(static_cast<etcdserverpb::AlarmType>(type)); }

std::string why_not_healthy(const ClusterView& view) {
  if (std::string local = why_not_local(view); !local.empty()) return local;
  if (!view.unhealthy_reason.empty()) return view.unhealthy_reason;
  if (!view.has_leader()) return "RAFT NO LEADER";
  // A start ends a moment after the registration, so the probe's own read decides meanwhile.
  return view.service.is_starting() ? "" : describe(view.service.freshness);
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
  const bool is_local = !serializable.empty() && serializable.front() == "true";
  if (reason.empty()) reason = is_local ? why_not_local(view) : why_not_healthy(view);
  const auto answer = [this, &responder](const std::string& problem) {
    (problem.empty() ? counters_.healthy : counters_.unhealthy).fetch_add(1, std::memory_order_relaxed);
    std::string& body = responder.scratch();
    body += problem.empty() ? R"({"health":"true","reason":)" : R"({"health":"false","reason":)";
    append_json_string(body, problem);
    body += '}';
    responder.respond(ResponseHead(problem.empty() ? 200 : 503, "application/json"), body);
  };
  if (is_local || !reason.empty()) return answer(reason);
  ProbeRead::start(responder, answer);
}

void ProbeHandler::handle(const HttpRequest& request, Responder& responder) const {
  if (!request.is_get()) return respond_method_not_allowed(responder, kReadOnly);
  const std::string_view wanted = request.path.size() > path_.size() ? request.path.substr(path_.size() + 1) : "";
  const ClusterView view = backend_.cluster_view();
  const std::vector<std::string> excluded = values_of(request, "exclude");
  std::vector<CheckResult> results;
  std::optional<size_t> awaits_read;  // an index into `results`
  for (const HealthCheck& check : kChecks) {
    if (kind_ == Kind::kLive && !check.is_of_life) continue;
    if (wanted.empty() ? std::find(excluded.begin(), excluded.end(), check.name) != excluded.end() : check.name != wanted) continue;
    std::string problem = check.problem(view);
    // Such a member lives, but it refuses serializable reads.
    if (problem.empty() && check.is_of_life && kind_ != Kind::kLive && backend_.is_catching_up()) problem = "this member is catching up";
    if (problem.empty() && check.reads) awaits_read = results.size();
    results.push_back({check.name, std::move(problem)});
  }
  if (!wanted.empty() && results.empty()) return respond_text(responder, 404, "404 page not found\n");
  const bool is_verbose = !values_of(request, "verbose").empty();
  // A failed check may name a more specific problem.
  std::string advice = describe(view.service.freshness);
  if (std::ranges::count(results, advice, &CheckResult::problem) != 0) advice.clear();
  advice += (advice.empty() || view.advice.empty() ? "" : "\n") + view.advice;
  if (!awaits_read) return respond_with_checks(responder, results, advice, is_verbose);
  ProbeRead::start(responder, [&responder, results = std::move(results), index = *awaits_read, advice, is_verbose](const std::string& problem) mutable {
    results[index].problem = problem;
    respond_with_checks(responder, results, advice, is_verbose);
  });
}

}  // namespace rallypoint::server
