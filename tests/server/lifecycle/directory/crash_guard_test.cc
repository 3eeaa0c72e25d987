// Starts of a server whose log holds a command that crashes it.
#include "server/lifecycle/directory/crash_guard.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <functional>

#include "raft/base/check.h"
#include "rendezvous/methods.h"
#include "storage/fs/posix_file_system.h"
#include "tests/server/state/support.h"

namespace rallypoint::server {
namespace {

constexpr NodeId kWriter(1);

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
    auto guard = CrashGuard::open(files_, dir_);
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
    EXPECT_TRUE(machine->apply(entry_at(1, {registration(kWriter, 5)}), effects).is_ok());
    const Bytes before = write_command(kWriter, 1, 1, put_request("/before", "1")),
                behind = write_command(kWriter, 1, 3, put_request("/behind", "3"));
    EXPECT_TRUE(machine->apply(entry_at(2, {before, deadly, behind}), effects).is_ok());
    machine->set_guard(nullptr);
    return machine;
  }

  [[nodiscard]] std::optional<CrashNote> last_crash() { return read_crash_notes(files_, dir_)->last_crash; }
  void leave_out_last_crash() {
    const std::optional<CrashNote> note = last_crash();
    ASSERT_TRUE(note);
    ASSERT_EQ(note->at.text(), "2.2");
    ASSERT_TRUE(add_left_out_step(files_, dir_, *note).is_ok());
  }

  const Bytes put_ = write_command(kWriter, 1, 2, put_request("/deadly", "2"));
  storage::PosixFileSystem files_;
  std::string dir_;
  std::unique_ptr<CrashGuard> guard_;
};

void bad_access() {
  ::raise(SIGSEGV);
}

TEST_F(CrashGuardTest, AMemberLeavesOutNoStepByItself) {
  for (int i = 0; i < 3; ++i) EXPECT_EXIT(start(bad_access, put_), crashed, "");
  EXPECT_EQ(value_of(*start([] {}, put_), "/deadly"), "2");
}

TEST_F(CrashGuardTest, TheStepOfACrashCanBeLeftOut) {
  const auto failed_check = [] { RALLY_CHECK(false, "command", 2); };
  EXPECT_EXIT(start(failed_check, put_), crashed, "command=2");
  leave_out_last_crash();
  const auto machine = start([] { FAIL() << "it is applied again"; }, put_);
  EXPECT_EQ(value_of(*machine, "/before"), "1");
  EXPECT_EQ(value_of(*machine, "/deadly"), "e100");
  EXPECT_EQ(value_of(*machine, "/behind"), "3");
}

TEST_F(CrashGuardTest, AStackOverflowIsNoted) {
  const std::function<void()> recurse = [&recurse] {
    volatile char frame[1024] = {};
    recurse();
    frame[0] = frame[1];
  };
  EXPECT_EXIT(start(recurse, put_), crashed, "");
  EXPECT_TRUE(last_crash());
}

TEST_F(CrashGuardTest, ACrashIsForgottenOnceItsStepIsApplied) {
  EXPECT_EXIT(start(bad_access, put_), crashed, "");
  start([this] { EXPECT_TRUE(last_crash()) << "earlier steps prove nothing"; }, put_);
  EXPECT_FALSE(last_crash());
}

TEST_F(CrashGuardTest, ALackOfResourcesIsNoCrashOfTheStep) {
  // The test framework would catch the exception. A member has no handler.
  const auto uncaught = [](auto exception) {
    return [exception] {
      try {
        throw exception;
      } catch (...) {
        std::terminate();
      }
    };
  };
  const std::system_error no_descriptor(EMFILE, std::generic_category());
  EXPECT_EXIT(start(uncaught(std::bad_alloc()), put_), testing::ExitedWithCode(1), "out of memory");
  EXPECT_EXIT(start(uncaught(no_descriptor), put_), testing::ExitedWithCode(1), "file descriptors");
#ifndef __SANITIZE_THREAD__  // It overwrites errno before it calls a handler.
  for (const int error : {ENOMEM, ENOSPC, EMFILE})
    EXPECT_EXIT(start([error] { errno = error, std::abort(); }, put_), crashed, "");
#endif
  EXPECT_FALSE(last_crash());
  EXPECT_EXIT(start(uncaught(std::out_of_range("a bug")), put_), crashed, "");
  EXPECT_TRUE(last_crash());
}

TEST_F(CrashGuardTest, ASignalOfAnotherProcessIsNoCrashOfTheStep) {
  const auto killed_by_watchdog = [] {
    const pid_t member = ::getpid();
    if (::fork() == 0) ::kill(member, SIGABRT), ::_exit(0);
    for (;;) ::pause();
  };
  EXPECT_EXIT(start(killed_by_watchdog, put_), crashed, "");
  EXPECT_FALSE(last_crash());
}

TEST_F(CrashGuardTest, AStepThatAnEarlierReleaseLeftOutStaysOut) {
  const auto add_note = [this](uint32_t size, std::string_view command) {
    const CrashNoteHead head{2, 2, size};
    std::ofstream(dir_ + "/crashes", std::ios::app)
        << std::string_view(reinterpret_cast<const char*>(&head), sizeof head) << command;
  };
  add_note(3, "abc");
  EXPECT_EQ(value_of(*start([] {}, put_), "/deadly"), "2") << "one crash was not enough";
  add_note(100, "cut");
  EXPECT_EQ(value_of(*start([] {}, put_), "/deadly"), "e100");
  ASSERT_TRUE(add_left_out_step(files_, dir_, {{2, 3}, ""}).is_ok());
  const auto machine = start([] {}, put_);
  EXPECT_EQ(value_of(*machine, "/deadly"), "e100");
  EXPECT_EQ(value_of(*machine, "/behind"), "e100");
}

TEST_F(CrashGuardTest, AnEqualRequestIsRefusedOnceItsCommandIsLeftOut) {
  pb::Command command;
  command.set_node(kWriter.value());
  command.set_incarnation(1);
  command.set_sequence(2);
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(rendezvous::Kind::kJoin));
  command.mutable_rally_write()->set_request("a join");
  const Bytes deadly(command.SerializeAsString());
  EXPECT_EXIT(start(bad_access, deadly), crashed, "");
  leave_out_last_crash();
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
  EXPECT_FALSE(last_crash());
}

}  // namespace
}  // namespace rallypoint::server
