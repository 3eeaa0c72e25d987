#include "raft/base/shell_word.h"

#include <gtest/gtest.h>

namespace rallypoint {
namespace {

TEST(ShellWord, LeavesPlainWordsAndQuotesAllOthers) {
  EXPECT_EQ(shell_word("/var/lib/a-1_b.db"), "/var/lib/a-1_b.db");
  EXPECT_EQ(shell_word(""), "''");
  EXPECT_EQ(shell_word("new data"), "'new data'");
  EXPECT_EQ(shell_word("~/$(id);*"), "'~/$(id);*'");
  EXPECT_EQ(shell_word("http://[::1]:2379"), "'http://[::1]:2379'");
  EXPECT_EQ(shell_word("it's"), R"('it'\''s')");
  EXPECT_EQ(shell_word("a\n'\xff"), R"($'a\x0a\x27\xff')");
}

}  // namespace
}  // namespace rallypoint
