// What a member reads of its surroundings (variables, mounts, memory), and what it shares in a bug report.
#include <gmock/gmock.h>
#include <stdlib.h>

#include <filesystem>
#include <fstream>

#include "server/common/config/options.h"
#include "server/common/config/shareable_options.h"
#include "server/common/obs/logging.h"
#include "server/common/system/memory.h"
#include "server/common/system/mounts.h"

namespace rallypoint::server {
namespace {

using testing::AllOf;
using testing::Contains;
using testing::Each;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;
using testing::Not;

class Surroundings : public testing::Test {
 protected:
  Surroundings() { EXPECT_NE(::mkdtemp(root.data()), nullptr); }
  ~Surroundings() override { std::filesystem::remove_all(root); }

  void write(const std::string& path, const std::string& text) const {
    std::filesystem::create_directories(std::filesystem::path(root + path).parent_path());
    std::ofstream(root + path) << text;
  }

  std::string root = testing::TempDir() + "doctor-XXXXXX";
};

TEST(Variables, PaddingIsRemovedWithAWarning) {
  for (const std::string value : {"d\r", "d ", " d", "\"d\"", "'d'\r", "\" d \"\t", "\u201cd\u201d"}) {
    const ParsedOptions parsed = parse_options({}, {"ETCD_DATA_DIR=" + value});
    EXPECT_EQ(parsed.options.value().data_dir, "d");
    EXPECT_THAT(parsed.warnings, ElementsAre(HasSubstr("ETCD_DATA_DIR is used without")));
  }
  const Options options =
      parse_options(
          {}, {"ETCD_NAME=a\r", "ETCD_INITIAL_CLUSTER=\"a=http://localhost:1\"\r", "ETCD_LOG_LEVEL=\"\"",
               "ETCD_INITIAL_CLUSTER_STATE=existing\r", "RALLYPOINT_EXIT_WITH_PARENT='1'"})
          .options.value();
  EXPECT_EQ(options.data_dir, "./a.rallypoint");
  EXPECT_FALSE(options.initial_cluster_is_new);
  EXPECT_TRUE(options.exit_with_parent);
}

TEST_F(Surroundings, PaddingStaysWhereAMemberDependsOnIt) {
  write("/d\r/identity", "");
  const ParsedOptions parsed =
      parse_options({}, {"ETCD_DATA_DIR=" + root + "/d\r", "ETCD_INITIAL_CLUSTER_TOKEN=t\r"});
  EXPECT_EQ(parsed.options.value().data_dir, root + "/d\r");
  EXPECT_EQ(parsed.options.value().initial_cluster_token, "t\r");
  EXPECT_THAT(parsed.warnings,
              ElementsAre(HasSubstr("ETCD_DATA_DIR keeps"), HasSubstr("ETCD_INITIAL_CLUSTER_TOKEN keeps")));
}

TEST(Variables, NoneIsMisreadOrDroppedSilently) {
  EXPECT_THAT(parse_options({}, {"ETCD_DATA_DIR=d # comment"}).warnings,
              ElementsAre(HasSubstr("ETCD_DATA_DIR")));
  for (const char* entry :
       {"ETCD_DATA_DIR=\r", "ETCD_DATA_DIR=~/d", "ETCD_DATA_DIR=${HOME}/d", "ETCD_DATA_DIR=\"d"})
    EXPECT_THAT(parse_options({}, {entry}).error, HasSubstr("ETCD_DATA_DIR")) << entry;
  for (const char* entry : {"RALLYPOINT_PORT=2379", "ETCD_CLIENT_PORT_NUMBER=1"})
    EXPECT_EQ(parse_options({}, {entry}).warnings.size(), 1U) << entry;
  EXPECT_FALSE(parse_options({}, {"RALLYPOINT_EXIT_WITH_PARENT=please"}).options);
}

TEST(Variables, OneThatResemblesAnOptionIsRefusedUnlessThatHasItsValue) {
  for (const std::string name : {"etcd_data_dir", "export ETCD_DATA_DIR", "ETCD_DATA_DIR ", "ETCD_DATA-DIR",
                                 "\ufeffETCD_DATA_DIR", "ETCD_DATADIR", "ETCD_DATA_DRI", "ETDC_DATA_DIR",
                                 "ETCD_DATA_DIRECTORY", "ETCD_DATA_PATH", "ETCD_DATA"}) {
    EXPECT_THAT(parse_options({}, {name + "=d"}).error, HasSubstr("write ETCD_DATA_DIR,")) << name;
    EXPECT_TRUE(parse_options({"--data-dir=d"}, {name + "=d"}).options) << name;
  }
}

TEST(Variables, AContradictedOneIsNamedWithoutItsValue) {
  EXPECT_THAT(parse_options({}, {"ETCD_AUTH_TOKEN=canary", "RALLYPOINT_AUTH_TOKEN=simple"}).error,
              AllOf(HasSubstr("RALLYPOINT_AUTH_TOKEN and ETCD_AUTH_TOKEN"), Not(HasSubstr("canary"))));
}

TEST_F(Surroundings, ErrorsAndConfigFilesNameTheVariable) {
  EXPECT_THAT(parse_options({}, {"ETCD_THREADS=many"}).error, HasSubstr("(ETCD_THREADS sets --threads)"));
  write("/c.yaml", "name: a\n");
  EXPECT_THAT(parse_options({"--config-file", root + "/c.yaml"}, {"ETCD_NAME=b"}).error,
              HasSubstr("ETCD_NAME"));
}

TEST(Variables, ThoseOfKubernetesServicesCauseNoWarning) {
  for (const std::string service : {"RALLYPOINT", "ETCD", "RALLYPOINT_HEADLESS", "ETCD_CLIENT"})
    for (const char* rest :
         {"_SERVICE_HOST=10.0.0.1", "_SERVICE_PORT=2379", "_SERVICE_PORT_CLIENT=2379",
          "_PORT=tcp://10.0.0.1:2379", "_PORT_2379_TCP=tcp://10.0.0.1:2379", "_PORT_2379_TCP_PROTO=tcp",
          "_PORT_2379_TCP_PORT=2379", "_PORT_53_UDP_ADDR=10.0.0.1"})
      EXPECT_THAT(parse_options({}, {service + rest}).warnings, IsEmpty()) << service << rest;
}

TEST_F(Surroundings, TheInnermostAndLastMountHoldsAPath) {
  write("/proc/self/mountinfo",
        "1 0 8:1 / / rw - ext4 /dev/a rw,nobarrier\n"
        "2 1 8:2 / /my\\040data rw shared:1 - xfs /dev/b rw\n"
        "3 2 0:3 / /my\\040data rw - tmpfs  rw,size=1k\n");
  EXPECT_EQ(mount_of("/my data/x", root).value().type, "tmpfs");
  EXPECT_EQ(mount_of("/my data", root).value().type, "tmpfs");
  EXPECT_TRUE(mount_of("/my data2", root).value().has_option("nobarrier"));
  EXPECT_FALSE(mount_of("/", root + "/missing"));
}

TEST_F(Surroundings, TheTightestMemoryLimitCountsAndThePageCacheIsFree) {
  EXPECT_EQ(tightest_memory_limit(root).bytes, 0U);
  write("/proc/meminfo", "MemTotal: 100 kB\nMemFree: 1 kB\nMemAvailable: 50 kB\n");
  EXPECT_EQ(tightest_memory_limit(root).free_bytes, 50U * 1024);
  write("/proc/self/mountinfo",
        "1 0 0:1 / /v2 rw - cgroup2 cgroup2 rw\n2 0 0:2 / /v1 rw - cgroup cgroup rw,memory\n");
  write("/proc/self/cgroup", "4:memory:/old\n0::/pod/member\n");
  write("/v2/pod/member/memory.max", "max\n");
  write("/v2/pod/memory.max", "10000\n");
  write("/v2/pod/memory.current", "9000\n");
  write("/v2/pod/memory.stat", "anon 6000\ninactive_file 2000\nactive_file 1000\n");
  EXPECT_EQ(tightest_memory_limit(root).bytes, 10000U);
  write("/v2/pod/memory.high", "max\n");
  EXPECT_EQ(usable_memory_bytes(root), 10000U);
  write("/v2/pod/member/memory.high", "8000\n");
  EXPECT_EQ(usable_memory_bytes(root), 8000U);
  EXPECT_EQ(tightest_memory_limit(root).free_bytes, 4000U);
  write("/v1/old/memory.limit_in_bytes", "5000\n");
  write("/v1/old/memory.usage_in_bytes", "4900\n");
  write("/v1/old/memory.stat", "total_inactive_file 200\n");
  EXPECT_EQ(tightest_memory_limit(root).free_bytes, 300U);
}

TEST(Bundle, OptionsThatMayBeSecretsAreHidden) {
  const ParsedOptions parsed =
      parse_options({"--name=a", "--auth-token=jwt,priv-key=canary", "--auth-token-ttl=9",
                     "--initial-cluster-token=canary"},
                    {"ETCD_DISCOVERY_PASSWORD=canary", "ETCD_DISTRIBUTED_TRACING_ADDRESS=user:canary@host"});
  EXPECT_THAT(shareable_options(parsed.options.value().given),
              AllOf(Each(Not(HasSubstr("canary"))), Contains("--name=a"), Contains("--auth-token-ttl=9"),
                    Contains("--auth-token=(hidden)")));
}

TEST(Bundle, RecentLogLinesAreBoundedAndHideWhatClientsSent) {
  ASSERT_TRUE(init_logging("info", {}, "a").is_ok());
  for (int i = 0; i < 600; ++i) log_info(std::string(2000, 'x'));
  log_warning(
      "refused",
      {{"count", 3}, {"key", "12345"}, {"error", Status::internal("bad key \"canary\"")}, {"path", "/d"}});
  const std::vector<std::string> lines = recent_log_lines();
  shutdown_logging();
  ASSERT_EQ(lines.size(), 500U);
  EXPECT_EQ(lines.front().size(), 1000U);
  EXPECT_THAT(lines.back(), AllOf(HasSubstr("count=3 key=(hidden) error="),
                                  testing::EndsWith("bad key (hidden)\" path=/d")));
}

}  // namespace
}  // namespace rallypoint::server
