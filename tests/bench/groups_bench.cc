// Simulated ranks form process groups over TCPStore ports; tests/bench/groups_table.py runs it.
//
//   groups_bench WORK RANKS server PORT        all ranks use one TCPStore server
//   groups_bench WORK RANKS agents PORT...     real agents, 8 ranks each, in front of these members
//   groups_bench WORK RANKS shared PORT...     all ranks use the port of one agent
//   groups_bench WORK RANKS print RANK         writes what that rank sends, to compare it with torch
//
// WORK is gloo, gloo-switches, nccl, fill or gets. Each rank has a connection and one request at a time, and
// checks every byte of each reply. The time runs from when all are connected. Ranks do not connect to each
// other.
#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>
#include <chrono>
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
constexpr size_t kGlooAddressBytes = 154;  ///< with a host name of two letters
constexpr size_t kGlooBatchKeys = 128;
constexpr size_t kNcclGroups = 32;
constexpr size_t kNcclIdBytes = 128;
constexpr char kSet = 1, kGet = 3, kAdd = 4, kWait = 6, kMultiGet = 10;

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
  if (work == "fill") return fill_scripts(ranks);
  if (work == "gets") return get_scripts(ranks);
  return gloo_scripts(ranks, work == "gloo-switches");
}

class SimulatedRank {
 public:
  SimulatedRank(asio::io_context& context, uint16_t port, const Script& script) : script_(script) {
    asio::ip::tcp::socket socket(context);
    socket.connect({asio::ip::address_v4::loopback(), port});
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

/// Returns the seconds until the last rank has finished.
double form_groups(const std::vector<Script>& scripts, const std::vector<uint16_t>& ports) {
  asio::io_context context;
  std::deque<SimulatedRank> ranks;
  const int poller = epoll_create1(0);
  for (size_t i = 0; i < scripts.size(); ++i) {
    SimulatedRank& rank = ranks.emplace_back(context, ports[i / kRanksPerNode % ports.size()], scripts[i]);
    epoll_event event{EPOLLIN, {&rank}};
    epoll_ctl(poller, EPOLL_CTL_ADD, rank.socket(), &event);
  }
  const auto start = std::chrono::steady_clock::now();
  for (const SimulatedRank& rank : ranks) rank.start();
  std::string buffer(128 << 10, '\0');
  std::array<epoll_event, 256> events{};
  for (size_t finished = 0; finished < ranks.size();) {
    const int ready = epoll_wait(poller, events.data(), events.size(), 120'000);
    RALLY_CHECK(ready != 0, "no reply for two minutes; finished ranks:", finished);
    for (int i = 0; i < ready; ++i)
      if (static_cast<SimulatedRank*>(events[i].data.ptr)->receive(buffer)) ++finished;
  }
  return std::chrono::duration<double>(std::chrono::steady_clock::now() - start).count();
}

int run(const std::vector<std::string>& arguments) {
  if (arguments.size() < 4) {
    std::cerr << "usage: groups_bench gloo|gloo-switches|nccl|fill|gets RANKS server|agents|shared|print "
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
  std::optional<Agents> agents;
  if (mode != "server") {
    const size_t nodes = mode == "shared" ? 1 : (ranks + kRanksPerNode - 1) / kRanksPerNode;
    ports = agents.emplace(ports, "groups", nodes).ports();
  }
  std::cout << form_groups(scripts, ports) << std::endl;
  _exit(0);  // freeing the caches of a thousand agents takes seconds
}

}  // namespace
}  // namespace rallypoint::bench

int main(int argc, char** argv) {
  return rallypoint::bench::run({argv + 1, argv + argc});
}
