#include "server/lifecycle/rollout/rollout_command.h"

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <thread>
#include <utility>

#include "server/clients/rpc/early_listen.h"
#include "server/lifecycle/rollout/kubernetes_api.h"

namespace rallypoint::server {
namespace {

constexpr auto kRolloutPause = std::chrono::seconds(1);

struct RolloutPod {
  std::string name;
  bool is_ready = false;
  bool is_outdated = false;
  bool is_stopping = false;
  /// Kubernetes writes times in UTC with a fixed width, so they sort as texts.
  std::string created_at;
  std::string changed_at;  ///< The pod has been ready, or not, since this time.
};

/// Returns null if `object` has nothing at this JSON pointer.
boost::json::value json_at(const boost::json::value& object, std::string_view pointer) {
  boost::system::error_code error;
  const boost::json::value* found = object.find_pointer(pointer, error);
  return found != nullptr ? *found : boost::json::value();
}

RolloutPod read_rollout_pod(std::string name, const boost::json::value& pod, const boost::json::value& set) {
  const auto text_at = [](const boost::json::value& object, std::string_view pointer) {
    const boost::json::value found = json_at(object, pointer);
    return found.is_string() ? std::string(found.get_string()) : std::string();
  };
  boost::json::value readiness;
  if (const boost::json::value conditions = json_at(pod, "/status/conditions"); conditions.is_array())
    for (const boost::json::value& condition : conditions.get_array())
      if (json_at(condition, "/type") == "Ready") readiness = condition;
  const bool is_stopping = !json_at(pod, "/metadata/deletionTimestamp").is_null();
  return {.name = std::move(name),
          .is_ready = !is_stopping && json_at(readiness, "/status") == "True",
          .is_outdated = json_at(pod, "/metadata/labels/controller-revision-hash") !=
                         json_at(set, "/status/updateRevision"),
          .is_stopping = is_stopping,
          .created_at = text_at(pod, "/metadata/creationTimestamp"),
          .changed_at = text_at(readiness, "/lastTransitionTime")};
}

/// A new pod that is not ready may show that the template is bad. It must not spread to a pod that has failed
/// later, which may well come back by itself.
bool has_failed_beside_new_pod(const RolloutPod& pod, const std::vector<RolloutPod>& pods) {
  return std::ranges::any_of(pods, [&](const RolloutPod& other) {
    return !other.is_outdated && !other.is_ready && !other.created_at.empty() &&
           other.created_at < pod.changed_at;
  });
}

class ChartRollout {
 public:
  ChartRollout(KubernetesApi api, const std::string& space, const std::string& name)
      : api_(std::move(api)),
        name_(name),
        set_path_("/apis/apps/v1/namespaces/" + space + "/statefulsets/" + name),
        pods_path_("/api/v1/namespaces/" + space + "/pods/") {}

  /// Deletes at most one pod. Returns true when nothing is left to do.
  Result<bool> advance() {
    const Result<boost::json::value> set = api_.call("GET", set_path_);
    if (!set.is_ok()) return set.status();
    // A later upgrade has given the pods back to Kubernetes.
    if (json_at(*set, "/spec/updateStrategy/type") != "OnDelete") return true;
    // Until the controller has seen the upgrade, the status names the old template as the new one.
    if (json_at(*set, "/status/observedGeneration") != json_at(*set, "/metadata/generation")) return false;
    const Result<std::vector<RolloutPod>> pods = read_pods(*set);
    if (!pods.is_ok()) return pods.status();

    const auto down = std::ranges::find(*pods, false, &RolloutPod::is_ready);
    const bool are_all_ready = down == pods->end();
    // An upgrade that changes no pod does not wait for a member that is down.
    has_found_outdated_ |= std::ranges::any_of(*pods, &RolloutPod::is_outdated);
    if (!has_found_outdated_) return true;
    for (const RolloutPod& pod : *pods) {
      if (!pod.is_outdated || pod.is_stopping || (pod.is_ready && !are_all_ready)) continue;
      if (has_failed_beside_new_pod(pod, *pods)) continue;
      report("replacing " + pod.name);
      RALLY_RETURN_IF_ERROR(api_.call("DELETE", pods_path_ + pod.name).status());
      return false;
    }
    if (!are_all_ready) report("waiting until " + down->name + " is ready");
    return are_all_ready;
  }

 private:
  /// The highest comes first. A missing pod is neither ready nor outdated.
  Result<std::vector<RolloutPod>> read_pods(const boost::json::value& set) {
    const boost::json::value replicas = json_at(set, "/spec/replicas");
    std::vector<RolloutPod> pods;
    for (int64_t ordinal = replicas.is_int64() ? replicas.get_int64() : 0; ordinal-- > 0;) {
      const std::string name = name_ + "-" + std::to_string(ordinal);
      const Result<boost::json::value> pod = api_.call("GET", pods_path_ + name);
      if (!pod.is_ok() && pod.status().code() != Code::kNotFound) return pod.status();
      pods.push_back(pod.is_ok() ? read_rollout_pod(name, *pod, set) : RolloutPod{.name = name});
    }
    return pods;
  }

  void report(const std::string& text) {
    if (std::exchange(last_report_, text) != text) std::fprintf(stderr, "%s\n", text.c_str());
  }

  KubernetesApi api_;
  const std::string name_;
  const std::string set_path_;
  const std::string pods_path_;
  bool has_found_outdated_ = false;
  std::string last_report_;
};

/// It has no time limit: if Helm gives up, the upgrade still goes on when the member is back.
Status roll_out_chart(const std::vector<std::string>& arguments) {
  if (arguments.size() != 3)
    return Status::invalid_argument(
        "it takes a namespace and a StatefulSet, and only the Helm chart runs it");
  Result<KubernetesApi> api = KubernetesApi::of_this_pod();
  if (!api.is_ok()) return api.status();
  ChartRollout rollout(std::move(*api), arguments[1], arguments[2]);
  for (;; std::this_thread::sleep_for(kRolloutPause))
    if (const Result<bool> is_done = rollout.advance(); !is_done.is_ok() || *is_done) return is_done.status();
}

}  // namespace

std::optional<int> run_rollout_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || arguments[0] != "chart-rollout") return std::nullopt;
  close_early_listeners();
  const Status status = roll_out_chart(arguments);
  if (!status.is_ok()) std::fprintf(stderr, "rallypoint chart-rollout: %s\n", status.message().c_str());
  return status.is_ok() ? 0 : 1;
}

}  // namespace rallypoint::server
