// The load of rendezvous_table.py: simulated nodes against a running cluster. Each work prints lines FIGURES and a JSON
// object; the works of `rounds` share one set of nodes, as they would follow each other in a job.
#include <sys/resource.h>

#include <CLI/CLI.hpp>
#include <csignal>
#include <cstdio>
#include <set>
#include <thread>

#include "client/net/tls_context.h"
#include "raft/base/check.h"
#include "rendezvous/rendezvous.pb.h"
#include "rendezvous/store.pb.h"
#include "storage/etcd_api/rpc.pb.h"
#include "tests/bench/rendezvous_agents.h"
#include "tests/bench/rendezvous_nodes.h"
#include "tests/bench/rendezvous_tcpstore.h"
#include "tests/bench/v3_meter.h"

namespace rallypoint::bench {
namespace {

constexpr std::string_view kJoin = "/rallypoint.v1.Rendezvous/Join", kWatch = "/rallypoint.v1.Rendezvous/Watch", kFail = "/rallypoint.v1.Rendezvous/Fail",
                           kStore = "/rallypoint.v1.Store/Call", kStatus = "/etcdserverpb.Maintenance/Status";
constexpr std::string_view kSave = "/rallypoint.v1.Rendezvous/Save", kAgree = "/rallypoint.v1.Rendezvous/Agree", kConfirm = "/rallypoint.v1.Rendezvous/Confirm";
enum Tag : uint64_t { kJoined = 1, kNews, kFailed, kSet, kGot, kChecked, kAsked, kAgreed, kConfirmed };

struct Options {
  std::vector<uint16_t> ports;
  std::vector<pid_t> pids;
  size_t nodes = 128;
  double seconds = 10;
  std::string run = "bench";
  int64_t reconnect_ms = 500;
  uint16_t failover_port = 0;
  bool uses_tls = false;
  /// The nodes do not verify the members, which leaves more of this machine's cores to those.
  net::TlsSettings tls{.skip_verification = true};
};

/// Each node makes a full handshake, as agents on different machines do.
std::shared_ptr<net::TlsContext> make_tls(Options options) {
  options.tls.resume_sessions = false;
  return options.uses_tls ? net::TlsContext::create(net::TlsRole::kClient, options.tls).value() : nullptr;
}

/// Wall time and CPU time of the servers since its construction.
class Span {
 public:
  explicit Span(const Options& options) : pids_(options.pids), began_(Clock::now()), cpu_(cpu()), own_(own()) {}
  [[nodiscard]] double seconds() const { return std::chrono::duration<double>(Clock::now() - began_).count(); }
  [[nodiscard]] double cpu_seconds() const { return cpu() - cpu_; }
  [[nodiscard]] double own_seconds() const { return own() - own_; }

 private:
  static double seconds_of(clockid_t clock) {
    timespec time{};
    RALLY_CHECK(clock_gettime(clock, &time) == 0);
    return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) * 1e-9;
  }
  [[nodiscard]] double cpu() const {
    double sum = 0;
    for (const pid_t pid : pids_) sum += seconds_of((~static_cast<clockid_t>(pid) << 3) | 2);  // Linux: CPUCLOCK_SCHED of a process
    return sum;
  }
  [[nodiscard]] static double own() { return seconds_of(CLOCK_PROCESS_CPUTIME_ID); }

  std::vector<pid_t> pids_;
  Clock::time_point began_;
  double cpu_, own_;
};

class Load {
 public:
  explicit Load(Options options) : options_(std::move(options)), nodes_(options_.ports, options_.nodes, make_tls(options_)), seats_(options_.nodes) {
    nodes_.on_answer([this](size_t node, uint64_t tag, const std::string& failure, std::string_view message) {
      if (failure.empty()) return answered(node, static_cast<Tag>(tag), message);
      if (++failures_ <= 3) std::fprintf(stderr, "   node %zu: %s\n", node, failure.c_str());
    });
  }

  void rounds() {
    const size_t count = options_.nodes;
    Span connecting(options_);
    RALLY_CHECK(nodes_.connect(60), "connected within 60 s, of", options_.nodes);
    const double connected = connecting.seconds();
    const uint64_t requests = nodes_.requests();
    Span first(options_);
    for (size_t i = 0; i < count; ++i) join(i, 0);
    until("the first round", [&] { return joined_ == count; });
    report("first", first, nodes_.requests() - requests, [&] { std::printf(", \"connect\": %.4f", connected); });
    check_round();

    watch_all();
    const uint64_t before = nodes_.requests();
    rejoin_ = true;
    joined_ = 0;
    Span storm(options_);
    v1::FailRequest fail;
    fail.set_run(options_.run);
    fail.set_node(name(0));
    fail.set_round(seats_[0].round);
    fail.set_reason("a worker failed");
    nodes_.call(0, kFail, fail, kFailed);
    until("the round after a failure", [&] { return joined_ == count; });
    report("storm", storm, nodes_.requests() - before, [] {});
    rejoin_ = false;
    check_round();
    watch_all();
  }

  void steady() {
    ping_for(kPingSeconds + 1);  // what the rounds left behind: the log is cut, the engine writes its files
    const uint64_t index = raft_index();
    Span span(options_);
    ping_for(options_.seconds);
    const double cpu = span.cpu_seconds(), seconds = span.seconds();
    std::printf("FIGURES {\"work\": \"steady\", \"nodes\": %zu, \"seconds\": %.2f, \"cpu_percent\": %.2f, \"entries\": %lu, \"failures\": %lu}\n",
                options_.nodes, seconds, cpu / seconds * 100, raft_index() - index, failures_);
    std::fflush(stdout);
  }

  /// Each sets one key, rank 0 gathers them all and scatters the answers, each gets its own.
  void exchange() {
    got_ = 0;
    const uint64_t requests = nodes_.requests();
    Span span(options_);
    for (size_t i = 0; i < options_.nodes; ++i) {
      v1::StoreRequest set = store(v1::STORE_SET);
      set.add_keys("torchelastic/role_info" + std::to_string(seats_[i].rank));
      set.add_values(std::string(100, 'r'));
      nodes_.call(i, kStore, set, kSet);
      v1::StoreRequest get = store(v1::STORE_GET);
      if (seats_[i].rank == 0) {
        for (size_t rank = 0; rank < options_.nodes; ++rank) get.add_keys("torchelastic/role_info" + std::to_string(rank));
      } else {
        get.add_keys("torchelastic/assigned_ranks/" + std::to_string(seats_[i].rank));
      }
      nodes_.call(i, kStore, get, kGot);
    }
    until("the exchange of ranks", [&] { return got_ == options_.nodes; });
    report("exchange", span, nodes_.requests() - requests, [] {});
  }

  /// Each checks one key a second, spread over it.
  void monitor() {
    quiet(0.5);
    v1::StoreRequest check = store(v1::STORE_CHECK);
    check.add_keys("exception_dump");
    const uint64_t index = raft_index();
    checked_ = 0;
    Span span(options_);
    uint64_t asked = 0;
    const double rate = static_cast<double>(options_.nodes);
    while (span.seconds() < options_.seconds) {
      const auto due = static_cast<uint64_t>(span.seconds() * rate);
      for (; asked < due; ++asked) nodes_.call(asked % options_.nodes, kStore, check, kChecked);
      nodes_.turn(1);
    }
    const double cpu = span.cpu_seconds(), seconds = span.seconds();
    until("the last checks", [&] { return checked_ == asked; });
    std::printf("FIGURES {\"work\": \"monitor\", \"nodes\": %zu, \"per_second\": %.0f, \"cpu_percent\": %.2f, \"entries\": %lu, \"failures\": %lu}\n",
                options_.nodes, static_cast<double>(checked_) / seconds, cpu / seconds * 100, raft_index() - index, failures_);
    std::fflush(stdout);
  }

  /// From the request for a save until every node knows the agreed call, and from the first confirmation to the last answer.
  void save() {
    quiet(1);
    agreed_ = confirmed_ = 0;
    uint64_t requests = nodes_.requests();
    Span agreeing(options_);
    v1::SaveRequest request;
    request.set_run(options_.run);
    nodes_.call(0, kSave, request, kSet);
    until("the agreement", [&] { return agreed_ == options_.nodes; });
    report("agree", agreeing, nodes_.requests() - requests, [] {});
    quiet(1);
    requests = nodes_.requests();
    Span confirming(options_);
    for (size_t i = 0; i < options_.nodes; ++i) nodes_.call(i, kConfirm, about_save<v1::ConfirmRequest>(i), kConfirmed);
    until("the confirmations", [&] { return confirmed_ == options_.nodes; });
    report("confirm", confirming, nodes_.requests() - requests, [] {});
  }

  void death() {
    quiet(1);
    told_ = 0;
    Span span(options_);
    nodes_.close(options_.nodes / 2);
    until("the first to hear", [&] { return told_ > 0; });
    const double first = span.seconds();
    until("all to hear", [&] { return told_ == options_.nodes - 1; });
    std::printf("FIGURES {\"work\": \"death\", \"nodes\": %zu, \"reconnect\": %.3f, \"first\": %.4f, \"last\": %.4f, \"cpu\": %.4f, \"failures\": %lu}\n",
                options_.nodes, static_cast<double>(options_.reconnect_ms) / 1000.0, first, span.seconds(), span.cpu_seconds(), failures_);
    std::fflush(stdout);
  }

  /// The first of the members is killed, and all nodes watch their round again at another one.
  void failover() {
    constexpr size_t kListenBacklog = 4000;
    told_ = 0;
    ::kill(options_.pids.front(), SIGKILL);
    options_.pids.erase(options_.pids.begin());
    const uint64_t requests = nodes_.requests();
    Span span(options_);
    nodes_.move_to(options_.failover_port);
    RALLY_CHECK(nodes_.connect(60, kListenBacklog), "connected within 60 s, of", options_.nodes);
    const double connected = span.seconds();
    watch_all();
    report("failover", span, nodes_.requests() - requests, [&] { std::printf(", \"connect\": %.4f, \"told\": %zu", connected, told_); });
  }

  /// What the servers need for an agent that waits for others who do not come, and for its connection.
  void memory() {
    const uint64_t before = resident();
    RALLY_CHECK(nodes_.connect(60), "connected within 60 s, of", options_.nodes);
    const uint64_t connected = resident();
    min_nodes_ = options_.nodes + 1;
    for (size_t i = 0; i < options_.nodes; ++i) join(i, 0);
    quiet(4);
    const auto per_node = [&](uint64_t bytes) { return static_cast<double>(bytes - before) / static_cast<double>(options_.nodes); };
    std::printf("FIGURES {\"work\": \"memory\", \"nodes\": %zu, \"bytes_connected\": %.0f, \"bytes\": %.0f, \"failures\": %lu}\n", options_.nodes,
                per_node(connected), per_node(resident()), failures_);
    std::fflush(stdout);
  }

 private:
  static constexpr double kPingSeconds = 7;  // RendezvousSession::kKeepalive
  struct Seat {
    uint64_t round = 0, attempt = 0, serial = 0;
    uint32_t rank = 0;
  };

  static std::string name(size_t node) { return "host" + std::to_string(100'000 + node) + ".cluster.example"; }

  /// Each connection is silent but for its agent's pings, as our client has them.
  void ping_for(double seconds) {
    const Span span(options_);
    const uint64_t before = pings_;
    while (span.seconds() < seconds) {
      const auto due = before + static_cast<uint64_t>(span.seconds() / kPingSeconds * static_cast<double>(options_.nodes));
      for (; pings_ < due; ++pings_) nodes_.ping(pings_ % options_.nodes);
      nodes_.turn(1);
    }
  }
  void join(size_t i, uint64_t after) {
    v1::JoinRequest request;
    request.set_run(options_.run);
    auto* node = request.mutable_node();
    node->set_name(name(i));
    node->set_incarnation(i + 1);
    node->set_address("10." + std::to_string(i >> 16) + "." + std::to_string(i >> 8 & 255) + "." + std::to_string(i & 255) + ":29500");
    node->set_local_world_size(8);
    node->add_topology("rack" + std::to_string(i / 16));
    auto* config = request.mutable_config();
    config->set_min_nodes(static_cast<uint32_t>(min_nodes_ != 0 ? min_nodes_ : options_.nodes));
    config->set_reconnect_ms(options_.reconnect_ms);
    request.set_after_round(after);
    request.set_agrees_on_saves(true);
    nodes_.call(i, kJoin, request, kJoined);
  }
  void watch(size_t i) {
    v1::WatchRequest request;
    request.set_run(options_.run);
    request.set_round(seats_[i].round);
    request.set_seen(seats_[i].serial);
    request.set_node(name(i));
    request.set_incarnation(i + 1);
    nodes_.call(i, kWatch, request, kNews);
  }
  template <class Request>
  Request about_save(size_t i) const {
    Request request;
    request.set_run(options_.run);
    request.set_node(name(i));
    request.set_round(seats_[i].round);
    request.set_save(save_);
    return request;
  }
  /// Like a real agent, the node also renews its watch.
  void offer(size_t i, const v1::WatchResponse& news) {
    save_ = news.save();
    seats_[i].serial = news.serial();
    watch(i);
    auto request = about_save<v1::AgreeRequest>(i);
    request.set_calls(100 + i % 2);
    request.set_save_ms(600'000);
    nodes_.call(i, kAgree, request, kAgreed);
  }
  void watch_all() {
    for (size_t i = 0; i < options_.nodes; ++i) watch(i);
    quiet(1);
  }
  v1::StoreRequest store(v1::StoreOperation operation) {
    v1::StoreRequest request;
    request.set_run(options_.run);
    request.set_attempt(seats_[0].attempt);
    request.set_operation(operation);
    return request;
  }

  void answered(size_t node, Tag tag, std::string_view message) {
    const auto parse = [&](auto response) {
      RALLY_CHECK(response.ParseFromArray(message.data(), static_cast<int>(message.size())));
      return response;
    };
    switch (tag) {
      case kJoined: {
        const auto response = parse(v1::JoinResponse());
        seats_[node] = {response.round().number(), response.round().attempt(), response.serial(), response.seat().group_rank()};
        RALLY_CHECK(response.round().nodes() == options_.nodes, "nodes", response.round().nodes());
        ++joined_;
        return;
      }
      case kNews: {
        const auto response = parse(v1::WatchResponse());
        if (response.save() != 0) return offer(node, response);
        RALLY_CHECK(response.broken(), "news of another kind for node", node);
        ++told_;
        if (rejoin_) join(node, seats_[node].round);
        return;
      }
      case kGot: {
        const auto response = parse(v1::StoreResponse());
        ++got_;
        if (seats_[node].rank != 0) return;
        RALLY_CHECK(static_cast<size_t>(response.values_size()) == options_.nodes);
        v1::StoreRequest set = store(v1::STORE_SET);
        for (size_t rank = 1; rank < options_.nodes; ++rank) {
          set.add_keys("torchelastic/assigned_ranks/" + std::to_string(rank));
          set.add_values(std::to_string(rank));
        }
        return nodes_.call(node, kStore, set, kSet);
      }
      case kAgreed:
        RALLY_CHECK(parse(v1::AgreeResponse()).call() == 102, "another call for node", node);
        ++agreed_;
        return;
      case kConfirmed: ++confirmed_; return;
      case kChecked: ++checked_; return;
      case kAsked: raft_index_ = parse(etcdserverpb::StatusResponse()).raftindex(); return;
      case kSet:
      case kFailed: return;
    }
  }

  /// One round for all, and a rank for each.
  void check_round() {
    std::set<uint32_t> ranks;
    for (const Seat& seat : seats_) {
      RALLY_CHECK(seat.round == seats_[0].round && seat.attempt == seats_[0].attempt, "round", seat.round, "and", seats_[0].round);
      ranks.insert(seat.rank);
    }
    RALLY_CHECK(ranks.size() == options_.nodes && *ranks.rbegin() == options_.nodes - 1, "ranks", ranks.size());
  }
  uint64_t raft_index() {
    raft_index_ = 0;
    nodes_.call(0, kStatus, etcdserverpb::StatusRequest(), kAsked);
    until("a member's status", [&] { return raft_index_ != 0; });
    return raft_index_;
  }
  [[nodiscard]] uint64_t resident() const {
    uint64_t sum = 0;
    for (const pid_t pid : options_.pids) sum += resident_bytes(pid);
    return sum;
  }
  void until(const char* what, const std::function<bool()>& done) {
    const auto deadline = Clock::now() + std::chrono::seconds(120);
    while (!done()) {
      nodes_.turn(20);
      RALLY_CHECK(Clock::now() < deadline && failures_ == 0, "waiting for", what, "failures", failures_, "joined", joined_, "got", got_, "told", told_);
    }
  }
  void quiet(double seconds) {
    const auto end = Clock::now() + std::chrono::duration<double>(seconds);
    while (Clock::now() < end) nodes_.turn(20);
  }
  void report(const char* work, const Span& span, uint64_t requests, const std::function<void()>& more) const {
    std::printf("FIGURES {\"work\": \"%s\", \"nodes\": %zu, \"seconds\": %.4f, \"requests_per_node\": %.3f, \"cpu\": %.4f, \"client_cpu\": %.4f, \"failures\": %lu",
                work, options_.nodes, span.seconds(), static_cast<double>(requests) / static_cast<double>(options_.nodes), span.cpu_seconds(), span.own_seconds(), failures_);
    more();
    std::printf("}\n");
    std::fflush(stdout);
  }

  Options options_;
  Nodes nodes_;
  std::vector<Seat> seats_;
  size_t min_nodes_ = 0;  ///< 0 = as many as there are nodes
  bool rejoin_ = false;
  size_t joined_ = 0, told_ = 0, got_ = 0, agreed_ = 0, confirmed_ = 0;
  uint32_t save_ = 0;
  uint64_t pings_ = 0, checked_ = 0, raft_index_ = 0, failures_ = 0;
};

}  // namespace
}  // namespace rallypoint::bench

int main(int argc, char** argv) {
  using namespace rallypoint::bench;
  Options options;
  std::vector<std::string> works;
  std::string dialect = "strict";
  CLI::App app("Simulated nodes for tests/bench/rendezvous_table.py");
  app.add_option("works", works, "rounds, then any of steady, exchange, monitor, save, death, failover; or memory, tcpstore, tcpmonitor; or agents, until stdin ends")->required();
  app.add_option("--ports", options.ports, "of the members, on loopback; node i talks to the i-th, round and round")->delimiter(',')->required();
  app.add_option("--pids", options.pids, "of the servers, whose CPU time and memory count")->delimiter(',');
  app.add_option("--nodes", options.nodes);
  app.add_option("--seconds", options.seconds, "of steady and monitor");
  app.add_option("--run", options.run);
  app.add_option("--dialect", dialect, "of tcpstore: classic or strict");
  app.add_option("--reconnect-ms", options.reconnect_ms);
  app.add_option("--failover-port", options.failover_port, "where the nodes go after failover has killed the first of --pids");
  app.add_flag("--tls", options.uses_tls);
  app.add_option("--cert", options.tls.cert_file);
  app.add_option("--key", options.tls.key_file);
  CLI11_PARSE(app, argc, argv);
  rlimit files{};
  getrlimit(RLIMIT_NOFILE, &files);
  files.rlim_cur = files.rlim_max;
  setrlimit(RLIMIT_NOFILE, &files);
  if (works.front() == "tcpstore") return run_tcpstore(options.ports, options.pids, options.nodes, dialect == "strict");
  if (works.front() == "tcpmonitor") return run_tcpstore_monitor(options.ports, options.pids, options.nodes, dialect == "strict", options.seconds);
  if (works.front() == "agents") {
    const Agents agents(options.ports, options.run, options.nodes);
    std::string ports;
    for (const uint16_t port : agents.ports()) ports += (ports.empty() ? "" : ", ") + std::to_string(port);
    std::printf("FIGURES {\"work\": \"agents\", \"ports\": [%s]}\n", ports.c_str());
    std::fflush(stdout);
    while (std::getchar() != EOF) {
    }
    return 0;
  }
  Load load(options);
  for (const std::string& work : works) {
    if (work == "rounds") load.rounds();
    else if (work == "steady") load.steady();
    else if (work == "exchange") load.exchange();
    else if (work == "monitor") load.monitor();
    else if (work == "save") load.save();
    else if (work == "death") load.death();
    else if (work == "failover") load.failover();
    else if (work == "memory") load.memory();
    else RALLY_CHECK(false, "no work", work);
  }
}
