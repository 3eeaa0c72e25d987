// Specifies the options that open or close a part of a member's API, and those of the log.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdio>
#include <fstream>

#include "server/common/config/options.h"

namespace rallypoint::server {
namespace {

using testing::Contains;
using testing::HasSubstr;

Options options_of(const std::vector<std::string>& flags, const std::vector<std::string>& variables = {}) {
  return parse_options(flags, variables).options.value();
}

TEST(ServiceOptions, EachOfEtcdsWaysClosesTheV2Api) {
  EXPECT_TRUE(options_of({}).serves_v2);
  EXPECT_TRUE(options_of({"--v2-deprecation=not-yet"}).serves_v2);
  EXPECT_FALSE(parse_options({"--v2-deprecation=write-only", "--enable-v2"}, {}).options);
  EXPECT_FALSE(options_of({}, {"ETCD_ENABLE_V2=false"}).serves_v2);
  for (const std::string stage : {"write-only", "write-only-drop-data", "gone"})
    EXPECT_FALSE(options_of({"--v2-deprecation=" + stage}).serves_v2) << stage;
}

TEST(ServiceOptions, AFileClosesOnlyWhatItNamesAndLosesNoClosingFlag) {
  const std::string path = testing::TempDir() + "service_options_test.yml";
  std::ofstream(path) << "enable-v2: false\nmax-learners: 0\n";
  const Options options = options_of({"--config-file=" + path});
  EXPECT_TRUE(options.serves_gateway);
  EXPECT_FALSE(options.serves_v2);
  EXPECT_FALSE(options.adds_learners);
  EXPECT_FALSE(options_of({"--config-file=" + path, "--enable-grpc-gateway=false"}).serves_gateway);
  std::remove(path.c_str());
}

TEST(ServiceOptions, SayWhatCannotBeDone) {
  EXPECT_THAT(parse_options({"--proxy=readonly"}, {}).error, HasSubstr("--proxy"));
  EXPECT_THAT(parse_options({"--max-learners=3"}, {}).warnings, Contains(HasSubstr("at most 1 learner")));
}

TEST(LogOptions, AnEmptyValueAsksForTheDefault) {
  for (const std::string format : {"", "console"})
    EXPECT_FALSE(options_of({"--log-format=" + format}).logs_json);
  for (const std::string time : {"", "0", "0s", "-1s"})
    EXPECT_EQ(options_of({"--warning-apply-duration=" + time}).warning_apply_us, 100'000U) << time;
  EXPECT_EQ(options_of({"--warning-apply-duration=1ns"}).warning_apply_us, 1U);
  EXPECT_EQ(options_of({"--experimental-warning-unary-request-duration", "2s"}).warning_request_us,
            2'000'000U);
}

}  // namespace
}  // namespace rallypoint::server
