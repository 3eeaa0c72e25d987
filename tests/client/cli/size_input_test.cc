#include "client/cli/size_input.h"

#include <gtest/gtest.h>

#include <utility>

namespace rallypoint::client::cli {
namespace {

TEST(SizeInput, TakesSizesAsPeopleTypeThem) {
  const std::pair<const char*, int64_t> sizes[] = {
      {"0", 0},           {"2000000", 2'000'000}, {"2,000,000", 2'000'000}, {"2_000_000", 2'000'000},
      {"2e6", 2'000'000}, {" 2 mb ", 2'000'000},  {"2M", 2'000'000},        {"1.1 kB", 1100},
      {".5k", 500},       {"64Ki", 65'536},       {"1.5GiB", 3LL << 29},    {"1t", 1'000'000'000'000},
      {"12B", 12},        {"12 bytes", 12}};
  for (const auto& [text, size] : sizes) EXPECT_EQ(to_size(text), size) << text;
  for (const char* text :
       {"", "MB", "-5", "1,5", "1,5GB", "1.2.3", "5 iB", "5 apples", "1e999", "9000000TB", "nan"})
    EXPECT_EQ(to_size(text), std::nullopt) << text;
}

}  // namespace
}  // namespace rallypoint::client::cli
