#include "raft/base/quantity.h"

#include <gtest/gtest.h>

#include <fstream>
#include <random>

namespace rallypoint::quantity {
namespace {

TEST(Quantity, ReadsTheSharedExamples) {
  std::ifstream table("tests/raft/base/testdata/quantities.txt");
  ASSERT_TRUE(table.is_open());
  for (std::string row; std::getline(table, row);) {
    if (row.starts_with('#')) continue;
    const size_t first = row.find('|'), last = row.rfind('|');
    const std::string text = row.substr(first + 1, last - first - 1);
    std::string result = "refused";
    if (const auto size = parse_size(text); size && row.starts_with("size")) result = std::to_string(*size);
    if (const auto time = parse_time(text, kSecond); time && row.starts_with("time"))
      result = std::to_string(time->us);
    EXPECT_EQ(result, row.substr(last + 1)) << row;
  }
}

TEST(Quantity, PlainNumbersKeepTheFormsOfGo) {
  for (const char* text : {"1000", "+1000", "1_000", "0x3E8", "0o1750", "0b1111101000", "01000", "1e3"}) {
    EXPECT_EQ(parse_count(text), 1000U) << text;
    EXPECT_EQ(parse_size(text), 1000U) << text;
    EXPECT_EQ(parse_time(text, kMillisecond), kSecond) << text;
    EXPECT_EQ(parse_time_in(text, kDay), 1000) << text;
    EXPECT_EQ(parse_time(text), std::nullopt) << text;
  }
  EXPECT_EQ(parse_size("0x1B"), 27U);
  EXPECT_EQ(parse_size("1_000,000"), 1'000'000U);
  EXPECT_EQ(parse_size("1e0006"), 1'000'000U);
  EXPECT_EQ(parse_size("1_0,000"), std::nullopt);
  EXPECT_EQ(parse_time("0x1d", kSecond), Duration::seconds(29));
  for (const char* text : {"1.5", "1e-1", "1k", "-1", "1s", "++1"})
    EXPECT_EQ(parse_count(text), std::nullopt) << text;
}

TEST(Quantity, IsExactUpToItsLimits) {
  EXPECT_EQ(parse_size("18446744073709551615B"), UINT64_MAX);
  EXPECT_EQ(parse_size("18446744073709551616B"), std::nullopt);
  EXPECT_EQ(parse_size("16384Pi"), std::nullopt);
  EXPECT_EQ(parse_count("9.007199254740993e15"), (uint64_t{1} << 53) + 1);
  EXPECT_EQ(parse_size("0." + std::string(5000, '9') + "KiB"), 1024U);
  EXPECT_EQ(parse_time(std::string(5000, '0') + "1s"), kSecond);
  EXPECT_EQ(parse_time(std::string(5000, '9') + "ns"), std::nullopt);
  EXPECT_EQ(parse_time("9000000000000s"), Duration::seconds(9'000'000'000'000));
  EXPECT_EQ(parse_time("9000000000000s1s"), std::nullopt);
  EXPECT_EQ(parse_time_in("-9223372036854775808", kSecond), INT64_MIN);
  EXPECT_EQ(parse_time_in("9223372036854775808", kSecond), std::nullopt);
}

TEST(Quantity, NoTimeIsRoundedToZeroUnits) {
  EXPECT_EQ(parse_time_in("1ns", kSecond), 1);
  EXPECT_EQ(parse_time_in("1500ms", kSecond), 2);
  EXPECT_EQ(parse_time_in("-500ms", kSecond), -1);
  EXPECT_EQ(parse_time_in("10m", kSecond), 600);
  EXPECT_EQ(parse_time_in("0s", kSecond), 0);
}

TEST(Quantity, AProductIsRightOrRefused) {
  std::mt19937_64 random(1);
  for (int i = 0; i < 20'000; ++i) {
    const uint64_t number = random() >> random() % 64;
    const std::string digits = std::to_string(number);
    EXPECT_EQ(parse_size(digits + "GiB"), number >> 34 == 0 ? std::optional(number << 30) : std::nullopt);
    const bool fits = number <= 9'000'000'000'000 / 86'400;
    EXPECT_EQ(parse_time(digits + "d"),
              fits ? std::optional(Duration{static_cast<int64_t>(number) * kDay.us}) : std::nullopt);
    const uint64_t bytes = number << random() % 64;
    EXPECT_EQ(parse_size(format_size(bytes)), bytes);
    const Duration time{static_cast<int64_t>(number >> 2) * (i % 2 == 0 ? 1 : -1)};
    EXPECT_EQ(parse_time(format_time(time)), time);
  }
}

TEST(Quantity, OneForeignByteMakesAnyTextMalformed) {
  std::mt19937_64 random(2);
  const std::string foreign("\0\x01\x7f\x80\xff\"'$%/:;=q", 14);
  for (int i = 0; i < 5000; ++i) {
    std::string size = format_size(random() >> 40 << random() % 40);
    std::string time = format_time({static_cast<int64_t>(random() >> 2 >> random() % 62)});
    for (std::string* text : {&size, &time})
      text->insert(random() % (text->size() + 1), 1, foreign[random() % foreign.size()]);
    EXPECT_EQ(parse_size(size), std::nullopt) << size;
    EXPECT_EQ(parse_time(time, kSecond), std::nullopt) << time;
  }
}

}  // namespace
}  // namespace rallypoint::quantity
