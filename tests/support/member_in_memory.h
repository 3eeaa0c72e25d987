// MemberInMemory: the real services and the real node loop of a one-member cluster, without sockets and with
// virtual time. It can go back to an earlier state, and it checks that its state survives a restart.
#pragma once

#include <chrono>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "server/clients/api/cluster/services.h"
#include "server/clients/api/v3/services.h"
#include "server/clients/auth/authenticator.h"
#include "server/common/obs/logging.h"
#include "server/training/state/training_state.h"
#include "tests/support/node_loop_support.h"
#include "tests/support/request_variations.h"

namespace rallypoint::server {

class MemberInMemory final : public Backend {
 public:
  struct Image {
    ClusterVersion version = ClusterVersion::k1;
    storage::MemoryEngine::Rows rows;
    raft::RestoredState log;
    Instant now;
  };
  struct Outcome {
    std::optional<Status> status;  ///< Nothing if the call was still open.
    std::vector<std::string> responses;
    [[nodiscard]] bool is_accepted() const { return !status || status->is_ok(); }
  };
  /// A member of an earlier release proposes a request of rallypoint.v1 with its unknown fields.
  enum class Proposer : uint8_t { kThisRelease, kEarlierRelease };

  MemberInMemory() {
    RALLY_CHECK(init_logging("error", {"stderr"}, "").is_ok());
    register_v3_services(table_, {.authenticator = &*authenticator_});
    register_rally_services(table_, {.tokens = &authenticator_->tokens});
  }

  /// Founds a new cluster of that version.
  void found(ClusterVersion version) {
    nodes_ = std::make_unique<TestNodes>(std::vector<uint64_t>{1},
                                         [&](uint64_t) { return StateSettings{.newest = version}; });
    node().quick_disk = true;
    RALLY_CHECK(nodes_->settle() &&
                nodes_->run_until([&] { return machine().cluster_version() == version; }));
  }
  [[nodiscard]] Image save() {
    write_state();
    return {node().settings.state.newest, node().engine->rows(), node().durable_log(), nodes_->clock.now};
  }
  /// Requires an earlier found().
  void restore(const Image& image) {
    TestNode& member = node();
    member.settings.state.newest = image.version;
    member.engine = std::make_shared<storage::MemoryEngine>(0, image.rows);
    nodes_->clock.now = image.now;
    member.restart_with(image.log);
    authenticator_.emplace(kClusterId, kTokenTtl, std::nullopt, kBcryptCost);
    RALLY_CHECK(nodes_->run_until([&] { return !member.loop->is_catching_up(); }));
    pass(Duration::millis(120));  // for the entries that a new leader makes by itself
  }
  /// In steps that are too short to count as a pause of the process.
  void pass(Duration time) {
    for (const Instant until = nodes_->clock.now + time; nodes_->clock.now < until; nodes_->step())
      nodes_->clock.now = nodes_->clock.now + Duration::millis(29);
  }

  /// Sends one request as root. Its client leaves if the call is still open after some steps.
  Outcome call(const RpcMethod& method, const std::string& request,
               Proposer proposer = Proposer::kThisRelease, const std::string& idempotency_key = {}) {
    constexpr int kStepsMax = 15;
    Client client(*this, proposer == Proposer::kEarlierRelease ? &request : nullptr, idempotency_key);
    const auth::Policy& policy = machine().auth().policy();
    if (policy.enabled) client.set_caller(policy.users.at("root")->login);
    const std::unique_ptr<RpcHandler> handler = method.make(client);
    handler->on_message(request);
    // The thread for passwords needs real time. Such a call always ends.
    const bool has_password = method.request->FindFieldByName("password") != nullptr;
    const auto until = std::chrono::steady_clock::now() + std::chrono::seconds(has_password ? 10 : 0);
    for (int step = 0;
         !client.outcome.status && (step < kStepsMax || std::chrono::steady_clock::now() < until); ++step) {
      nodes_->step();
      for (Reply& reply : inbox_.take())
        if (!client.outcome.status && reply.token == client.token) handler->on_reply(std::move(reply));
    }
    if (!client.outcome.status) {
      handler->on_cancel();
      nodes_->step();
    }
    return std::move(client.outcome);
  }

  /// Loads the saved state into a second machine and compares the two. Then it lets all deadlines of that
  /// machine pass, and loads its state once more.
  [[nodiscard]] Status check_saved_state() {
    write_state();
    auto copy = load_and_compare(machine(), node().engine->rows());
    if (!copy.is_ok()) return copy.status();
    StateMachine& later = **copy;
    for (const int64_t seconds : {1, 15, 700, 90'000, 40'000'000, 40'000'000}) {
      const Instant now = later.cluster_time() + Duration::seconds(seconds);
      Effects effects;
      RALLY_RETURN_IF_ERROR(later.apply({later.applied().term, later.applied().index + 1,
                                         raft::EntryKind::kCommand, encode_entry({now, now.us}, {})},
                                        effects));
      rally_of(later).runs().check_invariants();
    }
    RALLY_RETURN_IF_ERROR(later.write_batch());
    return load_and_compare(later, static_cast<storage::MemoryEngine&>(*later.engine()).rows()).status();
  }

  [[nodiscard]] variations::Facts facts() const {
    const rendezvous::Run* run = rally_of(machine()).runs().find("job");
    if (run == nullptr) return {};
    v1::InquiryRequest request;
    request.set_job("job");
    request.set_attempt(run->row().attempt());
    v1::InquiryResponse inquiry;
    inquiry.ParseFromString(
        rally_of(machine()).ask(rendezvous::Kind::kInquiry, request.SerializeAsString()).response);
    return {run->row().last_round(), run->row().attempt(), inquiry.inquiry(), inquiry.sample()};
  }
  [[nodiscard]] const RpcTable& table() const { return table_; }
  [[nodiscard]] const StateMachine& machine() const { return node().loop->machine(); }

  // Backend
  void submit(std::vector<Request>&& requests) override { node().post(std::move(requests)); }
  [[nodiscard]] ClusterView cluster_view() const override { return node().loop->view(); }
  [[nodiscard]] uint64_t cluster_id() const override { return kClusterId; }
  [[nodiscard]] std::shared_ptr<const auth::Policy> auth_policy() const override {
    return node().loop->published_policy().get();
  }
  /// Serials repeat after restore(), so no caller may keep a policy.
  [[nodiscard]] uint64_t auth_serial() const override { return UINT64_MAX; }
  [[nodiscard]] Result<Bytes> read_series(auth::Caller caller, std::string_view request) const override {
    return node().loop->monitor().read_series(*auth_policy(), caller, request);
  }

 private:
  static constexpr uint64_t kClusterId = 77;
  static constexpr Duration kTokenTtl = Duration::seconds(300);
  static constexpr int kBcryptCost = 4;

  /// The thread for passwords delivers too.
  class Inbox final : public ReplySink {
   public:
    void deliver(std::vector<Reply>&& replies) override {
      const std::lock_guard lock(mutex_);
      for (Reply& reply : replies) replies_.push_back(std::move(reply));
    }
    std::vector<Reply> take() {
      const std::lock_guard lock(mutex_);
      return std::exchange(replies_, {});
    }

   private:
    std::mutex mutex_;
    std::vector<Reply> replies_;
  };

  /// The transport of one call.
  struct Client final : Rpc {
    Client(MemberInMemory& member, const std::string* as_sent, const std::string& key)
        : member(member), as_sent(as_sent), key(key), token(++member.tokens_) {}

    void send(const Bytes& message, std::string_view own_part) override {
      outcome.responses.push_back(message.to_string().append(own_part));
    }
    void finish(Status status) override { outcome.status = std::move(status); }
    [[nodiscard]] size_t queued_bytes() const override { return 0; }
    Call call() override { return {&member.inbox_, token, caller(), account()}; }
    Call new_call() override {
      token = ++member.tokens_;
      return call();
    }
    [[nodiscard]] Account account() const override { return member.node().accounts[0]; }
    void submit(Request&& request) override {
      if (auto* call = std::get_if<RallyCall>(&request); call != nullptr && as_sent != nullptr)
        call->message = Bytes::copy_of(*as_sent);
      std::vector<Request> batch;
      batch.push_back(std::move(request));
      member.submit(std::move(batch));
    }
    [[nodiscard]] std::string_view metadata(std::string_view name) const override {
      return name == "rallypoint-idempotency-key" ? key : std::string_view();
    }
    [[nodiscard]] Duration time_left() const override { return {}; }
    Backend& backend() override { return member; }

    MemberInMemory& member;
    const std::string* as_sent;
    const std::string& key;
    uint64_t token;
    Outcome outcome;
  };

  [[nodiscard]] TestNode& node() const { return *nodes_->nodes.front(); }
  /// The node loop would do this at its next tick.
  void write_state() { RALLY_CHECK(const_cast<StateMachine&>(machine()).write_batch().is_ok()); }

  static Result<std::unique_ptr<StateMachine>> load_and_compare(const StateMachine& saved,
                                                                const storage::MemoryEngine::Rows& rows) {
    rally_of(saved).runs().check_invariants();
    auto loaded = StateMachine::open(std::make_shared<storage::MemoryEngine>(0, rows), {});
    if (!loaded.is_ok()) return loaded;
    const auto summary = [](const StateMachine& machine) {
      const RallyState& rally = rally_of(machine);
      return std::tuple(machine.applied().index, machine.digest(), rally.next_deadline(), rally.store().use(),
                        rally.store().counted_stores(), rally.runs().open_bytes(), rally.jobs().open_bytes(),
                        rally.jobs().ended_bytes(), machine.v3().keyspace().revision());
    };
    if (summary(**loaded) != summary(saved))
      return Status::data_loss("the loaded state is " + testing::PrintToString(summary(**loaded)) +
                               ", but the saved one was " + testing::PrintToString(summary(saved)));
    return loaded;
  }

  Inbox inbox_;
  std::optional<Authenticator> authenticator_{std::in_place, kClusterId, kTokenTtl, std::nullopt,
                                              kBcryptCost};
  RpcTable table_;
  std::unique_ptr<TestNodes> nodes_;
  uint64_t tokens_ = 0;
};

}  // namespace rallypoint::server
