// Real members, and a real RendezvousSession for each agent, in virtual time. sim_cluster.py drives this
// program.
//
// Each line of the input is a command, and times are in milliseconds:
//
//   begin SEED MEMBERS                       replaces everything with a new cluster, at the time 0
//   open AGENT FENCED {JoinRequest}          adds an agent, whose session has the settings of this request
//   join AGENT, stop AGENT                   act on its session
//   call AGENT ID METHOD TIMEOUT KEY {...}   makes a repeatable call; the key "-" means none
//   cut AGENT UNTIL, pause AGENT UNTIL       loses its packets, or stops its process
//   reset AGENT, kill AGENT                  resets its connections, or ends its process
//   member INDEX crash|stall|run             "run" restarts or continues it
//   run UNTIL                                lets time pass, but only until there are events
//
// Only "run" is answered, with one line: {"now": 120, "events": [...]}. An event has its "agent", and either
// "news" as from rp_agent_next(), or the "id" of a call with "answer" or "error".
#include <array>
#include <deque>
#include <iostream>
#include <memory>
#include <numeric>
#include <set>
#include <sstream>
#include <string>

#include "client/c/json_calls.h"
#include "raft/base/json_string.h"
#include "raft/base/reason.h"
#include "tests/sim/liveness/agent.h"

namespace rallypoint::sim::live {
namespace {

template <class T>
T read(std::istream& words) {
  T value{};
  RALLY_CHECK(!(words >> value).fail());
  return value;
}

void read_message(std::istream& words, google::protobuf::Message& message) {
  std::string text;
  std::getline(words, text);
  const Status status = client::from_json(text, message);
  RALLY_CHECK(status.is_ok(), "error", status);
}

std::string status_fields(const Status& status, const std::string& text) {
  std::string fields =
      R"("code":)" + std::to_string(static_cast<int>(status.code())) + R"(,"text":)" + json_quoted(text);
  if (status.reason() != Reason::kNone) fields += R"(,"reason":)" + json_quoted(reason_name(status.reason()));
  return fields;
}

/// The form is that of client/c/agents.cc.
std::string news_as_json(const SimAgent::Session::News& news, const v1::JoinResponse& round) {
  static constexpr std::array kNames = {"joined", "refused",   "newcomers", "broken", "closed",
                                        "lost",   "suspended", "resumed",   "save",   "note"};
  std::ostringstream text;
  text << std::boolalpha << R"({"what":")" << kNames.at(static_cast<size_t>(news.what)) << "\","
       << status_fields(news.status, news.text) << R"(,"culprit":)" << json_quoted(news.culprit)
       << R"(,"count":)" << news.count << R"(,"deferred":)" << news.deferred << R"(,"by_server":)"
       << news.by_server;
  if (news.what == SimAgent::Session::News::What::kJoined) text << R"(,"round":)" << client::to_json(round);
  return text.str() + "}";
}

class Cluster {
 public:
  /// Returns when the members have agreed on the newest cluster version.
  Cluster(uint64_t seed, const std::vector<uint64_t>& ids) : random_(seed), nodes_(ids), ports_(ids.size()) {
    for (size_t i = 0; i < ids.size(); ++i) ports_[i].open(*nodes_.nodes[i], random_.next());
    while (nodes_.leader() == nullptr ||
           nodes_.leader()->loop->machine().cluster_version() != kNewestClusterVersion)
      step();
    began_at_ = now();
  }

  void execute(const std::string& command, std::istream& words) {
    if (command == "run") return run(read_time(words));
    if (command == "member") {
      Port& port = ports_.at(read<size_t>(words));
      return change_member(port, read<std::string>(words));
    }
    const auto index = read<size_t>(words);
    if (command == "open") return open(index, words);
    SimAgent& agent = agents_.at(index);
    agent.wake_at = now();
    if (command == "call") return call(index, words);
    if (command == "join") return agent.session().join(now());
    if (command == "stop") return agent.session().stop(now());
    if (command == "reset") return agent.reset_connections();
    if (command == "kill") return agent.kill();
    RALLY_CHECK(command == "cut" || command == "pause", "there is no command", command);
    (command == "cut" ? agent.cut_until : agent.stopped_until) = read_time(words);
  }

 private:
  [[nodiscard]] Instant now() const { return nodes_.clock.now; }
  Instant read_time(std::istream& words) const { return began_at_ + Duration::millis(read<int64_t>(words)); }

  void add_event(size_t agent, const std::string& fields) {
    events_ +=
        (events_.empty() ? R"({"agent":)" : R"(,{"agent":)") + std::to_string(agent) + "," + fields + "}";
  }

  void open(size_t index, std::istream& words) {
    RALLY_CHECK(index == agents_.size(), "agents are numbered in order, unlike", index);
    const bool is_fenced = read<bool>(words);
    v1::JoinRequest request;
    read_message(words, request);
    SimAgent::Session::Settings settings{.run = request.run(),
                                         .node = request.node(),
                                         .config = request.config(),
                                         .job_key = request.job_key(),
                                         .dialect = request.dialect(),
                                         .take_over = request.take_over(),
                                         .fenced = is_fenced,
                                         .resumable = true,
                                         .agrees_on_saves = true,
                                         .host = request.traits().host(),
                                         .notes = true,
                                         .runs_with_peers = request.traits().runs_with_peers()};
    std::vector<Port*> endpoints;
    endpoints.reserve(ports_.size());
    for (Port& port : ports_) endpoints.push_back(&port);
    const auto on_news = [this, index](const SimAgent::Session::News& news) {
      add_event(index, R"("news":)" + news_as_json(news, agents_[index].session().round()));
    };
    agents_
        .emplace_back(std::move(settings), endpoints, nodes_.clock.now, wake_times_.emplace_back(),
                      random_.next(), on_news)
        .is_movable = ports_.size() > 1;
  }

  void call(size_t index, std::istream& words) {
    const std::string id = R"("id":)" + read<std::string>(words);
    const std::string& path = *paths_.insert("/rallypoint.v1." + read<std::string>(words)).first;
    const Duration timeout = Duration::millis(read<int64_t>(words));
    const auto key = read<std::string>(words);
    const client::MethodTypes types = client::find_method(path).value();
    const std::unique_ptr<google::protobuf::Message> request(types.request->New());
    read_message(words, *request);
    const auto done = [this, index, id, types](const Status& status, const std::string& bytes) {
      if (!status.is_ok())
        return add_event(index, id + R"(,"error":{)" + status_fields(status, status.message()) + "}");
      const std::unique_ptr<google::protobuf::Message> response(types.response->New());
      RALLY_CHECK(response->ParseFromString(bytes));
      add_event(index, id + R"(,"answer":)" + client::to_json(*response));
    };
    agents_[index].call(path, request->SerializeAsString(), timeout, key == "-" ? "" : key, done);
  }

  void change_member(Port& port, const std::string& change) {
    if (change == "crash") {
      port.crash(now());
      for (Port& other : ports_)
        if (!other.is_down) other.node->post(server::PeerLost{port.node->id});
    } else if (change == "run" && port.is_down) {
      port.restart();
    } else {
      RALLY_CHECK(change == "run" || change == "stall", "there is no change", change);
      port.node->stopped = change == "stall" || port.is_down;
    }
    for (SimAgent& agent : agents_) agent.wake_at = now();
  }

  void step() {
    nodes_.clock.now = now() + kStep - Duration::millis(1);  // The nodes add that millisecond.
    nodes_.step();
    for (Port& port : ports_) port.deliver_answers();
    for (SimAgent& agent : agents_)
      if (agent.wake_at <= now()) agent.step();
    for (Port& port : ports_)
      if (!port.requests.empty()) port.node->post(std::exchange(port.requests, {}));
  }

  void run(Instant until) {
    while (events_.empty() && now() < until) step();
    std::cout << R"({"now":)" << (now() - began_at_).us / 1000 << R"(,"events":[)"
              << std::exchange(events_, {}) << "]}\n"
              << std::flush;
  }

  Random random_;
  server::TestNodes nodes_;
  std::vector<Port> ports_;
  std::deque<Instant> wake_times_;
  std::deque<SimAgent> agents_;
  std::set<std::string> paths_;  ///< Calls keep views of these.
  std::string events_;
  Instant began_at_;
};

void serve_commands() {
  std::unique_ptr<Cluster> cluster;
  for (std::string line; std::getline(std::cin, line);) {
    std::istringstream words(line);
    if (const auto command = read<std::string>(words); command == "begin") {
      const auto seed = read<uint64_t>(words);
      std::vector<uint64_t> ids(read<size_t>(words));
      std::iota(ids.begin(), ids.end(), 1);
      cluster = std::make_unique<Cluster>(seed, ids);
    } else {
      RALLY_CHECK(cluster != nullptr, "the first command must be begin, not", command);
      cluster->execute(command, words);
    }
    RALLY_CHECK(!testing::Test::HasFailure(), "a member has stopped at", line);
  }
}

}  // namespace
}  // namespace rallypoint::sim::live

int main() {
  std::ios::sync_with_stdio(false);
  rallypoint::sim::live::serve_commands();
}
