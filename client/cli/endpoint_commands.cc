// endpoint status, health, hashkv; status; defrag, alarm, move-leader: what is asked of members one by one.
#include <fmt/format.h>
#include <fmt/ostream.h>

#include <chrono>
#include <thread>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/table.h"
#include "client/cli/text.h"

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
  return {kExitError, {}, fmt::format("Some members failed; the reasons are above. `rallypoint status --endpoints={}` shows all members.", fmt::join(c.global.endpoints, ","))};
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
        const Status status = c.session_to((*endpoints)[i])->call(kRange, request).status();
        all[i] = {(*endpoints)[i], status.is_ok() || status.code() == Code::kPermissionDenied, (std::chrono::steady_clock::now() - begin).count(), {}};
        if (!all[i].healthy) all[i].error = status.message();
      });
    }
    for (std::thread& thread : threads) thread.join();
    const Outcome outcome = printed(c.printer.health(all));
    const bool sick = std::any_of(all.begin(), all.end(), [](const EndpointHealth& one) { return !one.healthy; });
    if (outcome.code != kExitOk || !sick) return outcome;
    return {kExitError, "unhealthy cluster", "An unhealthy member is down, refuses this client or cannot reach a majority. See `rallypoint status`."};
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
    if (c.arguments.size() != 1) return Outcome::bad_arguments("move-leader command needs 1 argument", "Give the id of the new leader. `rallypoint member list` shows the ids.");
    const auto target = to_uint64(c.arguments[0], 16);
    if (!target) return Outcome::bad_arguments("\"" + c.arguments[0] + "\" is not a hexadecimal member id", "`rallypoint member list` shows the ids.");
    auto endpoints = c.members(true);  // only the leader can hand it over
    if (!endpoints.is_ok()) return c.failed(endpoints.status());
    const auto answers = ask_each(c, *endpoints, kStatus, etcdserverpb::StatusRequest());
    for (size_t i = 0; i < answers.size(); ++i) {
      if (!answers[i].is_ok() || answers[i].value().leader() != answers[i].value().header().member_id()) continue;
      etcdserverpb::MoveLeaderRequest request;
      request.set_targetid(*target);
      auto response = c.session_to((*endpoints)[i])->call(kMoveLeader, request);
      return response.is_ok() ? printed(c.printer.move_leader(answers[i].value().leader(), *target, *response)) : c.failed(response.status());
    }
    return {kExitError, "no leader answers", "`rallypoint status` shows which members are down."};
  };
}

/// The cluster at a glance, for people.
Outcome overview(Context& c, const etcdserverpb::MemberListResponse& list) {
  std::vector<std::string> endpoints;
  for (const etcdserverpb::Member& member : list.members()) endpoints.push_back(member.clienturls_size() > 0 ? member.clienturls(0) : std::string());
  const auto answers = ask_each(c, endpoints, kStatus, etcdserverpb::StatusRequest());
  Table table{{"NAME", "ID", "URL", "ROLE", "TERM", "APPLIED", "BEHIND", "ON DISK", "LIVE"}, {}};
  uint64_t newest = 0;
  for (const auto& answer : answers)
    if (answer.is_ok()) newest = std::max(newest, answer.value().raftindex());
  int voters = 0, answering = 0;
  std::string leader, errors;
  for (int i = 0; i < list.members_size(); ++i) {
    const etcdserverpb::Member& member = list.members(i);
    const std::string name = member.name().empty() ? "(not started)" : member.name();
    voters += !member.islearner();
    if (!answers[static_cast<size_t>(i)].is_ok()) {
      table.rows.push_back({name, member_id(member.id()), endpoints[static_cast<size_t>(i)], "no answer", "", "", "", "", ""});
      continue;
    }
    const StatusResponse& s = answers[static_cast<size_t>(i)].value();
    answering += !member.islearner();
    const bool leads = s.leader() == member.id();
    if (leads) leader = name;
    for (const std::string& error : s.errors()) errors += name + ": " + error + '\n';
    table.rows.push_back({name, member_id(member.id()), endpoints[static_cast<size_t>(i)], leads ? "leader" : member.islearner() ? "learner" : "follower",
                          std::to_string(s.raftterm()), std::to_string(s.raftappliedindex()), std::to_string(newest - std::min(newest, s.raftappliedindex())),
                          size_text(static_cast<uint64_t>(s.dbsize())), size_text(static_cast<uint64_t>(s.dbsizeinuse()))});
  }
  c.out << columns(table, c.printer.width) << errors;
  fmt::print(c.out, "{} of {} voting members answer; {}\n", answering, voters, leader.empty() ? "nobody leads" : leader + " leads");
  return answering * 2 > voters && !leader.empty() ? Outcome{} : Outcome{kExitError, "no majority: nothing can be written or read consistently", "Start the members that do not answer."};
}

Run declare_cluster_status(CLI::App&) {
  return [](Context& c) -> Outcome {
    auto list = c.ask_status(c.session(), c.global.endpoints, kMemberList);
    if (!list.is_ok()) return c.failed(list.status());
    if (c.printer.is_simple()) return overview(c, *list);
    CLI::App none;
    const Run each = declare_status_of_each(none);
    c.global.endpoints.clear();
    for (const etcdserverpb::Member& member : list->members()) c.global.endpoints.insert(c.global.endpoints.end(), member.clienturls().begin(), member.clienturls().end());
    return each(c);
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
      {"status", "", "Shows the role and progress of every member.", "The exit code is 1 without a majority. With -w, it prints the same as `endpoint status --cluster`.",
       "rallypoint status", declare_cluster_status, "Cluster"},
      {"endpoint status", "", "Shows the status of each endpoint.", "Columns: endpoint, id, version, size, leader, learner, term, index, applied index, errors.",
       "rallypoint endpoint status --cluster -w table", declare_status_of_each, "Cluster"},
      {"endpoint health", "", "Checks that each endpoint serves reads.", "The exit code is 1 if an endpoint is unhealthy.",
       "rallypoint endpoint health --endpoints=10.0.0.1:2379,10.0.0.2:2379", declare_health, "Cluster"},
      {"endpoint hashkv", "", "Prints a hash of each endpoint's history.", "Healthy members have the same hash at the same revision.", "rallypoint endpoint hashkv --cluster --rev=1000",
       declare_hash, "Cluster"},
      {"defrag", "", "Frees the disk space of deleted data.", "Members are processed one at a time and keep serving requests.", "rallypoint defrag --cluster", declare_defrag, "Cluster"},
      {"alarm list", "", "Shows the alarms.", "NOSPACE: the quota is used up. CORRUPT: a member's data differs.", "rallypoint alarm list", declare_alarm_list, "Cluster"},
      {"alarm disarm", "", "Clears all alarms.", "", "rallypoint alarm disarm", declare_alarm_disarm, "Cluster"},
      {"move-leader", "<id>", "Transfers the leadership to another member.", "", "rallypoint move-leader 8e9e05c52164694d", declare_move_leader, "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
