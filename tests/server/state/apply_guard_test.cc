// Steps of the log that are left out because they crash the process.
#include "server/training/state/training_state.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

/// Leaves the deadlines of one entry out.
class NoDeadlines final : public ApplyGuard {
 public:
  explicit NoDeadlines(Index entry) : entry_(entry) {}
  bool begin(Index entry, uint32_t step, std::string_view) override {
    return entry != entry_ || step != kDeadlines;
  }
  void end() override {}
  [[nodiscard]] bool refuses(uint32_t, std::string_view) const override { return false; }

 private:
  Index entry_;
};

Bytes join(uint64_t sequence, const std::string& run, int64_t join_timeout_ms) {
  v1::JoinRequest request;
  request.set_run(run);
  request.mutable_node()->set_name("a");
  request.mutable_node()->set_incarnation(7);
  request.mutable_node()->set_local_world_size(1);
  request.mutable_config()->set_min_nodes(2);
  request.mutable_config()->set_join_timeout_ms(join_timeout_ms);
  pb::Command command;
  command.set_node(1);
  command.set_incarnation(1);
  command.set_sequence(sequence);
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kJoin));
  command.mutable_rally_write()->set_request(request.SerializeAsString());
  return Bytes(command.SerializeAsString());
}

TEST(ApplyGuard, RunsWhoseDeadlinesCanNotBeProcessedAreClosedAndTheOthersGoOn) {
  auto machine = open_machine(std::make_shared<storage::MemoryEngine>());
  NoDeadlines guard(Index(3));
  machine->set_guard(&guard);
  Effects effects;
  ASSERT_TRUE(machine->apply(entry_at(1, {registration(NodeId(1), 5)}), effects).is_ok());
  ASSERT_TRUE(
      machine->apply(entry_at(2, {join(1, "due", 1000), join(2, "later", 60'000)}, 1'000'000), effects)
          .is_ok());
  ASSERT_TRUE(machine->apply(entry_at(3, {}, 5'000'000), effects).is_ok());
  const RallyState& rally = rally_of(*machine);
  EXPECT_EQ(rally.runs().find("due")->row().state(), v1::CLOSED);
  EXPECT_EQ(rally.jobs().find("due")->row().state(), v1::JOB_FAILED);
  EXPECT_EQ(rally.runs().find("later")->row().state(), v1::FORMING);
  ASSERT_TRUE(machine->next_deadline());
  EXPECT_GT(machine->next_deadline()->us, 5'000'000);
}

}  // namespace
}  // namespace rallypoint::server
