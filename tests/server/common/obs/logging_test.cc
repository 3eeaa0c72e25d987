#include "server/common/obs/logging.h"

#include <fcntl.h>
#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <unistd.h>

#include <cmath>
#include <fstream>
#include <sstream>
#include <thread>

#include "server/common/obs/log_sink.h"

namespace rallypoint::server {
namespace {

using testing::AllOf;
using testing::EndsWith;
using testing::HasSubstr;
using testing::Not;

class TemporaryFile {
 public:
  TemporaryFile() {
    const int file = ::mkstemp(path_.data());
    ::close(file);
  }
  ~TemporaryFile() { ::unlink(path_.c_str()); }
  [[nodiscard]] const std::string& path() const { return path_; }
  [[nodiscard]] std::string text() const {
    std::ostringstream out;
    out << std::ifstream(path_).rdbuf();
    return out.str();
  }

 private:
  std::string path_ = testing::TempDir() + "logging_test_XXXXXX";
};

TEST(Logging, WritesOneFactALineWithNodeAndTerm) {
  TemporaryFile file;
  ASSERT_TRUE(init_logging("info", {file.path()}, "n1").is_ok());
  set_log_term(7);
  log_info("ready to serve client requests", {{"url", "http://a:1"}, {"count", 3}, {"on", true}, {"why", "two\nlines"}});
  log_debug("not shown");
  shutdown_logging();
  set_log_term(0);
  EXPECT_THAT(file.text(), EndsWith("Z info  \"ready to serve client requests\" node=n1 term=7 url=http://a:1 count=3 "
                                    "on=true why=\"two\\nlines\"\n"));
  EXPECT_THAT(file.text(), Not(HasSubstr("not shown")));
}

TEST(Logging, JsonStaysValidWithAnyBytesAndHasNoKeyTwice) {
  TemporaryFile file;
  use_json_log();
  ASSERT_TRUE(init_logging("info", {file.path()}, "n1").is_ok());
  log_warning("a \"fact\"", {{"node", "\xff\n"}, {"msg", 3}, {"on", true}, {"rate", std::nan("")}});
  shutdown_logging();
  use_json_log(false);
  EXPECT_THAT(file.text(), AllOf(testing::StartsWith(R"({"level":"warn","ts":")"), HasSubstr(R"(Z","caller":"obs/logging_test.cc:)"),
                                 EndsWith(R"("msg":"a \"fact\"","node":"n1","node_":"\\xff\\n","msg_":3,"on":true,"rate":"nan"})" "\n")));
}

TEST(LoggingDeathTest, LastWordsAreJsonToo) {
  GTEST_FLAG_SET(death_test_style, "threadsafe");
  const auto die = [] {
    use_json_log();
    log_without_memory("no memory");
    std::thread([] { throw std::runtime_error("planted"); }).join();
  };
  EXPECT_DEATH(die(), "^\\{\"level\":\"error\".*\"msg\":\"no memory\"\\}\n\\{\"level\":\"error\".*\"error\":\"planted\"\\}\n");
}

TEST(Logging, ALineThatAFullPipeHasCutIsCompletedLater) {
  int ends[2];
  ASSERT_EQ(::pipe2(ends, O_NONBLOCK), 0);
  const auto capacity = static_cast<size_t>(::fcntl(ends[1], F_GETPIPE_SZ));
  DescriptorSink sink(ends[1], true, [](uint64_t count) { return std::to_string(count) + " dropped\n"; });
  sink.hurry();
  const auto write = [&](const std::string& line) { sink.log(spdlog::details::log_msg("", spdlog::level::info, line)); };
  const auto read = [&] {
    std::string text(capacity, ' ');
    return text.substr(0, ::read(ends[0], text.data(), capacity));
  };
  write(std::string(capacity, 'x') + "end\n");
  write("lost\n");
  EXPECT_EQ(read().size(), capacity);
  write("next\n");
  EXPECT_EQ(read(), "end\n1 dropped\nnext\n");
  ::close(ends[0]);
}

TEST(Logging, LinesAboutSlownessPushNoOthersOutOfTheRecentOnes) {
  TemporaryFile file;
  ASSERT_TRUE(init_logging("info", {file.path()}, "n1").is_ok());
  log_warning("the disk is slow");
  for (int i = 0; i < 600; ++i) log_warning(i % 2 == 0 ? "apply request took too long" : "request stats");
  EXPECT_THAT(recent_log_lines().front(), HasSubstr("the disk is slow"));
  for (int i = 0; i < 500; ++i) log_info("another line");
  EXPECT_THAT(recent_log_lines(), AllOf(testing::SizeIs(500), testing::Each(HasSubstr("another line"))));
  shutdown_logging();
}

TEST(Logging, RefusesWhatItCanNotDo) {
  EXPECT_THAT(init_logging("loud", {"stderr"}, "n").message(), HasSubstr("loud"));
  EXPECT_THAT(init_logging("info", {"/no/such/directory/log"}, "n").message(), HasSubstr("/no/such/directory/log"));
}

// Torch starts the server with stderr=PIPE and may never read it. A child logs far more than the pipe holds and must
// come to its end all the same.
[[noreturn]] void log_into_a_full_pipe() {
  ::alarm(120);  // a hang ends as a signal
  int ends[2];
  if (::pipe(ends) != 0) ::_exit(2);
  ::dup2(ends[1], STDERR_FILENO);
  if (!init_logging("info", {"stderr"}, "n1").is_ok()) ::_exit(3);
  for (int i = 0; i < 50'000; ++i) log_info("a line that nobody reads", {{"number", i}});
  shutdown_logging();
  ::_exit(0);
}

TEST(LoggingDeathTest, NeitherBlocksNorDelaysTheExitWhenNobodyReadsThePipe) {
  GTEST_FLAG_SET(death_test_style, "threadsafe");  // a fresh process: logging starts threads
  EXPECT_EXIT(log_into_a_full_pipe(), testing::ExitedWithCode(0), "");
}

}  // namespace
}  // namespace rallypoint::server
