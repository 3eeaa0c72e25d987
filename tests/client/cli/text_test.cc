#include "client/cli/text.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "client/kv.h"

#include "client/cli/table.h"

namespace rallypoint::client::cli {
namespace {

using testing::ElementsAre;
using testing::Optional;

TEST(CliText, ADurationIsReadAsGoWritesIt) {
  EXPECT_THAT(to_duration("5s"), Optional(Duration::seconds(5)));
  EXPECT_THAT(to_duration("1m30.5s"), Optional(Duration::millis(90500)));
  EXPECT_THAT(to_duration("300ms"), Optional(Duration::millis(300)));
  for (const char* wrong : {"", "5", "s", "5x", "-1s", "1.2.3s", ".s", "1M"}) EXPECT_EQ(to_duration(wrong), std::nullopt) << wrong;
}

TEST(CliText, ADurationIsWrittenAsGoDoes) {
  EXPECT_EQ(duration_text(0), "0s");
  EXPECT_EQ(duration_text(999), "999ns");
  EXPECT_EQ(duration_text(951869), "951.869µs");
  EXPECT_EQ(duration_text(1'500'000), "1.5ms");
  EXPECT_EQ(duration_text(2'000'000'000), "2s");
  EXPECT_EQ(duration_text(3'723'000'000'000), "1h2m3s");
}

TEST(CliText, ASizeIsWrittenInPowersOfAThousand) {
  EXPECT_EQ(size_text(9), "9 B");
  EXPECT_EQ(size_text(999), "999 B");
  EXPECT_EQ(size_text(1'050'624), "1.1 MB");
  EXPECT_EQ(size_text(20'480), "20 kB");
}

TEST(CliText, BytesAreQuotedWithGosEscapesAndComeBack) {
  const std::string bytes("a\"\\\n\x01\xff\xc3\xa9\0", 9);
  EXPECT_EQ(go_quoted(bytes), "\"a\\\"\\\\\\n\\x01\\xffé\\x00\"");
  EXPECT_THAT(unquoted(go_quoted(bytes)), Optional(bytes));
  EXPECT_EQ(go_quoted("\xed\xa0\x80"), "\"\\xed\\xa0\\x80\"") << "a surrogate is no character";
}

TEST(CliText, ALiteralThatIsNoneIsRefused) {
  for (const char* wrong : {"", "a", "\"", "\"a", "\"a\"b\"", "\"\\q\"", "\"\\x4\"", "'a'"}) EXPECT_EQ(unquoted(wrong), std::nullopt) << wrong;
}

TEST(CliText, ALineIsTakenApartLikeAShellDoes) {
  EXPECT_THAT(split_words("put  key \"two words\" '--x=\"1\"' a\"b\"c \"\"").value(), ElementsAre("put", "key", "two words", "--x=\"1\"", "abc", ""));
  EXPECT_EQ(split_words("put \"open"), std::nullopt);
}

TEST(CliText, APrefixEndsBeforeItsSuccessor) {
  EXPECT_EQ(prefix_end("ab"), "ac");
  EXPECT_EQ(prefix_end("a\xff"), "b");
  EXPECT_EQ(prefix_end("\xff\xff"), std::string(1, '\0'));
  EXPECT_EQ(prefix_end(""), std::string(1, '\0'));
}

TEST(CliText, ATypingMistakeIsRecognized) {
  EXPECT_EQ(nearest("gte", {"put", "get", "del"}), "get");
  EXPECT_EQ(nearest("--prefxi", {"--rev", "--prefix"}), "--prefix");
  EXPECT_EQ(nearest("keepalive", {"grant", "keep-alive"}), "keep-alive");
  EXPECT_EQ(nearest("zzzzzz", {"put", "get"}), "");
}

TEST(CliText, NumbersMustBeWholeAndInRange) {
  EXPECT_EQ(to_int64("9223372036854775808"), std::nullopt);
  EXPECT_EQ(to_int64("1x"), std::nullopt);
  EXPECT_THAT(to_lease_id("32695410dcc0ca06"), Optional(int64_t{0x32695410dcc0ca06}));
  EXPECT_EQ(lease_id(0x1234), "0000000000001234");
  EXPECT_THAT(to_lease_id(lease_id(-2)), Optional(int64_t{-2}));
  EXPECT_THAT(to_lease_id("-2"), Optional(int64_t{-2}));
  EXPECT_THAT(to_uint64("a0a15245dfa70b07", 16), Optional(uint64_t{0xa0a15245dfa70b07}));
}

TEST(CliText, ATableHasItsCellsToTheRightAndItsHeadsInTheMiddle) {
  EXPECT_EQ(framed({{"ID", "NAME"}, {{"1", "a-long-one"}}}),
            "+----+------------+\n"
            "| ID |    NAME    |\n"
            "+----+------------+\n"
            "|  1 | a-long-one |\n"
            "+----+------------+\n");
  EXPECT_EQ(columns({{"A", "B"}, {{"é", "x"}, {"yyy", ""}}}), "A    B\né    x\nyyy\n");
}

TEST(CliText, WhatIsShownToPeopleIsOneLineOfBoundedWidth) {
  EXPECT_EQ(shown("a\nb", 10), "a\\nb");
  EXPECT_EQ(shown("ééééé", 4), "ééé…");
}

TEST(Table, FitsEveryWidthWithoutLosingText) {
  const Table table{{"A", "B", "C"}, {{"name", std::string(50, 'x'), "x é xx xxx é xxxx xxxxx é xxxxx"}, {"", "", ""}}};
  for (size_t width = 9; width < 110; ++width) {
    for (const std::string& text : {framed(table, width), columns(table, width)}) {
      EXPECT_EQ(std::count(text.begin(), text.end(), 'x'), 70) << text;
      for (const std::string& line : wrap_lines(text, 0)) EXPECT_LE(width_of(line), width) << text;
    }
  }
}

}  // namespace
}  // namespace rallypoint::client::cli
