#include "server/common/config/shell_line.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

/// Returns the assignments in braces and the words in brackets, or the error.
std::string parts_of_shell_line(std::string_view text) {
  const Result<ShellLine> line = parse_shell_line(text, {"A=x y", "AB=;", "EMPTY="});
  if (!line.is_ok()) return line.status().message();
  std::string parts;
  for (const std::string& assignment : line->assignments) parts += "{" + assignment + "}";
  for (const std::string& word : line->words) parts += "[" + word + "]";
  return parts;
}

TEST(ShellLine, QuotesAndVariablesFollowPosix) {
  EXPECT_EQ(parts_of_shell_line(" exec a  b \\\n c\n"), "[a][b][c]");
  EXPECT_EQ(parts_of_shell_line(R"(a '$A | "' "\$ \n '" \; '' b#)"), R"([a][$A | "][$ \n '][;][][b#])");
  EXPECT_EQ(parts_of_shell_line(R"(a $A "$A" ${A}B $AB $EMPTY "$UNSET")"), "[a][x][y][x y][x][yB][;][]");
  EXPECT_EQ(parts_of_shell_line("V=$A W= a X=1"), "{V=x y}{W=}[a][X=1]");
  EXPECT_EQ(parts_of_shell_line("export A=1 && export V=2; W=3 a $A $W"), "{A=1}{V=2}{W=3}[a][1]");
}

TEST(ShellLine, EndingsThatKeepTheOutcomeAreDropped) {
  for (const char* ending : {" || exit 1", "||exit 1", ">/dev/null", " > /dev/null 2>&1 || exit 1",
                             " &>/dev/null", ";", " || false"})
    EXPECT_EQ(parts_of_shell_line(std::string("a b2") + ending), "[a][b2]") << ending;
  EXPECT_EQ(parts_of_shell_line("a '|| exit 1'"), "[a][|| exit 1]");
}

TEST(ShellLine, OtherSyntaxIsRefused) {
  for (const char* line :
       {"a | b",   "a || exit 0", "a || true", "a && b",    "a; b",         "a &",        "a >file",
        "a <file", "a $(b)",      "a \"`b`\"", "a ${A:-b}", "a ${",         "a $",        "a 'b",
        "a\nb",    "a # b",       "",          "V=1",       "export V=1 a", "export V; a"})
    EXPECT_THAT(parts_of_shell_line(line), testing::StartsWith("it ")) << line;
}

}  // namespace
}  // namespace rallypoint::server
