// Simulated ranks form process groups over TCPStore ports; tests/bench/groups_table.py runs it.
//
//   groups_bench WORK RANKS server PORT        all ranks use one TCPStore server
//   groups_bench WORK RANKS agents PORT...     real agents, 8 ranks each, in front of these members
//   groups_bench WORK RANKS shared PORT...     all ranks use the port of one agent
//   groups_bench WORK RANKS print RANK         writes what that rank sends, to compare it with torch
//
// WORK is gloo, gloo-switches, nccl, barrier, fill or gets. Each rank has a connection and one request at a
// time, and checks every byte of each reply. Ranks do not connect to each other. Each 8,192 ranks and their
// agents are a process with a loopback address of its own, so that they run out of neither descriptors nor
// ports.
//
// When all ranks are connected, the program prints "ready" and reads a line. Then it prints the seconds until
// the last rank has finished, the CPU seconds of the ranks, and those of the agents.
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>
#include <csignal>
#include <ctime>
#include <deque>
#include <iostream>
#include <optional>

#include "raft/base/check.h"
#include "rendezvous/tcpstore/translate.h"
#include "tests/bench/rendezvous_agents.h"

namespace rallypoint::bench {
namespace {

namespace asio = boost::asio;

constexpr size_t kRanksPerNode = 8;
constexpr size_t kRanksPerProcess = 8192;
constexpr size_t kGlooAddressBytes = 154;  ///< with a host name of two letters
constexpr size_t kGlooBatchKeys = 128;
constexpr size_t kNcclGroups = 32;
constexpr size_t kNcclIdBytes = 128;
constexpr char kSet = 1, kGet = 3, kAdd = 4, kWait = 6, kMultiGet = 10, kBarrier = 18;

std::string number(uint64_t value) {
  std::string out;
  tcpstore::append_number(out, value);
  return out;
}
std::string text(const std::string& value) {
  return number(value.size()) + value;
}
std::string value_of(size_t owner, size_t bytes) {
  return text(number(owner) + std::string(bytes - 8, 'v'));
}

struct Step {
  std::string request, reply;
};
/// A rank counts itself, sets its key if it has one, and then reads.
struct Script {
  std::string set;
  std::shared_ptr<std::vector<Step>> reads;
};
std::string count_request() {
  return kAdd + text("init/") + number(1);
}
Step wait_step(size_t count, const std::string& keys) {
  return {kWait + number(count) + keys, std::string(1, '\0')};
}

/// As torch 2.16 does. The switches are GLOO_ENABLE_STORE_V2_API and GLOO_ENABLE_RANK_AS_SEQUENCE_NUMBER.
std::vector<Script> gloo_scripts(size_t ranks, bool switches) {
  const size_t bytes = kGlooAddressBytes + (switches ? 0 : 8 * ranks);
  const size_t batch = switches ? kGlooBatchKeys : 1;
  const auto reads = std::make_shared<std::vector<Step>>();
  std::vector<Script> scripts;
  for (size_t first = 0; first < ranks; first += batch) {
    const size_t count = std::min(batch, ranks - first);
    std::string keys, values;
    for (size_t rank = first; rank < first + count; ++rank) {
      const std::string key = text("/default_pg/0//cpu//0/" + std::to_string(rank));
      scripts.push_back({kSet + key + value_of(rank, bytes), reads});
      keys += key;
      values += value_of(rank, bytes);
    }
    reads->insert(reads->end(), switches ? 1 : 2, wait_step(count, keys));
    reads->push_back({switches ? kMultiGet + number(count) + keys : kGet + keys, values});
  }
  return scripts;
}

/// The first rank of each group sets its id and the others get it. This was not recorded, which needs GPUs.
/// The ranks of a node are in different groups, as in data parallelism, so they share nothing.
std::vector<Script> nccl_scripts(size_t ranks) {
  std::vector<Script> scripts;
  for (size_t rank = 0; rank < ranks; ++rank) {
    const size_t group = rank % kNcclGroups;
    const std::string key = text("/default_pg/0//" + std::to_string(group + 1) + "//cuda//0");
    Script& script = scripts.emplace_back(Script{"", std::make_shared<std::vector<Step>>()});
    if (rank == group)
      script.set = kSet + key + value_of(group, kNcclIdBytes);
    else
      *script.reads = {wait_step(1, key), {kGet + key, value_of(group, kNcclIdBytes)}};
  }
  return scripts;
}

/// All ranks meet at one barrier.
std::vector<Script> barrier_scripts(size_t ranks) {
  const Step step{kBarrier + text("/barrier") + number(ranks), std::string(1, '\0')};
  return {ranks, Script{"", std::make_shared<std::vector<Step>>(1, step)}};
}

/// All ranks set a gloo address of full size, and the ranks of the first node read all of them.
std::vector<Script> fill_scripts(size_t ranks) {
  std::vector<Script> scripts = gloo_scripts(ranks, false);
  for (size_t rank = kRanksPerNode; rank < ranks; ++rank)
    scripts[rank].reads = std::make_shared<std::vector<Step>>();
  return scripts;
}

/// Each rank sets a key and gets it a thousand times.
std::vector<Script> get_scripts(size_t ranks) {
  const std::string key = text("/key"), value = value_of(0, 16);
  const auto reads = std::make_shared<std::vector<Step>>();
  for (int i = 0; i < 1000; ++i) reads->insert(reads->end(), {wait_step(1, key), {kGet + key, value}});
  return {ranks, Script{kSet + key + value, reads}};
}

std::vector<Script> scripts_of(const std::string& work, size_t ranks) {
  if (work == "nccl") return nccl_scripts(ranks);
  if (work == "barrier") return barrier_scripts(ranks);
  if (work == "fill") return fill_scripts(ranks);
  if (work == "gets") return get_scripts(ranks);
  return gloo_scripts(ranks, work == "gloo-switches");
}

class SimulatedRank {
 public:
  SimulatedRank(asio::io_context& context, const asio::ip::address& own, const asio::ip::tcp::endpoint& store,
                const Script& script)
      : script_(script) {
    asio::ip::tcp::socket socket(context, asio::ip::tcp::v4());
    // Otherwise bind() would take a port that no other connection can share.
    socket.set_option(asio::detail::socket_option::boolean<IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT>(true));
    socket.bind({own, 0});
    socket.connect(store);
    socket.set_option(asio::ip::tcp::no_delay(true));
    asio::write(socket, asio::buffer("\x00\xce\xf7\x85\x3c\x0dping", 10));
    std::array<char, 4> pong{};
    asio::read(socket, asio::buffer(pong));
    socket_ = socket.release();  // plain system calls leave the most CPU time to what is measured
  }
  [[nodiscard]] int socket() const { return socket_; }
  void start() const { send(count_request()); }

  /// True when the rank has finished.
  bool receive(std::string& buffer) {
    const ssize_t bytes = ::read(socket_, buffer.data(), buffer.size());
    RALLY_CHECK(bytes > 0, "the store closed a connection at read", next_);
    const std::string_view got(buffer.data(), static_cast<size_t>(bytes));
    const std::string* expected = next_ == 0 ? nullptr : &(*script_.reads)[next_ - 1].reply;
    RALLY_CHECK(expected == nullptr || expected->compare(received_, got.size(), got) == 0,
                "a wrong reply to read", next_);
    received_ += got.size();
    if (received_ < (expected == nullptr ? sizeof(int64_t) : expected->size())) return false;
    received_ = 0;
    if (next_ == 0 && !script_.set.empty()) send(script_.set);
    if (next_ == script_.reads->size()) return true;
    send((*script_.reads)[next_++].request);
    return false;
  }

 private:
  void send(const std::string& bytes) const {
    const ssize_t sent = ::write(socket_, bytes.data(), bytes.size());
    RALLY_CHECK(sent == std::ssize(bytes), "sent", sent);
  }

  const Script& script_;
  int socket_ = -1;
  size_t next_ = 0;      ///< of the script's reads
  size_t received_ = 0;  ///< bytes of the current reply
};

/// The parent and a process of ranks tell each other numbers. If one fails, so does the other.
class Pipe {
 public:
  explicit Pipe(int socket) : socket_(socket) {}
  void tell(double number) const {
    RALLY_CHECK(::write(socket_, &number, sizeof number) == sizeof number, "errno", errno);
  }
  [[nodiscard]] double hear() const {
    double number = 0;
    RALLY_CHECK(::read(socket_, &number, sizeof number) == sizeof number, "a process has ended; errno",
                errno);
    return number;
  }

 private:
  int socket_;
};

double seconds_of(clockid_t clock) {
  timespec time{};
  clock_gettime(clock, &time);
  return static_cast<double>(time.tv_sec) + static_cast<double>(time.tv_nsec) / 1e9;
}

/// Returns when the last rank has finished.
void form_groups(const std::deque<SimulatedRank>& ranks, int poller) {
  for (const SimulatedRank& rank : ranks) rank.start();
  std::string buffer(128 << 10, '\0');
  std::array<epoll_event, 256> events{};
  for (size_t finished = 0; finished < ranks.size();) {
    const int ready = epoll_wait(poller, events.data(), events.size(), 120'000);
    RALLY_CHECK(ready != 0, "no reply for two minutes; finished ranks:", finished);
    for (int i = 0; i < ready; ++i)
      if (static_cast<SimulatedRank*>(events[i].data.ptr)->receive(buffer)) ++finished;
  }
}

/// Simulates the ranks from `first` on. They use the port that the parent tells, or else agents of their own.
[[noreturn]] void run_ranks(const std::vector<Script>& scripts, size_t first,
                            const std::vector<uint16_t>& members, Pipe parent) {
  const auto nodes_of = [](size_t ranks) { return (ranks + kRanksPerNode - 1) / kRanksPerNode; };
  const size_t count = std::min(kRanksPerProcess, scripts.size() - first);
  const asio::ip::address_v4 loopback = asio::ip::address_v4::loopback();
  const asio::ip::address_v4 own(loopback.to_uint() + 1 + static_cast<uint32_t>(first / kRanksPerProcess));
  std::vector<uint16_t> ports = {static_cast<uint16_t>(parent.hear())};
  std::optional<Agents> agents;
  if (ports[0] == 0) {
    const Agents::Part part{nodes_of(first), nodes_of(scripts.size()), own.to_string()};
    ports = agents.emplace(members, "groups", nodes_of(count), part).ports();
  }
  asio::io_context context;
  std::deque<SimulatedRank> ranks;
  const int poller = epoll_create1(0);
  for (size_t i = 0; i < count; ++i) {
    const asio::ip::tcp::endpoint store(agents ? own : loopback, ports[i / kRanksPerNode % ports.size()]);
    SimulatedRank& rank = ranks.emplace_back(context, own, store, scripts[first + i]);
    epoll_event event{EPOLLIN, {&rank}};
    epoll_ctl(poller, EPOLL_CTL_ADD, rank.socket(), &event);
  }
  parent.tell(0);
  (void)parent.hear();
  const double thread_before = seconds_of(CLOCK_THREAD_CPUTIME_ID);
  const double process_before = seconds_of(CLOCK_PROCESS_CPUTIME_ID);
  form_groups(ranks, poller);
  const double ranks_seconds = seconds_of(CLOCK_THREAD_CPUTIME_ID) - thread_before;
  parent.tell(ranks_seconds);
  parent.tell(seconds_of(CLOCK_PROCESS_CPUTIME_ID) - process_before - ranks_seconds);
  // If these agents left now, they would end the round of the others.
  while (true) pause();
}

void measure(const std::vector<Script>& scripts, const std::string& mode,
             const std::vector<uint16_t>& ports) {
  std::vector<Pipe> children;
  for (size_t first = 0; first < scripts.size(); first += kRanksPerProcess) {
    std::array<int, 2> ends{};
    RALLY_CHECK(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends.data()) == 0, "errno", errno);
    const pid_t child = fork();
    RALLY_CHECK(child >= 0, "errno", errno);
    if (child == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      close(ends[0]);
      run_ranks(scripts, first, ports, Pipe(ends[1]));
    }
    close(ends[1]);
    children.emplace_back(ends[0]);
  }
  std::optional<Agents> shared;
  uint16_t port = mode == "server" ? ports[0] : 0;
  if (mode == "shared") port = shared.emplace(ports, "groups", 1).ports()[0];
  for (const Pipe& child : children) child.tell(port);
  for (const Pipe& child : children) (void)child.hear();
  std::cout << "ready" << std::endl;
  std::cin.get();
  const double start = seconds_of(CLOCK_MONOTONIC), own_before = seconds_of(CLOCK_PROCESS_CPUTIME_ID);
  for (const Pipe& child : children) child.tell(0);
  double ranks_seconds = 0, agents_seconds = 0;
  for (const Pipe& child : children) {
    ranks_seconds += child.hear();
    agents_seconds += child.hear();
  }
  std::cout << seconds_of(CLOCK_MONOTONIC) - start << " " << ranks_seconds << " "
            << agents_seconds + seconds_of(CLOCK_PROCESS_CPUTIME_ID) - own_before << std::endl;
  _exit(0);  // freeing the caches of the agents takes seconds
}

int run(const std::vector<std::string>& arguments) {
  if (arguments.size() < 4) {
    std::cerr
        << "usage: groups_bench gloo|gloo-switches|nccl|barrier|fill|gets RANKS server|agents|shared|print "
           "NUMBER...\n";
    return 2;
  }
  const std::string &work = arguments[0], &mode = arguments[2];
  const size_t ranks = std::stoul(arguments[1]);
  const auto scripts = scripts_of(work, ranks);
  if (mode == "print") {
    const Script& script = scripts.at(std::stoul(arguments[3]));
    std::cout << count_request() << script.set;
    for (const Step& step : *script.reads) std::cout << step.request;
    return 0;
  }
  std::vector<uint16_t> ports;
  for (size_t i = 3; i < arguments.size(); ++i)
    ports.push_back(static_cast<uint16_t>(std::stoul(arguments[i])));
  measure(scripts, mode, ports);
  return 0;
}

}  // namespace
}  // namespace rallypoint::bench

int main(int argc, char** argv) {
  return rallypoint::bench::run({argv + 1, argv + argc});
}
