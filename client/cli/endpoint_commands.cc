// endpoint status, health, hashkv; defrag, alarm, move-leader: what is asked of members one by one.
#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include <chrono>
#include <thread>

#include "client/cli/command.h"
#include "client/cli/member_choice.h"
#include "client/cli/options.h"
#include "client/cli/outage.h"
#include "client/cli/text.h"
#include "raft/base/shell_word.h"

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::AlarmResponse;
using etcdserverpb::HashKVResponse;
using etcdserverpb::StatusResponse;

/// One answer per endpoint, asked at the same time, so that a dead one costs its time-out once.
template <class M>
std::vector<Result<typename M::Response>> ask_each(Context& c, const std::vector<std::string>& endpoints, const M& method, const typename M::Request& request) {
  std::vector<Result<typename M::Response>> answers(endpoints.size(), Status::unavailable("not asked"));
  std::vector<std::thread> threads;
  for (size_t i = 0; i < endpoints.size(); ++i)
    threads.emplace_back([&, i] {
      const auto session = c.session_to(endpoints[i]);
      if constexpr (std::is_same_v<typename M::Response, StatusResponse>) answers[i] = c.ask_status(*session, {endpoints[i]}, method);
      else answers[i] = session->call(method, request);
    });
  for (std::thread& thread : threads) thread.join();
  return answers;
}

std::shared_ptr<bool> add_cluster_flag(CLI::App& app) {
  auto cluster = std::make_shared<bool>(false);
  app.add_flag("--cluster", *cluster, "Use all members instead of only --endpoints.");
  return cluster;
}

Outcome some_failed(const Context& c, bool any) {
  if (!any) return {};
  return with_outage(c, {kExitError, {}, fmt::format("Some members failed; the reasons are above. `rallypoint status --endpoints={}` shows all members.", shell_word(fmt::to_string(fmt::join(c.global.endpoints, ","))))});
}

Run declare_status_of_each(CLI::App& app) {
  const auto cluster = add_cluster_flag(app);
  return [cluster](Context& c) -> Outcome {
    auto endpoints = c.members(*cluster);
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    const auto answers = ask_each(c, *endpoints, kStatus, etcdserverpb::StatusRequest());
    std::vector<EndpointStatus> all;
    for (size_t i = 0; i < answers.size(); ++i) {
      if (answers[i].is_ok()) all.push_back({(*endpoints)[i], answers[i].value()});
      else fmt::print(c.err, "Failed to get the status of endpoint {} ({})\n", (*endpoints)[i], answers[i].status().message());
    }
    const Outcome outcome = printed(c.printer.status(all));
    return outcome.code != kExitOk ? outcome : some_failed(c, all.size() < answers.size());
  };
}

Run declare_health(CLI::App& app) {
  const auto cluster = add_cluster_flag(app);
  return [cluster](Context& c) -> Outcome {
    auto endpoints = c.members(*cluster);
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    std::vector<EndpointHealth> all(endpoints->size());
    std::vector<std::thread> threads;
    for (size_t i = 0; i < all.size(); ++i) {
      threads.emplace_back([&, i] {
        etcdserverpb::RangeRequest request;
        request.set_key("health");
        const auto begin = std::chrono::steady_clock::now();
        const auto session = c.session_to((*endpoints)[i]);
        const Status status = session->call(kRange, request).status();
        all[i] = {(*endpoints)[i], status.is_ok() || status.code() == Code::kPermissionDenied, (std::chrono::steady_clock::now() - begin).count(), {}};
        if (!all[i].healthy) return void(all[i].error = status.message());
        // A member with an alarm serves reads but refuses writes. The texts are those of etcdctl.
        const auto alarms = session->call(kAlarm, etcdserverpb::AlarmRequest());
        if (!alarms.is_ok()) {
          if (alarms.status().code() != Code::kPermissionDenied) all[i].error = "Unable to fetch the alarm list";
        } else if (alarms->alarms_size() > 0) {
          all[i].error = "Active Alarm(s): ";
          for (const etcdserverpb::AlarmMember& alarm : alarms->alarms()) all[i].error += etcdserverpb::AlarmType_Name(alarm.alarm()) + ' ';
        }
        all[i].healthy = all[i].error.empty();
      });
    }
    for (std::thread& thread : threads) thread.join();
    const Outcome outcome = printed(c.printer.health(all));
    const bool sick = std::any_of(all.begin(), all.end(), [](const EndpointHealth& one) { return !one.healthy; });
    if (outcome.code != kExitOk || !sick) return outcome;
    return with_outage(c, {kExitError, "unhealthy cluster", "An unhealthy member is down, refuses this client, has an alarm or cannot reach a majority. See `rallypoint doctor`."});
  };
}

Run declare_hash(CLI::App& app) {
  const auto cluster = add_cluster_flag(app);
  const auto rev = std::make_shared<int64_t>(0);
  add_number(app, "--rev", *rev, "Hash the history up to this revision. The default is the newest.");
  return [cluster, rev](Context& c) -> Outcome {
    auto endpoints = c.members(*cluster);
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    etcdserverpb::HashKVRequest request;
    request.set_revision(*rev);
    const auto answers = ask_each(c, *endpoints, kHashKv, request);
    std::vector<EndpointHash> all;
    for (size_t i = 0; i < answers.size(); ++i) {
      if (answers[i].is_ok()) all.push_back({(*endpoints)[i], answers[i].value()});
      else fmt::print(c.err, "Failed to get the hash of endpoint {} ({})\n", (*endpoints)[i], answers[i].status().message());
    }
    const Outcome outcome = printed(c.printer.hash(all));
    return outcome.code != kExitOk ? outcome : some_failed(c, all.size() < answers.size());
  };
}

Run declare_defrag(CLI::App& app) {
  const auto cluster = add_cluster_flag(app);
  return [cluster](Context& c) -> Outcome {
    auto endpoints = c.members(*cluster);
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    return defragment(c, *endpoints);
  };
}

Result<AlarmResponse> alarm_call(Context& c, etcdserverpb::AlarmRequest request) {
  return c.session().call(kAlarm, request);
}

Run declare_alarm_list(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("alarm list command accepts no arguments");
    auto response = alarm_call(c, {});
    return response.is_ok() ? printed(c.printer.alarm(*response)) : c.failed(response.status());
  };
}

Run declare_alarm_disarm(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("alarm disarm command accepts no arguments");
    auto raised = alarm_call(c, {});
    if (!raised.is_ok()) return c.failed(raised.status());
    AlarmResponse gone;
    for (const etcdserverpb::AlarmMember& alarm : raised->alarms()) {
      etcdserverpb::AlarmRequest request;
      request.set_action(etcdserverpb::AlarmRequest::DEACTIVATE);
      request.set_memberid(alarm.memberid());
      request.set_alarm(alarm.alarm());
      auto response = alarm_call(c, request);
      if (!response.is_ok()) return c.failed(response.status());
      gone.mutable_alarms()->MergeFrom(response->alarms());
    }
    return printed(c.printer.alarm(gone));
  };
}

Run declare_move_leader(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return Outcome::bad_arguments("move-leader command needs 1 argument", "Give the name or id of the new leader. `rallypoint member list` shows them.");
    const MemberChoice target = choose_member(c, c.arguments[0]);
    if (target.outcome.code != kExitOk) return target.outcome;
    auto endpoints = c.members(true);  // only the leader can hand it over
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    const auto answers = ask_each(c, *endpoints, kStatus, etcdserverpb::StatusRequest());
    for (size_t i = 0; i < answers.size(); ++i) {
      if (!answers[i].is_ok() || answers[i].value().leader() != answers[i].value().header().member_id()) continue;
      etcdserverpb::MoveLeaderRequest request;
      request.set_targetid(target.id);
      auto response = c.session_to((*endpoints)[i])->call(kMoveLeader, request);
      return response.is_ok() ? printed(c.printer.move_leader(answers[i].value().leader(), target.id, *response)) : target.failed(c, response.status());
    }
    return with_outage(c, {kExitError, "no leader answers", "`rallypoint status` shows which members are down."});
  };
}

}  // namespace

Outcome defragment(Context& c, const Words& endpoints) {
  CallOptions patient;
  patient.timeout = Duration::seconds(3600);
  int failures = 0;
  for (const std::string& endpoint : endpoints) {  // one after the other, so that only one of them is slower
    const auto session = c.session_to(endpoint);
    // Is it there? That question has the usual time-out.
    Status status = session->call(kStatus, etcdserverpb::StatusRequest()).status();
    if (status.is_ok())
      status = session->call(kDefragment, etcdserverpb::DefragmentRequest(), patient).status();
    if (status.is_ok()) fmt::print(c.out, "Finished defragmenting etcd member[{}]\n", endpoint);
    else ++failures, fmt::print(c.err, "Failed to defragment etcd member[{}] ({})\n", endpoint, status.message());
  }
  return some_failed(c, failures != 0);
}

std::vector<Command> endpoint_commands() {
  return {
      {"endpoint status", "", "Shows the status of each endpoint.", "Columns: endpoint, id, version, size, leader, learner, term, index, applied index, errors.",
       "rallypoint endpoint status --cluster -w table", declare_status_of_each, "Cluster"},
      {"endpoint health", "", "Checks that each endpoint serves reads.", "The exit code is 1 if an endpoint is unhealthy.",
       "rallypoint endpoint health --endpoints=10.0.0.1:2379,10.0.0.2:2379", declare_health, "Cluster"},
      {"endpoint hashkv", "", "Prints a hash of each endpoint's history.", "Healthy members have the same hash at the same revision and compacted revision.", "rallypoint endpoint hashkv --cluster --rev=1000",
       declare_hash, "Cluster"},
      {"defrag", "", "Frees the disk space of deleted data.", "Members are processed one at a time and keep serving requests.", "rallypoint defrag --cluster", declare_defrag, "Cluster"},
      {"alarm list", "", "Shows the alarms.", "NOSPACE: the quota is used up. CORRUPT: a member's data differs.", "rallypoint alarm list", declare_alarm_list, "Cluster"},
      {"alarm disarm", "", "Clears all alarms.", "", "rallypoint alarm disarm", declare_alarm_disarm, "Cluster"},
      {"move-leader", "<member>", "Transfers the leadership to another member.", "The member is given by its name or id.", "rallypoint move-leader n2\nrallypoint move-leader 8e9e05c52164694d", declare_move_leader, "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
