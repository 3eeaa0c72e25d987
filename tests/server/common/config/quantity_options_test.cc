// Specifies the units of options, the values that are replaced by a limit, and those that get a warning.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "server/common/config/options.h"

namespace rallypoint::server {
namespace {

/// Returns the options of a start that gives one warning with this text, or none if the text is empty.
Options start_with_warning(const std::vector<std::string>& flags, const std::string& warning,
                           const std::vector<std::string>& environment = {}) {
  SCOPED_TRACE(testing::PrintToString(flags));
  const ParsedOptions parsed = parse_options(flags, environment);
  EXPECT_TRUE(parsed.options) << parsed.error;
  if (warning.empty())
    EXPECT_THAT(parsed.warnings, testing::IsEmpty());
  else
    EXPECT_THAT(parsed.warnings, testing::ElementsAre(testing::HasSubstr(warning)));
  return parsed.options.value_or(Options{});
}

TEST(QuantityOptions, SizesAndTimesTakeUnits) {
  const Options options = start_with_warning(
      {"--quota-backend-bytes=8GiB", "--max-request-bytes=10 MB", "--memory-bytes=512Mi",
       "--catch-up-log-bytes=0", "--election-timeout=2s", "--heartbeat-interval=0.2s", "--auth-token-ttl=1w",
       "--backup-dir=/b", "--backup-interval=1d12h", "--grpc-keepalive-interval=1d"},
      "", {"ETCD_AUTO_COMPACTION_RETENTION=7d", "ETCD_SNAPSHOT_COUNT=1e+06"});
  EXPECT_EQ(options.quota_backend_bytes, 8ULL << 30);
  EXPECT_EQ(options.max_request_bytes, 10'000'000U);
  EXPECT_EQ(options.memory_bytes, 512U << 20);
  EXPECT_EQ(options.catch_up_log_bytes, 0U);
  EXPECT_EQ(options.election_timeout_ms, 2000U);
  EXPECT_EQ(options.heartbeat_interval_ms, 200U);
  EXPECT_EQ(options.auth_token_ttl, 604'800U);
  EXPECT_EQ(options.backup_interval, Duration::seconds(int64_t{36} * 3600));
  EXPECT_EQ(options.grpc_keepalive_interval_ms, 86'400'000U);
  EXPECT_EQ(options.auto_compaction.time, Duration::seconds(604'800));
  EXPECT_EQ(options.snapshot_count, 1'000'000U);
}

TEST(QuantityOptions, TheDaysBetweenBackupsKeepTheFormsOfGo) {
  const Options options = start_with_warning({"--backup-dir=/b", "--backup-interval=0x10d"}, "", {});
  EXPECT_EQ(options.backup_interval, Duration::seconds(int64_t{16} * 86'400));
}

TEST(QuantityOptions, AValueThatCannotBeServedOrMeantGetsAWarning) {
  const struct {
    const char* flag;
    uint64_t Options::* field;
    uint64_t used;
    const char* warning;
  } cases[] = {
      {"--max-request-bytes=52428800", &Options::max_request_bytes, 32 << 20, "so 32MiB is used"},
      {"--max-request-bytes=18446744073709551615", &Options::max_request_bytes, 32 << 20, "so 32MiB is used"},
      {"--max-request-bytes=0", &Options::max_request_bytes, 3 << 19, "the default 1572864"},
      {"--max-request-bytes=10", &Options::max_request_bytes, 1024, "probably meant 10MiB"},
      {"--max-request-bytes=2048", &Options::max_request_bytes, 2048, "probably meant 2048KiB"},
      {"--max-txn-ops=999999", &Options::max_txn_ops, 100'000, "so 100000 is used"},
      {"--max-txn-ops=0", &Options::max_txn_ops, 128, "the default 128"},
      {"--max-concurrent-streams=4294967296", &Options::max_concurrent_streams, UINT32_MAX, "maximum"},
      {"--quota-backend-bytes=8", &Options::quota_backend_bytes, 8, "probably meant 8GiB"},
      {"--quota-backend-bytes=8192", &Options::quota_backend_bytes, 8192, "probably meant 8192MiB"},
      {"--quota-backend-bytes=8kB", &Options::quota_backend_bytes, 8000, "allows only 8000 bytes"},
      {"--memory-bytes=512", &Options::memory_bytes, 64 << 20, "probably meant 512MiB"},
      {"--auth-token-ttl=500ms", &Options::auth_token_ttl, 1, "so 1s is used"},
      {"--auth-token-ttl=300000", &Options::auth_token_ttl, 300'000, "probably meant 5m"},
      {"--auth-token-ttl=2592000", &Options::auth_token_ttl, 2'592'000, ""},
      {"--auth-token-ttl=18446744073709551615", &Options::auth_token_ttl, UINT32_MAX, "maximum"},
      {"--grpc-keepalive-timeout=20ms", &Options::grpc_keepalive_timeout_ms, 20, "probably meant 20s"},
  };
  for (const auto& one : cases)
    EXPECT_EQ(start_with_warning({one.flag}, one.warning).*one.field, one.used) << one.flag;
  EXPECT_EQ(start_with_warning({"--heartbeat-interval=1"}, "write 1s").heartbeat_interval_ms, 1U);
}

TEST(QuantityOptions, ARetentionInAnotherUnitGetsAWarning) {
  const auto compaction = [](const std::string& mode, const std::string& retention, const char* warning) {
    return start_with_warning({"--auto-compaction-mode=" + mode, "--auto-compaction-retention=" + retention},
                              warning)
        .auto_compaction;
  };
  EXPECT_FALSE(
      parse_options({"--auto-compaction-mode=revision", "--auto-compaction-retention=1h"}, {}).options);
  EXPECT_EQ(compaction("revision", "1", "not hours").revisions, 1);
  EXPECT_EQ(compaction("revision", "1000", "").revisions, 1000);
  EXPECT_EQ(compaction("periodic", "1000", "41d16h").time, compaction("periodic", "1000h", "").time);
  EXPECT_EQ(compaction("periodic", "5ms", "so 1s is used").time, Duration::seconds(1));
}

TEST(DoubtfulTexts, WhatEtcdAcceptsStartsAMember) {
  EXPECT_EQ(start_with_warning({"--log-level="}, "").log_level, "info");
  EXPECT_EQ(start_with_warning({"--initial-cluster-token="}, "is empty").initial_cluster_token, "");
  EXPECT_TRUE(start_with_warning({"--listen-peer-urls="}, "is empty").listen_peer_urls.empty());
}

TEST(DoubtfulTexts, APathThatNoShellHasResolvedIsUsedWithAWarning) {
  const std::pair<std::string, const char*> cases[] = {{"~", "home directory"},
                                                       {"~/data", "home directory"},
                                                       {"$HOME/data", "variable"},
                                                       {"/d/${ID}", "variable"},
                                                       {"/d/$(POD)", "variable"},
                                                       {"%APPDATA%\\d", "variable"},
                                                       {"'/data'", "quotes"},
                                                       {"\u201c/d\u201d", "quotes"},
                                                       {"None", "current directory"},
                                                       {"s3://b", "URL"},
                                                       {"/data ", "space"},
                                                       {"--name=a", "next option"},
                                                       {"/a/~b/c$", ""},
                                                       {"./~", ""},
                                                       {"/it's/100%", ""}};
  for (const auto& [path, warning] : cases)
    EXPECT_THAT(parse_options({"--data-dir=" + path}, {}).error, std::string_view(warning).empty()
                                                                     ? testing::Matcher<std::string>("")
                                                                     : testing::HasSubstr(warning));
  EXPECT_THAT(parse_options({"--name", "--data-dir=/d"}, {}).error, testing::HasSubstr("next option"));
  start_with_warning({"--backup-dir=~"}, "home directory");
  start_with_warning({"--audit-log=$LOGS/audit"}, "variable");
  start_with_warning({"--log-outputs=stderr,~/log"}, "\"~/log\"");
  start_with_warning({"--name=\"a\""}, "quotes");
  EXPECT_THAT(parse_options({}, {"ETCD_DATA_DIR=~/data"}).error, testing::HasSubstr("ETCD_DATA_DIR"));
}

TEST(DoubtfulTexts, ExplainAnErrorAndShowNoToken) {
  EXPECT_THAT(parse_options({"--quota-backend-bytes='8GiB'"}, {}).error, testing::HasSubstr("has quotes"));
  EXPECT_THAT(parse_options({"--config-file=~/none.yml"}, {}).error, testing::HasSubstr("home directory"));
  EXPECT_THAT(parse_options({"--initial-cluster-token=$canary"}, {}).warnings,
              testing::ElementsAre(testing::Not(testing::HasSubstr("canary"))));
}

}  // namespace
}  // namespace rallypoint::server
