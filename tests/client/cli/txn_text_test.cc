#include "client/cli/txn_text.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace rallypoint::client::cli {
namespace {

using etcdserverpb::Compare;
using testing::HasSubstr;

TEST(CliTxnText, EveryTargetHasItsLongAndShortName) {
  for (const auto& [line, target] : std::vector<std::pair<const char*, Compare::CompareTarget>>{
           {"ver(\"k\") = \"1\"", Compare::VERSION}, {"version(\"k\") = \"1\"", Compare::VERSION}, {"c(\"k\") = \"1\"", Compare::CREATE},
           {"create(\"k\") = \"1\"", Compare::CREATE}, {"m(\"k\") = \"1\"", Compare::MOD}, {"mod(\"k\") = \"1\"", Compare::MOD},
           {"val(\"k\") = \"1\"", Compare::VALUE}, {"value(\"k\") = \"1\"", Compare::VALUE}, {"lease(\"k\") = \"1\"", Compare::LEASE}}) {
    auto compare = parse_compare(line);
    ASSERT_TRUE(compare.is_ok()) << line << ": " << compare.status();
    EXPECT_EQ(compare->target(), target) << line;
    EXPECT_EQ(compare->key(), "k");
  }
}

TEST(CliTxnText, EveryOperatorIsKnown) {
  EXPECT_EQ(parse_compare("mod(\"k\") = \"5\"")->result(), Compare::EQUAL);
  EXPECT_EQ(parse_compare("mod(\"k\") != \"5\"")->result(), Compare::NOT_EQUAL);
  EXPECT_EQ(parse_compare("mod(\"k\")<\"5\"")->result(), Compare::LESS);
  EXPECT_EQ(parse_compare("  mod( \"k\" ) > 5 ")->result(), Compare::GREATER) << "a number may go without quotes";
}

TEST(CliTxnText, KeysAndValuesMayHoldAnything) {
  auto compare = parse_compare(R"(val("a\"b)(\n") = "\x00 = x")");
  ASSERT_TRUE(compare.is_ok()) << compare.status();
  EXPECT_EQ(compare->key(), "a\"b)(\n");
  EXPECT_EQ(compare->value(), std::string("\0 = x", 5));
}

TEST(CliTxnText, ALeaseIsComparedInHexadecimal) { EXPECT_EQ(parse_compare("lease(\"k\") = \"ff\"")->lease(), 255); }

TEST(CliTxnText, WhatIsWrongWithACompareIsSaid) {
  for (const auto& [line, why] : std::vector<std::pair<const char*, const char*>>{{"mod", "target(\"key\")"},
                                                                                 {"(\"k\") = \"1\"", "target(\"key\")"},
                                                                                 {"mod(k) = \"1\"", "key is not in double quotes"},
                                                                                 {"mod(\"k\" = \"1\"", "parenthesis"},
                                                                                 {"mod(\"k\") => \"1\"", "\"=>\" is not one of"},
                                                                                 {"mod(\"k\") =", "value is not"},
                                                                                 {"mod(\"k\") = \"1", "value is not"},
                                                                                 {"mod(\"k\") = \"x\"", "not a number"},
                                                                                 {"age(\"k\") = \"1\"", "\"age\" is not one of"}}) {
    auto compare = parse_compare(line);
    ASSERT_FALSE(compare.is_ok()) << line;
    EXPECT_EQ(compare.status().code(), Code::kInvalidArgument);
    EXPECT_THAT(compare.status().message(), HasSubstr(why)) << line;
  }
}

TEST(CliTxnText, RequestsHaveTheOptionsOfTheirCommands) {
  EXPECT_EQ(parse_request("put k \"a value\" --lease=ff --prev-kv")->request_put().lease(), 255);
  EXPECT_EQ(parse_request("put k \"a value\"")->request_put().value(), "a value");
  EXPECT_EQ(parse_request("put -- k -5")->request_put().value(), "-5");
  EXPECT_EQ(parse_request("get --prefix k")->request_range().range_end(), "l");
  EXPECT_EQ(parse_request("get k --limit 3")->request_range().limit(), 3);
  EXPECT_TRUE(parse_request("del a m --prev-kv")->request_delete_range().prev_kv());
}

TEST(CliTxnText, AQuotedWordEndsAtItsClosingQuote) {
  const auto put = parse_request(R"(put "a b"c"d")")->request_put();
  EXPECT_EQ(put.key(), "a b");
  EXPECT_EQ(put.value(), "c\"d\"");
}

TEST(CliTxnText, AKeyWithQuotedPartsIsNoRange) {
  for (const char* line : {R"(del "app/"my" key")", R"(del 'app/'"my key")", R"(del app/"my key")", R"(del app/'my k'ey)"}) {
    const auto del = parse_request(line)->request_delete_range();
    EXPECT_EQ(del.key(), "app/my key") << line;
    EXPECT_EQ(del.range_end(), "") << line;
  }
  EXPECT_EQ(parse_request(R"(get "app/"old)")->request_range().key(), "app/old");
  EXPECT_EQ(parse_request(R"(put "app/"old "a"b)")->request_put().value(), "ab");
  EXPECT_THAT(parse_request(R"(del "app/"it's)").status().message(), HasSubstr("quote is not closed"));
  EXPECT_THAT(parse_request(R"(del {"a":"b c"})").status().message(), HasSubstr("single quotes"));
}

TEST(CliTxnText, AnOptionLosesItsQuotesAndJsonKeepsThem) {
  for (const char* line : {R"(put k {"a":"b"} --lease="7b")", R"(put "k" --lease='7b' {"a":"b"})", R"(put "app/"k {"a":"b"} --lease "7b")"}) {
    const auto put = parse_request(line)->request_put();
    EXPECT_EQ(put.value(), R"({"a":"b"})") << line;
    EXPECT_EQ(put.lease(), 0x7b) << line;
  }
  EXPECT_EQ(parse_request(R"(put k -- -"a")")->request_put().value(), R"(-"a")");
}

TEST(CliTxnText, AnEmptyOptionDoesNotTakeTheNextWord) { EXPECT_EQ(parse_request("get a --order= b")->request_range().range_end(), "b"); }

TEST(CliTxnText, WhatIsWrongWithARequestIsSaid) {
  EXPECT_THAT(parse_request("copy a b").status().message(), HasSubstr("\"copy\" is not one of get, put and del"));
  EXPECT_THAT(parse_request("put k \"v").status().message(), HasSubstr("quote"));
  EXPECT_THAT(parse_request("put k").status().message(), HasSubstr("put command needs"));
  EXPECT_THAT(parse_request("get k --limit=x").status().message(), HasSubstr("\"x\" is not a whole number"));
  EXPECT_THAT(parse_request("get k --frobnicate").status().message(), HasSubstr("--frobnicate"));
}

}  // namespace
}  // namespace rallypoint::client::cli
