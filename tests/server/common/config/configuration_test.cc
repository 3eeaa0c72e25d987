// Specifies what a member takes from etcd's configuration file, from etcd's flags, and from its cgroup.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "raft/base/option_text.h"
#include "server/common/config/options.h"
#include "server/common/system/cores.h"

namespace rallypoint::server {
namespace {

using testing::AllOf;
using testing::ElementsAre;
using testing::HasSubstr;

class Configuration : public testing::Test {
 protected:
  void SetUp() override { ASSERT_NE(::mkdtemp(root_.data()), nullptr); }
  void TearDown() override { std::filesystem::remove_all(root_); }

  std::string write(const std::string& name, const std::string& text) {
    const std::filesystem::path path = root_ + name;
    std::filesystem::create_directories(path.parent_path());
    std::ofstream(path) << text;
    return path;
  }
  ParsedOptions from_file(const std::string& text) {
    return parse_options({"--config-file=" + write("/etcd.yml", text)}, {});
  }
  static Options accepted(const ParsedOptions& parsed) {
    EXPECT_TRUE(parsed.options) << parsed.error;
    return parsed.options.value_or(Options{});
  }
  static Options from_flag(const std::string& flag) { return accepted(parse_options({flag}, {})); }

  std::string root_ = testing::TempDir() + "configuration_test_XXXXXX";
};

TEST_F(Configuration, FileIsReadHoweverItWasSaved) {
  for (const char* text : {
           "name: a\ncors: x, y",
           "{\"cors\": \"x,y\", // comment\n\"name\":\"a\" /* comment */,}",
           "name:\u00a0a\ncors: x,y\nclient-transport-security:\n    cert-file:\n\tauto-tls: false",
           "// comment\n{\"name\": \"a\", \"cors\": \"x,y\", \"logger\": \"\\ud83d\\udcbb\"}",
           "\xef\xbb\xbfname: 'a'\r\ncors: \"x,y\"\r\n",
           "# caf\xe9\rname: a # comment\rcors: [x, y]\r",
           "---\nName:\ta\t\n\t\ncors:\n\t- x\n\t-\ty\n---\n",
           "  name : a\n  cors: >\n    x,\n    y\n  data-dir: ~\n  initial-cluster: ''\n",
           "name: a\nbase: &base {name: b, cors: 'x,y'}\n<<: *base\n",
           "{\n\t\"name\":\"\\u0061\",\n\t\"cors\":\t[\"x\",\"y\"],\"data-dir\":null,\n}",
           "name: a\ncors: x,y\nproxy: off\npeer-transport-security:\n\tauto-tls: No\n\tallowed-cn: []\n",
       }) {
    SCOPED_TRACE(text);
    const Options options = accepted(from_file(text));
    EXPECT_EQ(options.data_dir, "./a.rallypoint");
    EXPECT_THAT(options.cors, ElementsAre("x", "y"));
  }
}

TEST_F(Configuration, FileInUtf16MayHaveTabs) {
  std::string little_endian, big_endian;
  for (const char16_t unit : std::u16string(u"\ufeffcors:\r\n\t- \u4e2d\u00e9\r\n")) {
    little_endian += {static_cast<char>(unit), static_cast<char>(unit >> 8)};
    big_endian += {static_cast<char>(unit >> 8), static_cast<char>(unit)};
  }
  EXPECT_THAT(accepted(from_file(little_endian)).cors, ElementsAre("\u4e2d\u00e9"));
  EXPECT_THAT(accepted(from_file(big_endian)).cors, ElementsAre("\u4e2d\u00e9"));
}

TEST_F(Configuration, NothingBesideAFileMovesAMemberOrDeletesItsHistory) {
  const std::string file = "--config-file=" + write("/etcd.yml", "name: a\ndata-dir:");
  for (const std::string flag :
       {"--data-dir=d", "--initial-cluster=a=http://h:1", "--initial-cluster-token=t", "--join=h",
        "--listen-peer-urls=", "--listen-client-urls=http://0.0.0.0:1", "--auto-compaction-retention=1h"})
    EXPECT_THAT(parse_options({file, flag}, {}).error,
                HasSubstr(flag.substr(0, flag.find('=')) + " does not apply"));
  EXPECT_THAT(parse_options({file}, {"ETCD_DATA_DIR=d"}, OptionUse::kCommand).error,
              HasSubstr("ETCD_DATA_DIR"));
  accepted(parse_options({file, "--name=a"}, {"ETCD_INITIAL_CLUSTER_STATE=new"}));
}

TEST_F(Configuration, AValueThatWouldHaveNoEffectIsRefused) {
  for (const std::string flag :
       {"--proxy=on", "--listen-client-http-urls=https://localhost:2382", "--peer-client-cert-file=x",
        "--peer-client-key-file=x", "--client-cert-allowed-cn=x", "--data-dir=", "--metrics=all",
        "--backup-keep=3", "--log-format=xml", "--warning-apply-duration=soon", "--bcrypt-cost=99",
        "--auth-token=simple,ttl=1h", "--auth-token=jwt,ttl=0s", "--auto-compaction-retention=-1h",
        "--v2-deprecation=write_only", "--max-learners=none"})
    EXPECT_THAT(parse_options({flag}, {}).error, HasSubstr(flag.substr(0, flag.find('=')) + ": "));
  EXPECT_TRUE(from_flag("--listen-client-http-urls=http://localhost:2379").listen_client_http_urls.empty());
  from_flag("--config-file=false");
  accepted(parse_options({"--name=a ", "--initial-cluster=a =http://localhost:2380"}, {}));
}

TEST_F(Configuration, AnEmptyDataDirectoryBeginsNoStoreInTheDefaultOne) {
  EXPECT_THAT(parse_options({"--name=n"}, {"ETCD_DATA_DIR="}).error, HasSubstr("ETCD_DATA_DIR is empty"));
  EXPECT_EQ(accepted(parse_options({"--data-dir=/d"}, {"ETCD_DATA_DIR="})).data_dir, "/d");
  EXPECT_EQ(accepted(from_file("name: n\ndata-dir:")).data_dir, default_data_dir("n"));
}

TEST_F(Configuration, FileHasEtcdsFormsOfNumbers) {
  EXPECT_EQ(accepted(from_file("quota-backend-bytes: 8.589934592e+09")).quota_backend_bytes, 8ULL << 30);
  EXPECT_EQ(accepted(from_file("grpc-keepalive-timeout: 5000000000")).grpc_keepalive_timeout_ms, 5000U);
  EXPECT_EQ(accepted(from_file("grpc-keepalive-timeout: 5s")).grpc_keepalive_timeout_ms, 5000U);
  EXPECT_EQ(accepted(from_file("auto-compaction-retention: 1")).auto_compaction.time,
            Duration::seconds(3600));
  EXPECT_EQ(accepted(from_file("name: 1e3")).name, "1e3");
  EXPECT_EQ(accepted(from_file("quota-backend-bytes: -1.0")).quota_backend_bytes, uint64_t{INT64_MAX});
  EXPECT_EQ(accepted(from_file("quota-backend-bytes: 8 GiB")).quota_backend_bytes, 8ULL << 30);
  EXPECT_EQ(accepted(from_file("election-timeout: 2e+03")).election_timeout_ms, 2000U);
  EXPECT_EQ(accepted(from_file("grpc-keepalive-interval: -1")).grpc_keepalive_interval_ms, 0U);
  EXPECT_THAT(from_file("grpc-keepalive-timeout: 20").error, HasSubstr("is not a time"));
}

TEST_F(Configuration, AnEmptyInitialClusterStopsOnlyAMemberWithoutData) {
  const std::vector<std::string> flags = {"--data-dir=" + root_, "--initial-cluster="};
  EXPECT_THAT(parse_options(flags, {}).error, HasSubstr("names no member"));
  write("/identity", "");
  accepted(parse_options(flags, {}));
}

TEST_F(Configuration, FlagsAndVariablesAddToAFileAndMustNotContradictIt) {
  const std::string variable = "ETCD_CONFIG_FILE=" + write("/etcd.yml", "threads: 2\ngroup-access: yes");
  const Options options =
      accepted(parse_options({"--backup-dir=/b", "--group-access"}, {variable, "ETCD_BACKUP_KEEP=3"}));
  EXPECT_EQ(options.threads, 2U);
  EXPECT_EQ(options.backup_dir, "/b");
  EXPECT_EQ(options.backup_keep, 3U);
  EXPECT_THAT(parse_options({"--threads=3"}, {variable}).error, HasSubstr("--threads and the key threads"));
  EXPECT_THAT(parse_options({"--max-learners=1", "--experimental-max-learners=0"}, {}).error,
              HasSubstr("another value"));
}

TEST_F(Configuration, AFileBeyondALimitIsRefused) {
  const auto times = [](size_t count, const std::string& text) {
    std::string all;
    while (count-- > 0) all += text;
    return all;
  };
  const std::pair<std::string, const char*> cases[] = {
      {"name: " + times(30'000, "[") + times(30'000, "]"), "16 levels"},
      {times(30'000, "{\"a\":"), "16 levels"},
      {times(30'000, "- "), "16 levels"},
      {times(30'000, "? "), "16 levels"},
      {"cors: [" + times(30'000, "&a b,") + "]", "more than 10000"},
      {times(30'000, "---\n"), "more than 10000"},
      {"%TAG !a! b\n---\nname: a", "%TAG"},
      {"name: &a " + times(100'000, "a") + "\ncors: [" + times(100, "*a,") + "]", "aliases expand"},
      {"? " + times(100'000, "a") + "\n: b", "128 bytes"},
      {times(101, "experimental-a: 1\n"), "100 keys"},
      {"join: " + times(30'000, "a,"), "1000 items"},
  };
  for (const auto& [text, cause] : cases) EXPECT_THAT(from_file(text).error, HasSubstr(cause));
}

TEST_F(Configuration, BadFileIsRefusedWithItsCause) {
  const std::pair<const char*, const char*> cases[] = {
      {"name: a\n  cors: x", "line 2"},
      {"name: 'a\ncors: x", "from line 1"},
      {"ETCD_NAME=a\nETCD_CORS=x", "expected keys with values"},
      {"data-dir:\n  name: a", "data-dir must not have nested keys"},
      {"name: \u201ca\u201d", "typographic quote"},
      {"name: caf\xe9 x", "UTF-8"},
      {"name: a\n---\nname: b", "second document"},
      {"&self {<<: *self}", "more than 1000 keys"},
      {"snapshot-count: 1.5", "--snapshot-count: \"1.5\""},
      {"client-transport-security:\n  cert-file: x", "--cert-file: TLS"},
      {"peer-transport-security: {allowed-cn: [x]}", "--peer-cert-allowed-cn: TLS"},
      {"discovery-config: {token: x}", "--discovery-token"},
      {"backup-interval: 20", "such as 30m"},
      {"cors: *", "quotes"},
      {"root-pasword-file: x", "did you mean root-password-file"},
      {"name: a\ndata_dir: x", "line 2: data_dir is not an option"},
      {"storage: {data-dir: x}", "storage is not an option"},
      {"data_dir: &d x\nbackup-dir: *d", "did you mean data-dir"},
      {"experimental-backup-dir: x", "is not an option"},
      {"name: a\nname: b", "line 2: name has another value"},
  };
  for (const auto& [text, cause] : cases)
    EXPECT_THAT(from_file(text).error, AllOf(HasSubstr("etcd.yml"), HasSubstr(cause))) << text;
  EXPECT_THAT(from_file(std::string(2 << 20, ' ')).error, HasSubstr("larger than"));
  EXPECT_THAT(parse_options({"--config-file=" + root_}, {}).error, HasSubstr("Is a directory"));
  EXPECT_THAT(parse_options({"--config-file=" + root_ + "/none"}, {}).error, HasSubstr("No such file"));
}

TEST_F(Configuration, EveryFlagOfEtcdIsAcceptedOrRefusedByName) {
  std::ifstream flags("tests/server/testdata/etcd_flags.txt");
  ASSERT_TRUE(flags.is_open());
  for (std::string flag; std::getline(flags, flag);) {
    if (flag.starts_with('#')) continue;
    std::vector<std::string> arguments = {"--" + flag.substr(0, flag.find('='))};
    if (flag.ends_with('=')) arguments.emplace_back("100");
    arguments.emplace_back("--name=last");
    const ParsedOptions parsed = parse_options(arguments, {});
    if (parsed.options) {
      EXPECT_EQ(parsed.options->name, "last") << flag;
    } else {
      EXPECT_THAT(parsed.error, testing::StartsWith("rallypoint: " + arguments[0]));
    }
  }
}

TEST_F(Configuration, FlagsHaveGosFormats) {
  for (const std::string number : {"+1000", "1_000", "0x3E8", "0o1750", "0b1111101000", "01000", "1000\r"})
    EXPECT_EQ(from_flag("--snapshot-count=" + number).snapshot_count, 1000U) << number;
  for (const std::string time : {"1.5h", "+1h30m", ".5h3600.s", "5400000000\u00b5s", "5400000000000ns"})
    EXPECT_EQ(from_flag("--auto-compaction-retention=" + time).auto_compaction.time, Duration::seconds(5400));
  for (const char* wrong : {"", "-", "0x", "1__0", "_1", "+-1", "9223372036854775808"})
    EXPECT_EQ(option_text::parse_signed(wrong), std::nullopt) << wrong;
  EXPECT_THAT(from_flag("--listen-client-urls=HTTP://a:1, Unix:///run/B,\tunix://c:2").listen_client_urls,
              ElementsAre(Url{"http", "a", 1}, Url{"unix", "/run/B", 0}, Url{"unix", "c:2", 0}));
  accepted(parse_options({"--auto-tls=F"}, {"ETCD_CLIENT_CERT_AUTH=False", "ETCD_FORCE_NEW_CLUSTER=0"}));
  EXPECT_THAT(parse_options({"-"}, {}).error, HasSubstr("is not an option"));
}

TEST_F(Configuration, ZeroAndNegativeValuesMeanWhatTheyDoInEtcd) {
  EXPECT_EQ(from_flag("--quota-backend-bytes=-4096").quota_backend_bytes, uint64_t{INT64_MAX});
  EXPECT_EQ(from_flag("--snapshot-count=0").snapshot_count, Options().snapshot_count);
  EXPECT_EQ(from_flag("--auto-compaction-retention=0s").auto_compaction.mode, AutoCompaction::Mode::kOff);
  EXPECT_EQ(from_flag("--watch-progress-notify-interval=0s").watch_progress_notify_ms, 600'000U);
  EXPECT_EQ(from_flag("--watch-progress-notify-interval=1ms").watch_progress_notify_ms, 100U);
  EXPECT_EQ(from_flag("--grpc-keepalive-timeout=0").grpc_keepalive_interval_ms, 0U);
  EXPECT_EQ(from_flag("--grpc-keepalive-interval=-1s").grpc_keepalive_interval_ms, 0U);
}

TEST_F(Configuration, LowestQuotaOfCgroupV2AndItsAncestorsCounts) {
  EXPECT_EQ(cgroup_quota_cores(root_), std::nullopt);
  write("/proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n");
  write("/proc/self/cgroup", "0::/pod/container\n");
  write("/sys/fs/cgroup/pod/container/cpu.max", "max 100000\n");
  EXPECT_EQ(cgroup_quota_cores(root_), std::nullopt);
  write("/sys/fs/cgroup/pod/container/cpu.max", "400000 100000\n");
  EXPECT_EQ(cgroup_quota_cores(root_), 4U);
  write("/sys/fs/cgroup/pod/cpu.max", "150000 100000\n");
  EXPECT_EQ(cgroup_quota_cores(root_), 2U);
  write("/sys/fs/cgroup/cpu.max", "10000 100000\n");
  EXPECT_EQ(cgroup_quota_cores(root_), 1U);
}

TEST_F(Configuration, QuotaOfCgroupV1IsFoundBelowAPartialMount) {
  write("/proc/self/mountinfo", "37 36 0:33 /docker/id /cpu ro - cgroup cgroup rw,cpu,cpuacct\n");
  write("/proc/self/cgroup", "3:cpuset:/other\n2:cpu,cpuacct:/docker/id/service\n0::/\n");
  write("/cpu/service/cpu.cfs_period_us", "100000\n");
  write("/cpu/service/cpu.cfs_quota_us", "-1\n");
  EXPECT_EQ(cgroup_quota_cores(root_), std::nullopt);
  write("/cpu/service/cpu.cfs_quota_us", "300000\n");
  EXPECT_EQ(cgroup_quota_cores(root_), 3U);
}

}  // namespace
}  // namespace rallypoint::server
