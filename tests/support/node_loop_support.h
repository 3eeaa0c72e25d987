// A cluster of LocalMembers on one thread: virtual clock, network and files in memory, logs that become durable when the
// test lets them. A snapshotter works only when the test calls its run_ready().
#pragma once

#include <gtest/gtest.h>

#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "server/coordination/cluster_info.h"
#include "server/lifecycle/member/local_member.h"
#include "storage/fs/memory_file_system.h"
#include "tests/support/memory_engine.h"
#include "tests/support/test_accounts.h"

namespace rallypoint::server {

class TestClock final : public Clock {
 public:
  mutable Instant now{1'000'000};
  Duration wall_is_ahead;  ///< the wall clock was set
  uint64_t boots = 1;
  Duration look;  ///< time that a look at it takes
  [[nodiscard]] Instant monotonic() const override { return now = now + look; }
  [[nodiscard]] uint64_t machine() const override { return boots; }
  [[nodiscard]] int64_t wall_unix_ns() const override { return 1'700'000'000'000'000'000 + (now.us + wall_is_ahead.us) * 1000; }
};

/// A net loop's mailbox that only remembers.
class Answers final : public ReplySink {
 public:
  void deliver(std::vector<Reply>&& batch) override {
    for (Reply& reply : batch) by_token[reply.token].push_back(std::move(reply));
  }
  std::map<uint64_t, std::vector<Reply>> by_token;
};

class TestNode {
 public:
  struct Sent {
    std::optional<raft::Message> message;
    NodeId to;
    uint8_t type = 0;
    Bytes payload;
  };

  TestNode(NodeId id, const raft::Membership& membership, const Clock& clock, const StateSettings& state = {}) : id(id), clock_(clock) {
    settings.raft.id = id;
    settings.raft.directory = DirectoryId(id.value() * 1000);
    settings.raft.heartbeat_ticks = 4;
    settings.raft.election_ticks = 20;
    settings.seed = id.value();
    settings.compact_bytes = 1 << 20;
    settings.cluster_id = 77;
    settings.data_dir = "data";
    settings.name = "n" + std::to_string(id.value());
    settings.client_urls = {"http://" + settings.name + ":2379"};
    settings.state = state;
    raft::RestoredState log;
    log.snapshot.membership = membership;
    restart_with(log);
  }

  /// The process is killed and started again: what was durable is there.
  void restart() {
    member.reset();
    out.clear();
    written = {};
    engine->crash();
    settings.nonce = registration_nonce(settings.raft.directory, ++starts_ << 32);
    settings.requests.session = settings.nonce;
    MemberEnvironment environment = make_environment();
    if (adjust_environment) adjust_environment(environment);
    const Identity identity{settings.cluster_id, id, settings.raft.directory, settings.name};
    auto opened = open_member(files, settings.data_dir, identity, {environment.engine.open, kLogOptions, settings.state});
    RALLY_CHECK(opened.is_ok(), "error", opened.status());
    member = std::make_unique<LocalMember>(settings, std::move(*opened), std::move(environment));
    loop = &member->loop();
  }
  /// The same, but it finds this log in place of its own.
  void restart_with(const raft::RestoredState& log) {
    member.reset();
    RALLY_CHECK(files.remove_all(kLogFolder).is_ok() && files.create_directories(kLogFolder).is_ok());
    const auto wal = storage::Wal::create(files, kLogFolder, settings.raft.directory, kLogOptions, log.snapshot.membership).value().wal;
    raft::Write write;
    write.hard_state = log.hard_state;
    write.entries = log.entries;
    RALLY_CHECK(wal->restart_at(log.snapshot).is_ok() && wal->append({&write, 1}).is_ok() && wal->sync().is_ok());
    restart();
  }
  /// What a restart would find.
  [[nodiscard]] raft::RestoredState durable_log() {
    storage::MemoryFileSystem copy;  // Opening a log changes its files.
    RALLY_CHECK(copy.create_directories(kLogFolder).is_ok());
    for (const auto names = files.list(kLogFolder); const std::string& name : *names)
      if (const std::string path = kLogFolder + ("/" + name); name != storage::KeptEntries::kFolderName) copy.set_contents(path, files.contents(path));
    auto log = storage::Wal::open(copy, kLogFolder, settings.raft.directory, kLogOptions).value();
    return {log.hard_state, log.start, std::move(log.entries), {}};
  }

  void post(NodeEvent event) { member->post(std::move(event)); }
  /// Returns the call's token.
  template <class T>
  uint64_t ask(T request) {
    request.call = {&answers, ++tokens};
    request.call.account = accounts[tokens % kConnections];
    std::vector<Request> batch;
    batch.emplace_back(std::move(request));
    post(std::move(batch));
    return tokens;
  }
  uint64_t put(const std::string& path, const std::string& value, std::optional<int64_t> ttl_s = {}) {
    V2Write write;
    write.request.path = path;
    write.request.value = Bytes::copy_of(value);
    write.request.ttl_s = ttl_s;
    return ask(std::move(write));
  }
  uint64_t get(const std::string& path, bool linearizable = true) { return ask(V2Read{{}, {path, false, false}, linearizable}); }
  uint64_t change_member(ChangeMember::Kind kind, uint64_t target, std::vector<std::string> urls = {}, bool learner = false) {
    return ask(ChangeMember{{}, kind, target, std::move(urls), learner});
  }

  [[nodiscard]] bool is_leader() const { return loop->view().is_leader(); }
  [[nodiscard]] bool answered(uint64_t token) const { return answers.by_token.contains(token); }
  /// The first answer: a value, "e<code>" of v2, "member <id>", "OK", or a status. It is an error if there are more.
  [[nodiscard]] std::string answer(uint64_t token) const {
    auto it = answers.by_token.find(token);
    if (it == answers.by_token.end()) return "none";
    EXPECT_EQ(it->second.size(), 1u) << "answered more than once";
    const Reply& reply = it->second.front();
    if (const auto* event = std::get_if<v2::EventPtr>(&reply.body)) return (*event)->node.value ? (*event)->node.value->to_string() : "(deleted)";
    if (const auto* error = std::get_if<v2::Error>(&reply.body)) return "e" + std::to_string(error->code);
    if (const auto* added = std::get_if<Member>(&reply.body)) return "member " + std::to_string(added->id);
    const Status& status = std::get<Status>(reply.body);
    return status.is_ok() ? "OK" : status.to_string();
  }

  static constexpr uint64_t kConnections = 128;  ///< calls use them in turn
  const NodeId id;
  TestAccounts accounts;
  NodeSettings settings;
  std::shared_ptr<storage::MemoryEngine> engine = std::make_shared<storage::MemoryEngine>();
  storage::MemoryFileSystem files;
  std::unique_ptr<LocalMember> member;
  NodeLoop* loop = nullptr;       ///< of `member`
  Answers answers;
  std::vector<Sent> out;
  raft::WriteNumber written;      ///< handed over
  size_t writes_made = 0;
  bool disk_holds = false;        ///< nothing becomes durable meanwhile
  bool quick_disk = false;        ///< writes are durable at once where the loop may wait for them
  bool stopped = false;           ///< neither runs nor hears
  bool cut_off = false;           ///< runs, but nothing goes in or out
  bool is_in_turn = false;        ///< step() does not begin another one
  std::function<void()> in_yield;  ///< what happens while it is in the middle of long work
  std::function<void(MemberEnvironment&)> adjust_environment;  ///< at the next start
  bool removed = false;
  Status diverged;                ///< what it said of its state
  pb::ClusterInfo members;
  uint64_t tokens = 0;

 private:
  static constexpr const char* kLogFolder = "data/wal";
  static constexpr storage::WalOptions kLogOptions{.segment_bytes = 16 << 10, .hasty_segment_bytes = 16 << 10};

  MemberEnvironment make_environment() {
    MemberEnvironment made{clock_, files, {}, {}, {}, {}};
    made.engine.open = [this](const std::string&) { return std::shared_ptr<storage::Engine>(engine); };
    made.network.send = [this](std::vector<raft::Message>&& messages) {
      for (raft::Message& message : messages) {
        const NodeId to = message.to;
        out.push_back({std::move(message), to, 0, {}});
      }
    };
    made.network.send_app = [this](NodeId to, uint8_t type, Bytes payload) { out.push_back({std::nullopt, to, type, std::move(payload)}); };
    made.network.members_changed = [this](const StateMachine& machine) { members = cluster_info_of(machine.applied().membership); };
    made.network.serve = [this] {
      if (in_yield) in_yield();
    };
    made.executor.run_read = [](const std::function<void()>& read, bool) { read(); };
    made.executor.may_write_inline = [this](const std::vector<raft::Write>& writes) {
      written = writes.back().number;
      writes_made += writes.size();
      return quick_disk;
    };
    made.reports.removed = [this](const std::string&) { removed = true; };
    made.reports.diverged = [this](const Status& status) { diverged = status; };
    made.reports.failed = [](const Status& status) { ADD_FAILURE() << "the node stops: " << status; };
    return made;
  }

  const Clock& clock_;
  uint64_t starts_ = 0;
};

class TestNodes {
 public:
  /// `state_of`: what the founders' states are made with; they should not differ.
  explicit TestNodes(std::vector<uint64_t> founders, const std::function<StateSettings(uint64_t id)>& state_of = [](uint64_t) { return StateSettings(); }) {
    raft::Membership membership;
    pb::ClusterInfo info;
    for (uint64_t id : founders) {
      raft::put_in(membership.voters, {NodeId(id), {}});
      auto* member = info.add_members();
      member->set_id(id);
      member->set_name("n" + std::to_string(id));
      member->add_peer_urls("http://n" + std::to_string(id) + ":2380");
    }
    membership.context = encode(info);
    for (uint64_t id : founders) nodes.push_back(std::make_unique<TestNode>(NodeId(id), membership, clock, state_of(id)));
  }
  TestNode& add(uint64_t id, const raft::Membership& membership) {
    nodes.push_back(std::make_unique<TestNode>(NodeId(id), membership, clock));
    return *nodes.back();
  }
  /// One that joins: it knows of a cluster, but of no voters.
  TestNode& join(uint64_t id) {
    raft::Membership membership;
    membership.context = encode(leader()->members);
    return add(id, membership);
  }
  TestNode& node(uint64_t id) {
    for (auto& node : nodes)
      if (node->id == NodeId(id)) return *node;
    ADD_FAILURE() << "no node " << id;
    return *nodes.front();
  }
  TestNode* leader() {
    for (auto& node : nodes)
      if (!node->stopped && !node->cut_off && node->is_leader()) return node.get();
    return nullptr;
  }
  TestNode& follower() {
    for (auto& node : nodes)
      if (!node->stopped && !node->is_leader()) return *node;
    ADD_FAILURE() << "no follower";
    return *nodes.front();
  }

  /// A millisecond: what was sent arrives, what was written is durable, everybody takes a turn.
  void step() {
    clock.now = clock.now + Duration::millis(1);
    for (auto& from : nodes) {
      for (TestNode::Sent& sent : std::exchange(from->out, {})) {
        if (from->stopped || from->cut_off) continue;
        for (auto& to : nodes) {
          if (to->id != sent.to || to->stopped || to->cut_off || (lose && lose(sent))) continue;
          if (sent.message) to->post(std::vector<raft::Message>{std::move(*sent.message)});
          else to->post(PeerApp{from->id, sent.type, sent.payload});
        }
      }
      const Duration look = std::exchange(clock.look, {});  // A log has its own thread, so it takes none of the loop's time.
      if (!from->disk_holds) from->member->log().run_ready();
      clock.look = look;
    }
    for (auto& node : nodes) {
      if (node->stopped || std::exchange(node->is_in_turn, true)) continue;
      node->member->turn();
      node->is_in_turn = false;
    }
  }
  void run(Duration time) {
    const Instant until = clock.now + time;
    while (clock.now < until) step();
  }
  /// Steps until it holds; false if it did not within a virtual minute.
  bool run_until(const std::function<bool()>& condition) {
    const Instant until = clock.now + Duration::seconds(60);
    while (!condition()) {
      if (until < clock.now) return false;
      step();
    }
    return true;
  }
  /// There is a leader, and everybody who runs is registered.
  bool settle() {
    return run_until([&] {
      if (leader() == nullptr) return false;
      for (auto& node : nodes)
        if (!node->stopped && !node->cut_off && !node->loop->view().unhealthy_reason.empty()) return false;
      return true;
    });
  }

  TestClock clock;
  std::vector<std::unique_ptr<TestNode>> nodes;
  std::function<bool(const TestNode::Sent&)> lose;
};

inline bool is_write_to(const TestNode::Sent& sent, NodeId to) {
  return sent.to == to && sent.message && std::holds_alternative<raft::AppendRequest>(sent.message->body);
}

}  // namespace rallypoint::server
