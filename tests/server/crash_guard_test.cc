// Starts of a server whose log holds a command that crashes it.
#include "server/startup/crash_guard.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <filesystem>
#include <functional>

#include "raft/base/check.h"
#include "rendezvous/kinds.h"
#include "tests/state/support.h"

namespace rallypoint::server {
namespace {

constexpr NodeId kNode(1);

/// Sanitizers exit instead, after their report.
bool crashed(int status) {
  return status != 0;
}

/// Crashes in the second command of entry 2, unless that is left out.
class Crashing final : public ApplyGuard {
 public:
  Crashing(ApplyGuard& guard, std::function<void()> crash) : guard_(guard), crash_(std::move(crash)) {}
  bool begin(Index entry, uint32_t step, std::string_view command) override {
    if (!guard_.begin(entry, step, command)) return false;
    if (entry == Index(2) && step == 2) crash_();
    return true;
  }
  void end() override { guard_.end(); }
  [[nodiscard]] bool refuses(uint32_t kind, std::string_view request) const override {
    return guard_.refuses(kind, request);
  }

 private:
  ApplyGuard& guard_;
  std::function<void()> crash_;
};

class CrashGuardTest : public testing::Test {
 protected:
  void SetUp() override {
    std::string pattern = testing::TempDir() + "crashes_XXXXXX";
    dir_ = ::mkdtemp(pattern.data());
  }
  void TearDown() override { std::filesystem::remove_all(dir_); }

  void open_guard() {
    auto guard = CrashGuard::open(dir_);
    ASSERT_TRUE(guard.is_ok()) << guard.status();
    guard_ = std::move(*guard);
  }
  /// Applies the log from its beginning, as a start does that finds nothing flushed.
  std::unique_ptr<StateMachine> start(const std::function<void()>& crash, const Bytes& deadly) {
    open_guard();
    Crashing crashing(*guard_, crash);
    auto machine = open_machine(std::make_shared<storage::MemoryEngine>());
    machine->set_guard(&crashing);
    Effects effects;
    EXPECT_TRUE(machine->apply(entry_at(1, {registration(kNode, 5)}), effects).is_ok());
    const Bytes before = write_command(kNode, 1, 1, put_request("/before", "1")),
                behind = write_command(kNode, 1, 3, put_request("/behind", "3"));
    EXPECT_TRUE(machine->apply(entry_at(2, {before, deadly, behind}), effects).is_ok());
    machine->set_guard(nullptr);
    return machine;
  }

  std::string dir_;
  std::unique_ptr<CrashGuard> guard_;
};

TEST_F(CrashGuardTest, ACommandThatCrashesEachStartIsLeftOutOfTheThird) {
  const Bytes deadly = write_command(kNode, 1, 2, put_request("/deadly", "2"));
  const auto bad_access = [] { ::raise(SIGSEGV); };
  const auto failed_check = [] { RALLY_CHECK(false, "command", 2); };
  EXPECT_EXIT(start(bad_access, deadly), crashed, "");
  EXPECT_EXIT(start(failed_check, deadly), crashed, "command=2");
  const auto machine = start([] { FAIL() << "it is applied again"; }, deadly);
  EXPECT_EQ(value_of(*machine, "/before"), "1");
  EXPECT_EQ(value_of(*machine, "/deadly"), "e100");
  EXPECT_EQ(value_of(*machine, "/behind"), "3");
}

TEST_F(CrashGuardTest, AnEqualRequestIsRefusedOnceItsCommandIsLeftOut) {
  pb::Command command;
  command.set_node(kNode.value());
  command.set_incarnation(1);
  command.set_sequence(2);
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kJoin));
  command.mutable_rally_write()->set_request("a join");
  const Bytes deadly(command.SerializeAsString());
  for (int i = 0; i < CrashGuard::kCrashesMax; ++i)
    EXPECT_EXIT(start([] { ::raise(SIGSEGV); }, deadly), crashed, "");
  start([] { FAIL() << "it is applied again"; }, deadly);
  EXPECT_TRUE(guard_->refuses(static_cast<uint32_t>(rendezvous::Kind::kJoin), "a join"));
  EXPECT_FALSE(guard_->refuses(static_cast<uint32_t>(rendezvous::Kind::kJoin), "another join"));
}

TEST_F(CrashGuardTest, ACrashOutsideOfTheLogNotesNothing) {
  const auto crash = [&] {
    open_guard();
    guard_->begin(Index(2), 2, "command");
    guard_->end();
    ::raise(SIGSEGV);
  };
  EXPECT_EXIT(crash(), crashed, "");
  EXPECT_EQ(std::filesystem::file_size(dir_ + "/crashes"), 0u);
}

}  // namespace
}  // namespace rallypoint::server
