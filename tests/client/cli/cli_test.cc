// The command line as such: no server is needed to be told what is wrong.
#include "client/cli/cli.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <sstream>

#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

using testing::AllOf;
using testing::HasSubstr;

struct Ended {
  int code;
  std::string out, err;
};
Ended run_line(const std::vector<std::string>& arguments, const std::string& input = {}, const std::vector<std::string>& environment = {}) {
  std::istringstream in(input);
  std::ostringstream out, err;
  const int code = run(arguments, environment, in, out, err);
  return {code, out.str(), err.str()};
}

TEST(Cli, AServersCommandLineIsNone) {
  EXPECT_FALSE(is_command({}));
  EXPECT_FALSE(is_command({"--name", "get"}));
  EXPECT_FALSE(is_command({"--data-dir=x", "get"}));
  EXPECT_TRUE(is_command({"get", "a"}));
  EXPECT_TRUE(is_command({"--endpoints", "a:1", "get"}));
  EXPECT_TRUE(is_command({"-w", "json", "get"}));
  EXPECT_TRUE(is_command({"nonsense"}));
}

TEST(Cli, AnUnknownCommandNamesTheNearestOne) {
  const Ended ended = run_line({"gte", "a"});
  EXPECT_EQ(ended.code, 1);
  EXPECT_THAT(ended.err, AllOf(HasSubstr("unknown command \"gte\""), HasSubstr("Did you mean get?")));
  EXPECT_THAT(run_line({"lease", "grnt"}).err, HasSubstr("Did you mean lease grant?"));
}

TEST(Cli, ACommonGuessLeadsToTheCommandThatWasMeant) {
  const std::vector<std::pair<std::vector<std::string>, std::string>> guesses = {
      {{"set"}, "put"}, {{"health"}, "endpoint health"}, {{"backup"}, "snapshot save"}, {{"job", "ls"}, "job list"}, {{"job", "status"}, "job show"},
      {{"member", "rm"}, "member remove"}, {{"user", "remove"}, "user delete"}, {{"lease", "create"}, "lease grant"}};
  for (const auto& [typed, meant] : guesses) EXPECT_THAT(run_line(typed).err, HasSubstr("Did you mean " + meant + "?"));
}

TEST(Cli, AnUnknownOptionNamesTheNearestOne) {
  const Ended ended = run_line({"get", "a", "--prefxi"});
  EXPECT_EQ(ended.code, 1);
  EXPECT_THAT(ended.err, AllOf(HasSubstr("unknown flag: --prefxi"), HasSubstr("Did you mean --prefix?"), HasSubstr("rallypoint get --help")));
}

TEST(Cli, ExitCodesAreEtcdctls) {
  EXPECT_EQ(run_line({"get"}).code, 128);
  EXPECT_EQ(run_line({"get", "a", "--prefix", "--from-key"}).code, 128);
  EXPECT_EQ(run_line({"get", "a", "--order=UP"}).code, 4);
  EXPECT_EQ(run_line({"get", "a", "-w", "yaml"}).code, 4);
  EXPECT_EQ(run_line({"get", "a", "--rev=x"}).code, 1);
  EXPECT_EQ(run_line({"get", "a", "--print-value-only", "-w", "json"}).code, 128);
  EXPECT_EQ(run_line({"txn"}, "mod(\"a\" = \"1\"\n\n\n\n").code, 3);
  EXPECT_EQ(run_line({"txn"}, "mod(\"a\") = \"1\"\n").code, 3);
  EXPECT_EQ(run_line({"lease", "grant", "x"}).code, 128);
  EXPECT_EQ(run_line({"put", "a", "b", "--lease=xyz"}).code, 128);
  EXPECT_EQ(run_line({"elect", "a"}).code, 128);
  EXPECT_EQ(run_line({"member", "add", "a"}).code, 128);
}

TEST(Cli, AWrongValueIsNamedWithWhatIsAllowed) {
  EXPECT_THAT(run_line({"get", "a", "--rev=x"}).err, HasSubstr("\"x\" is not a whole number"));
  EXPECT_THAT(run_line({"get", "a", "--command-timeout=5"}).err, HasSubstr("write e.g. 5s"));
  EXPECT_THAT(run_line({"put", "a", "b", "--lease=xyz"}).err, HasSubstr("expecting ID in Hex"));
  EXPECT_THAT(run_line({"put", "a", "-5"}).err, HasSubstr("must follow --"));
  EXPECT_THAT(run_line({"member", "remove"}).err, HasSubstr("member list"));
  EXPECT_THAT(run_line({"get", "a"}, {}, {"ETCDCTL_DIAL_TIMEOUT=soon"}).err, HasSubstr("ETCDCTL_DIAL_TIMEOUT"));
}

TEST(Cli, WhereNobodyListensIsSaidWithWhatToDo) {
  const Ended ended = run_line({"get", "a", "--command-timeout=100ms"}, {}, {"ETCDCTL_ENDPOINTS=127.0.0.1:2", "RALLYPOINT_ENDPOINTS=127.0.0.1:1"});
  EXPECT_EQ(ended.code, 1);
  EXPECT_THAT(ended.err, AllOf(HasSubstr("no answer from 127.0.0.1:1:"), HasSubstr("refused"), HasSubstr("--endpoints")));
}

TEST(Cli, HelpListsEveryCommandAndTeachesByExamples) {
  const Ended all = run_line({"help"});
  EXPECT_EQ(all.code, 0);
  for (const char* command : {"get", "put", "txn", "watch", "lease keep-alive", "lock", "elect", "member promote", "endpoint hashkv", "snapshot save", "snapshot restore",
                              "job params", "top", "move-leader", "alarm disarm", "defrag", "compact", "status"})
    EXPECT_THAT(all.out, HasSubstr(std::string("\n  ") + command)) << command;
  for (const std::vector<std::string>& line : {std::vector<std::string>{"get", "--help"}, {"help", "get"}, {"--endpoints=x:1", "get", "-h"}})
    EXPECT_THAT(run_line(line).out, AllOf(HasSubstr("Usage: rallypoint get <key>"), HasSubstr("Examples:"), HasSubstr("--from-key")));
  EXPECT_THAT(run_line({"lease"}).out, HasSubstr("lease timetolive"));
}

TEST(Cli, EveryHelpTextFits80Columns) {
  std::istringstream list(run_line({"help"}).out);
  int commands = 0;
  for (std::string entry; std::getline(list, entry);) {
    EXPECT_LE(entry.size(), 80u) << entry;
    if (!entry.starts_with("  ")) continue;
    const Ended help = run_line(*split_words("help" + entry.substr(0, entry.find("  ", 2))));
    commands += help.out.find("Examples:") != std::string::npos;
    for (const std::string& line : wrap_lines(help.out, 0)) EXPECT_LE(line.size(), 80u) << line;
  }
  EXPECT_GT(commands, 50);
}

}  // namespace
}  // namespace rallypoint::client::cli
