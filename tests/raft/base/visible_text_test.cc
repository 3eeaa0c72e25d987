#include "raft/base/visible_text.h"

#include <gtest/gtest.h>

#include <random>

namespace rallypoint {
namespace {

TEST(VisibleText, KeepsOrdinaryNames) {
  for (const char* name : {"", "gpu-07", "a\\b \"c\"", "knoten-ü", "节点", "עברית", "🙂"})
    EXPECT_EQ(visible(name), name);
}

TEST(VisibleText, EscapesWhatATerminalExecutes) {
  EXPECT_EQ(visible("n\x1b[2J\a\r\n\t\x7f"), R"(n\x1b[2J\x07\r\n\t\u007f)");
  EXPECT_EQ(visible("\xc2\x9b|\x9b|\xe2\x80\xae|\xe2\x81\xa6|\xe2\x80\xa8|\xd8\x9c"),
            R"(\u009b|\x9b|\u202e|\u2066|\u2028|\u061c)");
  EXPECT_EQ(visible("\xf3\xa0\x80\x81"), R"(\udb40\udc01)");
  EXPECT_EQ(visible_lines("a\tb\n\r\x1b"), "a\tb\n\\r\\x1b");
}

TEST(VisibleText, EscapesEachByteOfInvalidUtf8) {
  EXPECT_EQ(visible("\xc0\x9b|\xe0\x82\x9b|\xed\xa0\x80|\xf4\x90\x80\x80|\xe2\x80"),
            R"(\xc0\x9b|\xe0\x82\x9b|\xed\xa0\x80|\xf4\x90\x80\x80|\xe2\x80)");
}

TEST(VisibleText, ASecondPassChangesNothing) {
  std::mt19937 random(1);
  for (int round = 0; round < 5000; ++round) {
    std::string bytes;
    for (int i = 0; i < 8; ++i) bytes += static_cast<char>(random());
    EXPECT_EQ(visible(visible(bytes)), visible(bytes));
  }
}

}  // namespace
}  // namespace rallypoint
