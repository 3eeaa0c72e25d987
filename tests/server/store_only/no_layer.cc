// A layer without any service. Its program links neither server/training/ nor the rules of rendezvous/.
#include "server/common/layer.h"
#include "server/node/requests/call_service.h"
#include "server/state/write_cost.h"

namespace rallypoint::server {
namespace {

Status no_service() {
  return Status::unimplemented("this member has no service");
}

class NoState final : public ReplicatedService {
 public:
  Status load(const storage::EngineView&) override { return Status::ok(); }
  void collect_changes(storage::WriteBatch&) override {}
  [[nodiscard]] uint64_t digest() const override { return 0; }
  bool remove_ended(size_t, std::optional<uint64_t>) override { return false; }
  Effects::Outcome apply(const pb::Command&, const service::Moment&, Effects&) override {
    return service::Answer::failed(no_service());
  }
  void advance(const service::Moment&, bool, Effects&) override {}
  [[nodiscard]] std::optional<Instant> next_deadline() const override { return std::nullopt; }
  [[nodiscard]] Status check_access(auth::Caller, service::Kind, std::string_view, bool) const override {
    return no_service();
  }
  [[nodiscard]] bool adds_data(service::Kind, std::string_view) const override { return false; }
  [[nodiscard]] WriteCost cost_of(const ServiceWrite&, const WriteCosts&) const override { return {}; }
  [[nodiscard]] SpaceUse use_under(std::string_view) const override { return {}; }
  void list_limits(int64_t, std::vector<LimitUse>&) const override {}
  [[nodiscard]] ServiceSummary summary() const override { return {}; }
  [[nodiscard]] ServiceMethod describe(service::Kind) const override { return {}; }
};

class NoCalls final : public CallService, ServiceMonitor {
 public:
  explicit NoCalls(const CallHost& host) : replies_(host.queues.replies) {}

  void admit(RallyCall&& call, const RequestContext& context) override {
    replies_.fail(call.call, no_service(), context.at);
  }
  void cancel(const CancelCall&, Instant) override {}
  void execute_read(WaitingRead::ServiceRead, const RequestContext&) override {}
  void fail_read(WaitingRead::ServiceRead, Status, Instant, const RaftPosition&) override {}
  void write_applied(Call, service::Answer, const RequestContext&) override {}
  void fail_write(Call, Status, Instant, const RaftPosition&) override {}
  void entries_applied(const Effects&, const RequestContext&) override {}
  void state_replaced(const RequestContext&) override {}
  void policy_changed(const PolicyChange&, const RequestContext&) override {}
  void set_role(const MemberRole&, const RequestContext&) override {}
  void leader_changed() override {}
  void receive(NodeId, uint8_t, const Bytes&, const RequestContext&) override {}
  void member_gone(NodeId, const RequestContext&) override {}
  void step(Step, const RequestContext&) override {}
  void expire(Instant, const RaftPosition&) override {}
  void end_turn() override {}
  void extend_deadlines(Duration) override {}
  [[nodiscard]] Instant next_deadline() const override { return {INT64_MAX}; }
  [[nodiscard]] bool has_ready_reads() const override { return false; }
  ServiceMonitor& monitor() override { return *this; }

  [[nodiscard]] bool is_due(Instant) const override { return false; }
  void sample(const ClusterView&, const RequestContext&, bool) override {}
  [[nodiscard]] Result<Bytes> read_series(const auth::Policy&, auth::Caller,
                                          std::string_view) const override {
    return no_service();
  }
  void append_metrics(std::string&, const auth::Policy&, auth::Caller) const override {}

 private:
  Replies& replies_;
};

}  // namespace

const Layer& layer() {
  static constexpr Layer kNone{
      .make_state = [](const StateHost&) -> std::unique_ptr<ReplicatedService> {
        return std::make_unique<NoState>();
      },
      .make_calls = [](const CallHost& host) -> std::unique_ptr<CallService> {
        return std::make_unique<NoCalls>(host);
      },
      .register_methods = [](RpcTable&, const RallySettings&) {},
      .listen = [](HttpServer&, const Options&) { return Status::ok(); },
      .mark_restored = [](ClusterVersion, storage::WriteBatch&) {},
      .add_jump = [](const storage::Engine&, const Layer::Jump&,
                     storage::WriteBatch&) { return Status::ok(); },
      .mark_tokens_void = [](ClusterVersion, storage::Engine&) { return Status::ok(); },
      .is_opaque_row = [](std::string_view) { return false; }};
  return kNone;
}

}  // namespace rallypoint::server
