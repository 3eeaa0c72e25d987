// Member: the server::LocalMember of one process, with what server::Node adds for the supervisor. The
// scheduler runs it. A Machine makes one for each node that its Lifecycle asks for, also while it waits for
// an identity.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "server/lifecycle/member/local_member.h"
#include "server/lifecycle/startup/lifecycle.h"
#include "tests/sim/node/operators/checker.h"
#include "tests/sim/node/operators/links.h"

namespace rallypoint::node_sim::operators {

class Member final : public std::enable_shared_from_this<Member>,
                     private server::TransportHandler,
                     private server::ReplySink {
 public:
  Member(Site& site, Machine& machine, server::Bootstrapped booted, pb::ClusterAnswer description,
         unsigned wanted_size);

  void start();
  /// The machine hears of the end with on_member_stopped().
  void shut_down() { post(server::Shutdown{}); }
  void close_port(bool has_power) { links_->stop(has_power); }

  // As server::Node has them for the supervisor.
  [[nodiscard]] pb::ClusterAnswer report() const { return member_->loop().report(); }
  [[nodiscard]] server::NodeNews take_news() { return std::exchange(news_, {}); }
  [[nodiscard]] bool has_news() const { return must_stop() || news_.was_refused || !news_.callers.empty(); }
  [[nodiscard]] bool must_stop() const { return news_.ends_member(); }
  void describe(pb::ClusterAnswer description, uint64_t cluster_id);
  void set_wanted_size(unsigned size);

  // For clients and the operator.
  void put(const std::string& key, const std::string& value);
  void remove_member(NodeId id);
  void update_member(NodeId id, const std::string& url);
  [[nodiscard]] uint64_t cluster_id() const { return cluster_id_; }
  [[nodiscard]] bool is_leader() const { return member_->loop().view().is_leader(); }
  [[nodiscard]] const server::StateMachine& state() const { return member_->loop().machine(); }

 private:
  void on_messages(std::vector<raft::Message>&& messages) override;
  void on_app(NodeId from, uint8_t type, Bytes payload) override;
  void on_peer_lost(NodeId peer) override { post(server::PeerLost{peer}); }
  void on_peer_up(NodeId) override {}
  void on_removed(NodeId peer) override { post(server::PeerRemovedUs{peer}); }
  void on_stranger(const server::Hello& hello) override;
  void on_refused() override;
  [[nodiscard]] std::string answer(std::string_view question, bool is_tls) override;
  void deliver(std::vector<server::Reply>&& replies) override;

  [[nodiscard]] server::MemberNetwork network();
  [[nodiscard]] server::MemberExecutor executor();
  [[nodiscard]] server::MemberReports reports();
  [[nodiscard]] TableEngine& engine() const { return static_cast<TableEngine&>(*state().engine()); }
  void post(server::NodeEvent&& event) { member_->post(std::move(event)); }
  template <class Request>
  void submit(Request request);
  /// Runs `step` once after `delay`, unless `is_due` says that it is planned already.
  void plan(bool& is_due, Duration delay, void (Member::*step)());
  /// Runs code of the member. Returns false if the process has ended in it.
  bool survives(const std::function<void()>& code);
  void turn();
  void run_disk();
  void measure_disk();

  Site& site_;
  World& world_;
  Machine& machine_;
  const ClusterId cluster_id_;
  Record record_;
  pb::ClusterAnswer description_;
  server::NodeNews news_;
  std::shared_ptr<Links> links_;
  std::unique_ptr<server::LocalMember> member_;
  std::map<uint64_t, Put> puts_;   ///< by token, until they are answered
  std::vector<Put> acknowledged_;  ///< in this turn
  uint64_t tokens_ = 0;
  bool is_turn_due_ = false;
  bool is_disk_due_ = false;
  bool is_measurement_due_ = false;
  Instant timer_at_;
};

}  // namespace rallypoint::node_sim::operators
