// Style as a test: what a reviewer would otherwise have to look for in every change. The rules are those of
// ARCHITECTURE.md (arrows) and of the headers' own promises ("pure"); each rule is tried on a bad example first, so that
// it can't be blind. Runs in the repository's root.
#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <map>
#include <optional>
#include <regex>
#include <sstream>
#include <string>
#include <string_view>
#include <vector>

namespace rallypoint {
namespace {

namespace fs = std::filesystem;
using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;

constexpr size_t kLinesWarn = 400;  ///< beyond: it usually holds two ideas
constexpr size_t kLinesMax = 600;   ///< beyond: it certainly does

// ---- the rules --------------------------------------------------------------------------------------------------

/// The include rules, from the lowest layer to the highest. A file belongs to the row with the longest matching `from`.
/// It may include files of its own row, and files of EARLIER rows that match `to`. So the rows cannot form a cycle.
struct Arrow {
  std::string_view from;
  std::vector<std::string_view> to;
};
const std::vector<Arrow>& arrows() {
  static const std::vector<Arrow> all = {
      {"raft/base/", {}},
      {"raft/", {"raft/base/"}},
      {"storage/fs/", {"raft/base/"}},
      {"storage/wal/", {"storage/fs/", "raft/"}},
      {"storage/engine/", {"storage/fs/disk_budget.h", "storage/fs/disk_failure.h", "raft/base/"}},
      {"storage/snapshot/", {"storage/fs/", "storage/engine/", "raft/base/"}},
      {"storage/etcd_api/", {}},
      {"storage/v2/", {"storage/engine/engine.h", "raft/base/"}},
      {"storage/mvcc/", {"storage/engine/engine.h", "storage/engine/parallel_reads.h", "storage/etcd_api/", "raft/base/"}},
      {"storage/lease/", {"storage/engine/engine.h", "storage/mvcc/lease_book.h", "raft/base/"}},
      {"storage/watch/", {"storage/mvcc/", "storage/etcd_api/", "raft/base/"}},
      {"storage/auth/", {"storage/engine/engine.h", "storage/etcd_api/", "raft/base/"}},
      {"storage/backup/", {"storage/snapshot/", "storage/fs/", "storage/engine/engine.h", "storage/mvcc/", "storage/lease/", "storage/auth/",
        "storage/etcd_api/", "raft/base/"}},
      {"storage/etcd_files/", {"storage/backup/etcd_schema.h", "storage/mvcc/row.h", "storage/snapshot/etcd_database.h", "storage/fs/", "raft/base/"}},
      {"storage/service/", {"raft/base/"}},
      {"rendezvous/", {"storage/service/", "storage/engine/engine.h", "raft/base/"}},
      {"client/net/", {"raft/base/"}},
      {"client/", {"client/net/", "storage/etcd_api/", "rendezvous/rendezvous.pb.h", "rendezvous/job.pb.h", "rendezvous/drain.pb.h", "rendezvous/store.pb.h", "rendezvous/tcpstore/",
        "rendezvous/lighthouse.pb.h", "raft/base/"}},
      {"client/cli/", {"client/", "rendezvous/doctor.pb.h", "rendezvous/inspect.pb.h", "rendezvous/job_status.pb.h", "rendezvous/series.pb.h", "rendezvous/quota.pb.h", "rendezvous/tokens.pb.h", "storage/etcd_api/", "rendezvous/rendezvous.pb.h", "rendezvous/job.pb.h", "raft/base/",
                        "storage/backup/backup.h", "storage/backup/backup_hash.h", "storage/backup/backup_input.h", "storage/backup/backup_keys.h", "storage/fs/"}},
      // What all parts of the server use.
      {"server/common/", {"raft/base/"}},
      {"server/common/obs/", {"storage/auth/policy.h", "raft/base/"}},
      {"server/common/system/", {"server/common/obs/logging.h", "storage/fs/", "raft/base/"}},
      {"server/common/config/", {"server/common/system/", "storage/fs/etcd_marker_file.h", "client/net/resolver.h", "client/net/tls_settings.h", "raft/base/"}},
      // The types and formats that the protocols share with the node loop.
      {"server/common/protocol/", {"server/common/obs/histogram.h", "storage/auth/",
        "storage/v2/v2_types.h", "storage/v2/v2_stats.h", "storage/service/answer.h", "raft/base/"}},
      {"server/common/threads/", {"server/common/obs/", "server/common/system/", "storage/engine/", "storage/fs/", "storage/snapshot/",
        "storage/backup/backup.h", "storage/wal/", "raft/"}},
      {"server/common/tls/", {"server/common/config/options.h", "server/common/obs/logging.h", "storage/fs/", "client/net/", "raft/base/"}},
      // The protocols of clients. They know neither Raft nor the state.
      {"server/clients/rpc/", {"server/common/protocol/", "storage/auth/caller.h", "server/common/tls/", "server/common/obs/", "server/common/config/options.h",
        "server/common/threads/background_pacer.h", "server/common/threads/mailbox.h", "server/common/threads/loop_executor.h", "client/net/", "raft/base/"}},
      {"server/clients/auth/", {"server/common/protocol/", "server/clients/rpc/requester.h", "storage/auth/",
        "raft/base/"}},
      {"server/clients/api/", {"server/common/protocol/", "server/common/threads/background_pacer.h", "server/clients/auth/", "server/clients/rpc/", "server/common/obs/", "server/common/config/options.h",
        "server/common/system/descriptors.h", "server/common/layer.h", "storage/auth/", "storage/v2/v2_types.h", "storage/v2/v2_stats.h",
        "storage/etcd_api/", "rendezvous/", "raft/base/"}},
      {"server/clients/console/", {"server/clients/rpc/router.h", "raft/base/base64.h"}},
      {"server/clients/client_port/", {"server/common/protocol/", "server/clients/rpc/", "server/clients/console/pages.h", "server/clients/api/", "server/clients/auth/", "server/common/tls/", "server/common/obs/",
        "server/common/config/options.h", "server/common/threads/loop_executor.h", "server/common/system/cores.h", "client/net/", "raft/base/"}},
      {"server/doctor/", {"server/common/protocol/", "server/clients/api/", "server/clients/rpc/http_counters.h", "server/common/config/", "server/common/obs/", "server/common/system/",
        "server/common/threads/mailbox.h", "server/common/tls/", "storage/auth/", "storage/fs/disk_budget.h", "storage/fs/etcd_marker_file.h", "rendezvous/doctor.", "raft/base/"}},
      // The replicated core.
      {"server/state/", {"server/common/layer.h", "server/common/protocol/v3_kinds.h", "raft/", "storage/engine/engine.h", "storage/v2/", "storage/mvcc/",
        "storage/lease/", "storage/watch/", "storage/auth/", "storage/service/", "storage/etcd_api/", "rendezvous/quota.pb.h"}},
      {"server/coordination/calls/", {"server/common/protocol/", "server/state/", "raft/base/"}},
      {"server/coordination/", {"server/coordination/calls/", "server/common/protocol/", "server/state/", "server/common/config/auto_compaction.h",
        "storage/etcd_api/", "storage/mvcc/revision_gaps.h", "raft/"}},
      {"server/node/requests/", {"raft/core.h", "server/coordination/", "server/common/system/clock.h", "server/common/protocol/",
        "server/state/", "server/common/obs/logging.h", "server/common/threads/snapshotter.h", "storage/auth/", "storage/etcd_api/",
        "storage/mvcc/", "storage/v2/", "storage/watch/", "rendezvous/", "raft/base/"}},
      {"server/coordination/transport/", {"server/common/tls/", "server/common/threads/loop_executor.h", "server/common/obs/logging.h", "client/net/",
        "raft/"}},
      {"server/node/", {"server/node/requests/", "server/coordination/", "server/state/", "server/common/", "storage/auth/", "storage/etcd_api/",
        "storage/engine/engine.h", "storage/fs/disk_budget.h", "storage/mvcc/key_index.h", "storage/mvcc/wire_fields.h", "raft/"}},
      // A member's life.
      {"server/lifecycle/backups/", {"server/common/protocol/", "server/common/config/options.h", "server/common/obs/logging.h", "server/common/system/",
        "server/common/threads/background_pacer.h", "storage/backup/backup.h", "storage/etcd_api/", "storage/fs/", "storage/snapshot/dump_file.h", "raft/base/"}},
      {"server/lifecycle/directory/", {"server/common/config/", "server/coordination/cluster_info.", "server/state/", "server/common/system/", "server/common/obs/logging.h",
        "server/common/threads/snapshot_point.h", "storage/engine/", "storage/fs/", "storage/snapshot/", "storage/wal/", "raft/"}},
      {"server/lifecycle/founding/", {"server/lifecycle/directory/", "server/common/config/", "server/coordination/cluster_info.", "server/common/protocol/api.h",
        "storage/fs/disk_budget.h", "storage/fs/disk_failure.h",
        "server/common/tls/member_tls.h", "server/coordination/transport/cluster_query.h", "storage/etcd_files/etcd_hashes.h", "storage/snapshot/snapshot_file.h", "raft/"}},
      {"server/lifecycle/migration/", {"server/lifecycle/directory/", "server/clients/auth/crypto.h", "server/common/config/", "server/coordination/cluster_info.", "server/state/",
        "server/common/system/", "server/common/obs/logging.h", "storage/", "raft/base/"}},
      {"server/lifecycle/recovery/", {"server/common/layer.h", "server/lifecycle/migration/", "server/lifecycle/founding/", "server/lifecycle/directory/", "server/lifecycle/backups/backup_directory.h", "server/common/config/",
        "server/coordination/cluster_info.", "server/state/", "server/common/system/", "server/common/obs/logging.h", "server/clients/rpc/early_listen.h",
        "server/common/threads/snapshot_point.h", "server/node/requests/readiness.h", "server/common/tls/member_tls.h", "storage/", "raft/"}},
      {"server/lifecycle/rollout/", {"server/common/config/image_defaults.h", "server/clients/rpc/early_listen.h", "client/net/", "raft/base/"}},
      {"server/lifecycle/passwords/", {"server/lifecycle/recovery/", "server/lifecycle/directory/", "server/clients/api/audit_log.h", "server/clients/auth/", "server/common/config/", "server/common/protocol/api.h",
        "server/common/obs/logging.h", "storage/auth/", "storage/engine/", "storage/fs/", "raft/base/"}},
      {"server/lifecycle/startup/", {"server/lifecycle/passwords/", "server/lifecycle/recovery/", "server/lifecycle/migration/", "server/lifecycle/founding/", "server/lifecycle/directory/", "server/clients/auth/jwt.h",
        "server/common/config/", "server/coordination/cluster_info.", "server/coordination/size_keeper.h", "server/common/system/", "server/common/obs/logging.h",
        "server/common/tls/certificate_checks.h", "storage/fs/", "raft/base/"}},
      {"server/lifecycle/member/", {"server/lifecycle/", "server/node/", "server/coordination/", "server/state/", "server/doctor/doctor.h",
        "server/clients/auth/", "server/common/", "storage/engine/", "storage/fs/disk_budget.h", "storage/etcd_api/", "storage/auth/", "raft/"}},
      // Training.
      {"server/training/state/", {"server/state/", "server/common/protocol/memory_plan.h", "storage/auth/", "storage/engine/engine.h", "rendezvous/", "raft/base/"}},
      {"server/training/monitoring/", {"server/training/state/", "server/node/requests/call_service.h", "server/node/limit_metrics.h", "server/common/obs/",
        "storage/auth/policy.h", "rendezvous/", "raft/base/"}},
      {"server/training/calls/", {"server/training/", "server/node/requests/", "server/coordination/calls/", "server/state/", "server/common/protocol/",
        "server/common/obs/logging.h", "storage/mvcc/wire_fields.h", "rendezvous/", "raft/base/"}},
      {"server/training/api/", {"server/clients/api/", "server/clients/auth/", "rendezvous/", "raft/base/"}},
      {"server/training/tcpstore/", {"server/common/protocol/", "server/clients/client_port/", "server/clients/api/", "server/clients/auth/", "server/clients/rpc/", "server/common/obs/", "server/common/config/options.h",
        "rendezvous/", "client/net/", "raft/base/"}},
      {"server/layer.cc", {"server/training/", "server/common/layer.h"}},
      {"server/main.cc", {"server/", "storage/", "client/cli/cli.h", "client/net/", "raft/"}},
  };
  return all;
}

/// All that the store may include of rendezvous/: the parts of rallypoint.v1 that are about the cluster.
const std::vector<std::string_view> kClusterApi = {
    "rendezvous/cluster_methods.h", "rendezvous/method.h",   "rendezvous/inspect_page.h", "rendezvous/doctor.pb.h",
    "rendezvous/inspect.pb.h",      "rendezvous/quota.pb.h", "rendezvous/series.pb.h",    "rendezvous/tokens.pb.h",
};

/// Folders and files that promise to be pure: same input, same output, whatever the machine does.
const std::vector<std::string_view> kPure = {
    "raft/",           "storage/v2/",   "storage/mvcc/",         "storage/lease/",         "storage/watch/",
    "storage/auth/",   "rendezvous/",   "server/state/",         "server/coordination/",
    "storage/service/", "server/training/state/", "server/training/calls/",
    "server/doctor/examinations.", "server/doctor/findings.", "server/doctor/cluster_checks.", "server/doctor/member_checks.",
    "server/doctor/observations.",
    "server/training/monitoring/series_store.", "server/training/monitoring/time_track.", "server/training/monitoring/job_metrics.",
    "server/lifecycle/founding/enrollment", "server/lifecycle/founding/backup_choice.", "server/lifecycle/recovery/recovery_agreement.", "server/lifecycle/founding/self_check.", "server/lifecycle/founding/survey.",
    "server/node/requests/", "client/sessions/rendezvous_session.", "client/sessions/watch_session.", "client/sessions/lease_session.", "client/kv.", "client/txn.", "tests/support/memory_engine.", "storage/fs/memory_file_system.",
};
/// The exceptions within those folders.
const std::vector<std::string_view> kNotPure = {
    "raft/base/check.cc",                  // prints a message before it aborts
    "server/coordination/transport/",      // has the sockets
    "server/training/calls/job_log.cc",          // logs the events of jobs
    "storage/auth/rights_cache.",               // is shared by the policies of all threads
    "server/node/requests/published_policy.h",  // shares the policy with the net loops
    "server/training/calls/store_replies.cc",    // logs refused requests
};
/// Of these a pure unit has no use.
const std::vector<std::string_view> kImpure = {
    "system_clock", "steady_clock", "high_resolution_clock", "random_device", "mt19937",       "std::rand(",  "srand(",
    "std::thread",  "<thread>",     "std::mutex",            "<mutex>",       "<condition_variable>", "std::async", "sleep_for",
    "spdlog",       "log_info(",    "log_warning(",          "log_error(",    "<iostream>",    "std::cout",   "std::cerr",
    "printf(stderr", "getenv(",     "gettimeofday(",         "clock_gettime(", "::time(",      "<unistd.h>",  "<fstream>",
};
/// Debt is written as debt, with its price, and not as a note to oneself.
const std::vector<std::string_view> kNotes = {"TODO", "FIXME", "HACK"};

/// Hosts with a dot in their name that text may speak of. Others are somebody's machine.
const std::vector<std::string_view> kHosts = {"www.apache.org", "etcd.io", "github.com", "pytorch.org", "www.debian.org", "grpc.io",
                                              "json-schema.org", "www.w3.org"};

// ---- how they are looked up --------------------------------------------------------------------------------------

bool starts_with_any(std::string_view path, const std::vector<std::string_view>& prefixes) {
  return std::any_of(prefixes.begin(), prefixes.end(), [&](std::string_view prefix) { return path.starts_with(prefix); });
}

/// Without what follows // in a line: words in comments do no harm.
std::string_view code_of(std::string_view line) {
  for (size_t i = 0; i + 1 < line.size(); ++i)
    if (line[i] == '/' && line[i + 1] == '/' && (i == 0 || line[i - 1] != ':')) return line.substr(0, i);
  return line;
}

std::optional<std::string> included_by(std::string_view line) {
  constexpr std::string_view kInclude = "#include \"";
  if (!line.starts_with(kInclude) && !starts_with_any(line, {"#include <server/", "#include <rendezvous/"})) return std::nullopt;
  const size_t end = line.find_first_of("\">", kInclude.size());
  return end == std::string_view::npos ? std::nullopt : std::optional(std::string(line.substr(kInclude.size(), end - kInclude.size())));
}

/// Null if no row matches.
const Arrow* row_of(std::string_view path, const std::vector<Arrow>& rules) {
  const Arrow* best = nullptr;
  for (const Arrow& arrow : rules)
    if (path.starts_with(arrow.from) && (best == nullptr || best->from.size() < arrow.from.size())) best = &arrow;
  return best;
}

bool is_training(std::string_view path) {
  return starts_with_any(path, {"server/training/", "server/layer.cc", "rendezvous/"}) && !starts_with_any(path, kClusterApi);
}

bool may_include(std::string_view path, std::string_view target, const std::vector<Arrow>& rules = arrows()) {
  if (path.starts_with("tests/")) return true;
  if (is_training(target) && !is_training(path) && !path.starts_with("client/")) return false;
  const Arrow* from = row_of(path, rules);
  const Arrow* to = row_of(target, rules);
  if (from == nullptr || to == nullptr) return false;  // A new folder needs a row.
  return to == from || (to < from && starts_with_any(target, from->to));
}

std::vector<std::string> hosts_in(const std::string& line) {
  static const std::regex url(R"(https?://([A-Za-z0-9.-]+))");
  std::vector<std::string> hosts;
  for (std::sregex_iterator it(line.begin(), line.end(), url), end; it != end; ++it) hosts.push_back((*it)[1]);
  return hosts;
}

bool is_known_host(const std::string& host) {
  static const std::regex local(R"(127\.|0\.0\.0\.0|10\.|192\.168\.|172\.(1[6-9]|2[0-9]|3[01])\.)");
  // The names of RFC 2606, and those of services and pods in the Kubernetes of the tests.
  static const std::regex reserved(R"((^|\.)example(\.com|\.org)?$|\.svc$|^store-\d\.store$)", std::regex::icase);
  return std::regex_search(host, reserved) || host.find('.') == std::string::npos || host.ends_with(".") || std::regex_search(host, local, std::regex_constants::match_continuous) ||
         std::find(kHosts.begin(), kHosts.end(), host) != kHosts.end();
}

using Findings = std::vector<std::string>;

/// Everything that is wrong with one file of C++.
Findings check_source(const std::string& path, const std::vector<std::string>& lines) {
  Findings findings;
  const auto find = [&](size_t line, const std::string& what) { findings.push_back(path + ":" + std::to_string(line + 1) + ": " + what); };
  if (lines.size() > kLinesMax) find(lines.size() - 1, "more than " + std::to_string(kLinesMax) + " lines: it holds two ideas");
  if (path.ends_with(".h")) {
    if (lines.empty() || !lines[0].starts_with("// ")) find(0, "a header begins with a comment that says what it is");
    if (std::find(lines.begin(), lines.end(), "#pragma once") == lines.end()) find(0, "a header without #pragma once");
  }
  const bool pure = starts_with_any(path, kPure) && !starts_with_any(path, kNotPure);
  const bool tidy_itself = path == "tests/tidy_test.cc";
  for (size_t i = 0; i < lines.size(); ++i) {
    const std::string& line = lines[i];
    const std::string_view code = code_of(line);
    if (auto target = included_by(line); target && !may_include(path, *target)) find(i, "no arrow leads from here to " + *target);
    if (pure)
      for (std::string_view word : kImpure)
        if (code.find(word) != std::string_view::npos) find(i, std::string(word) + " in a unit that promises to be pure");
    if (!pure && (code.find("steady_clock") != std::string_view::npos || code.find("random_device") != std::string_view::npos) &&
        !starts_with_any(path, {"server/", "client/", "tests/"}))
      find(i, "time and randomness come in through parameters outside of server/, client/ and tests/");
    if (!tidy_itself)
      for (std::string_view note : kNotes)
        if (line.find(note) != std::string::npos) find(i, std::string(note) + ": write debt as debt, with its price");
    if (line.find('\t') != std::string::npos) find(i, "a tab");
    if (line.ends_with(' ') || line.ends_with('\r')) find(i, "blanks at the end of the line");
  }
  return findings;
}

/// What holds for every text file.
Findings check_text(const std::string& path, const std::vector<std::string>& lines) {
  Findings findings;
  for (size_t i = 0; i < lines.size(); ++i)
    for (const std::string& host : hosts_in(lines[i]))
      if (!is_known_host(host)) findings.push_back(path + ":" + std::to_string(i + 1) + ": names the host " + host);
  return findings;
}

/// Classes that a file defines for others to see, with their namespaces: "rallypoint::server::Node".
std::vector<std::string> classes_of(const std::vector<std::string>& lines) {
  static const std::regex space(R"(namespace ([\w:]*) ?\{)"), definition(R"((?:class|struct) (\w+)(?: final)?(?: :[^;]*)? \{.*)");
  std::vector<std::string> spaces, classes;
  for (const std::string& line : lines) {
    std::smatch match;
    if (std::regex_match(line, match, space)) {
      spaces.push_back(match[1]);
    } else if (line.starts_with("}  // namespace") && !spaces.empty()) {
      spaces.pop_back();
    } else if (std::find(spaces.begin(), spaces.end(), "") == spaces.end() && std::regex_match(line, match, definition)) {
      std::string name;
      for (const std::string& part : spaces) name += part + "::";
      classes.push_back(name + match[1].str());
    }
  }
  return classes;
}

// ---- the files ---------------------------------------------------------------------------------------------------

std::vector<std::string> lines_of(const fs::path& path) {
  std::ifstream in(path);
  std::vector<std::string> lines;
  for (std::string line; std::getline(in, line);) lines.push_back(std::move(line));
  return lines;
}

/// All text files of the repository, by their paths in it.
const std::map<std::string, std::vector<std::string>>& files() {
  static const auto all = [] {
    std::map<std::string, std::vector<std::string>> found;
    for (const char* top : {"raft", "storage", "server", "client", "rendezvous", "tests", "deploy"}) {
      if (!fs::exists(top)) continue;
      for (const auto& item : fs::recursive_directory_iterator(top)) {
        const std::string path = item.path().string();
        if (!item.is_regular_file() || path.find("/build/") != std::string::npos || path.find("__pycache__") != std::string::npos ||
            path.find("_cache/") != std::string::npos || path.find("/corpus/") != std::string::npos)
          continue;
        found.emplace(path, lines_of(item.path()));
      }
    }
    for (const auto& item : fs::directory_iterator("."))
      if (item.is_regular_file()) found.emplace(item.path().filename().string(), lines_of(item.path()));
    return found;
  }();
  return all;
}

bool is_source(const std::string& path) { return path.ends_with(".h") || path.ends_with(".cc"); }

std::string text_of(const Findings& findings) {
  std::string text;
  for (const std::string& finding : findings) text += "\n  " + finding;
  return text;
}

// ---- the rules see -----------------------------------------------------------------------------------------------

TEST(TidyRules, SeeAForbiddenArrow) {
  EXPECT_TRUE(may_include("raft/core.cc", "raft/election.h"));
  EXPECT_TRUE(may_include("raft/core.cc", "raft/base/bytes.h"));
  EXPECT_FALSE(may_include("raft/base/bytes.cc", "raft/core.h"));
  EXPECT_FALSE(may_include("raft/core.cc", "storage/wal/wal.h"));
  EXPECT_FALSE(may_include("storage/v2/v2_tree.cc", "storage/engine/rocks_engine.h"));
  EXPECT_FALSE(may_include("storage/lease/lessor.cc", "storage/mvcc/keyspace.h"));
  EXPECT_FALSE(may_include("server/clients/api/v3/kv.cc", "raft/core.h"));
  EXPECT_FALSE(may_include("server/clients/api/v3/kv.cc", "storage/mvcc/keyspace.h"));
  EXPECT_FALSE(may_include("server/coordination/transport/loop.cc", "server/lifecycle/member/node.h"));
  EXPECT_FALSE(may_include("server/lifecycle/member/node.cc", "client/client.h"));
  EXPECT_FALSE(may_include("server/lifecycle/member/node.cc", "tests/server/state/support.h"));
  EXPECT_FALSE(may_include("client/client.cc", "server/common/config/options.h"));
  EXPECT_FALSE(may_include("unheard_of/unit.cc", "unheard_of/unit.h"));
  EXPECT_TRUE(may_include("tests/sim/node.cc", "server/node/node_loop.h"));
}

TEST(TidyRules, KeepTrainingOutOfTheStore) {
  EXPECT_FALSE(may_include("server/state/state_machine.h", "server/training/state/rally_state.h"));
  EXPECT_FALSE(may_include("server/node/requests/requests.cc", "rendezvous/methods.h"));
  EXPECT_FALSE(may_include("server/clients/api/gate.cc", "rendezvous/job.pb.h"));
  EXPECT_FALSE(may_include("server/main.cc", "server/training/tcpstore/listen.h"));
  EXPECT_FALSE(may_include("rendezvous/cluster_methods.h", "rendezvous/run/run.h"));
  EXPECT_THAT(check_source("server/node/x.cc", {"#include <rendezvous/part.h>"}), ElementsAre(HasSubstr("no arrow leads")));
  EXPECT_TRUE(may_include("server/node/requests/inspect_reads.cc", "rendezvous/cluster_methods.h"));
  EXPECT_TRUE(may_include("server/layer.cc", "server/training/state/training_state.h"));
}

TEST(TidyRules, CannotAllowACycle) {
  const std::vector<Arrow> cyclic = {{"low/", {"high/"}}, {"high/", {"low/"}}};
  EXPECT_TRUE(may_include("high/a.cc", "low/b.h", cyclic));
  EXPECT_FALSE(may_include("low/b.cc", "high/a.h", cyclic));
  EXPECT_FALSE(may_include("server/common/config/options.h", "server/coordination/auto_compactor.h"));
  EXPECT_FALSE(may_include("server/coordination/lease_renewals.cc", "server/node/requests/requests.h"));
  EXPECT_FALSE(may_include("server/loose_file.cc", "server/common/protocol/api.h"));
}

TEST(TidyRules, MakeEachFolderOneLayer) {
  for (const Arrow& arrow : arrows()) EXPECT_TRUE(arrow.from.ends_with("/") || arrow.from.ends_with(".cc")) << arrow.from;
}

TEST(TidyRules, SeeWhatIsNotPure) {
  EXPECT_THAT(check_source("server/coordination/new.cc", {"std::mutex mutex;"}), ElementsAre(HasSubstr("promises to be pure")));
  EXPECT_THAT(check_source("raft/log.cc", {"auto now = std::chrono::steady_clock::now();"}), ElementsAre(HasSubstr("raft/log.cc:1: steady_clock in a unit")));
  EXPECT_THAT(check_source("raft/log.cc", {"// no std::thread here"}), IsEmpty()) << "a comment may speak of it";
  EXPECT_THAT(check_source("storage/wal/wal.cc", {"std::random_device device;"}), ElementsAre(HasSubstr("come in through parameters")));
  EXPECT_THAT(check_source("server/lifecycle/member/node.cc", {"std::random_device device;"}), IsEmpty());
}

TEST(TidyRules, SeeUntidyFiles) {
  EXPECT_THAT(check_source("raft/x.h", {"#pragma once"}), ElementsAre(HasSubstr("begins with a comment")));
  EXPECT_THAT(check_source("raft/x.h", {"// X: what it is."}), ElementsAre(HasSubstr("without #pragma once")));
  EXPECT_THAT(check_source("raft/x.cc", {"int x;  "}), ElementsAre(HasSubstr("blanks")));
  EXPECT_THAT(check_source("raft/x.cc", {"\tint x;"}), ElementsAre(HasSubstr("a tab")));
  EXPECT_THAT(check_source("raft/x.cc", {"int x;  // TODO later"}), ElementsAre(HasSubstr("write debt as debt")));
  EXPECT_THAT(check_source("raft/x.cc", std::vector<std::string>(kLinesMax + 1, "int x;")), ElementsAre(HasSubstr("two ideas")));
  EXPECT_THAT(check_text("deploy/x", {"curl http://mirror.company.net/simple"}), ElementsAre(HasSubstr("names the host mirror.company.net")));
  EXPECT_THAT(check_text("deploy/x", {"http://10.0.0.1:2379 http://localhost:1 http://h1:2 https://etcd.io/docs"}), IsEmpty());
}

TEST(TidyRules, SeeTheClassesThatOthersMaySee) {
  EXPECT_THAT(classes_of({"namespace a::b {", "class One;", "class Two final : public One {", "  struct Inner {", "namespace {", "struct Own {", "}  // namespace",
                          "struct Three {};", "class Two::Part {", "}  // namespace a::b"}),
              ElementsAre("a::b::Two", "a::b::Three"));
}

// ---- the repository ----------------------------------------------------------------------------------------------

TEST(Tidy, TheFilesAreFound) {
  EXPECT_TRUE(files().contains("raft/core.h")) << "run it in the root of the repository";
  EXPECT_GT(files().size(), 200u);
}

TEST(Tidy, SourcesFollowTheRules) {
  Findings findings;
  for (const auto& [path, lines] : files()) {
    if (!is_source(path)) continue;
    for (std::string& finding : check_source(path, lines)) findings.push_back(std::move(finding));
    if (lines.size() > kLinesWarn) std::printf("  long: %s has %zu lines\n", path.c_str(), lines.size());
  }
  EXPECT_TRUE(findings.empty()) << text_of(findings);
}

TEST(Tidy, IncludesAreThere) {
  Findings findings;
  for (const auto& [path, lines] : files()) {
    if (!is_source(path)) continue;
    for (const std::string& line : lines) {
      auto target = included_by(line);
      if (!target) continue;
      std::string source = *target;
      if (source.ends_with(".pb.h")) source = source.substr(0, source.size() - 5) + ".proto";
      if (!files().contains(source)) findings.push_back(path + ": includes " + *target + ", which is not a path from the root of the repository");
    }
  }
  EXPECT_TRUE(findings.empty()) << text_of(findings);
}

/// Two classes of one name in one program: the linker keeps the destructor of either, for both.
TEST(Tidy, AClassHasOneDefinition) {
  std::map<std::string, std::string> defined;
  Findings findings;
  for (const auto& [path, lines] : files()) {
    if (!is_source(path) || path.starts_with("tests/")) continue;
    for (const std::string& name : classes_of(lines))
      if (const auto [first, is_new] = defined.emplace(name, path); !is_new) findings.push_back(path + ": defines " + name + ", as does " + first->second);
  }
  EXPECT_GT(defined.size(), 200u);
  EXPECT_TRUE(findings.empty()) << text_of(findings);
}

/// In any other file, a planted bug could never be switched on.
TEST(Tidy, TheSimulationCompilesEveryFileWithAPlantedBug) {
  std::string listed = text_of(files().at("CMakeLists.txt"));
  listed.erase(0, listed.find("set(RALLY_SERVER_BUG_SOURCES"));
  listed.erase(listed.find(')'));
  for (const auto& [path, lines] : files()) {
    if (!path.ends_with(".cc") || path.starts_with("tests/") || text_of(lines).find("RALLY_SERVER_BUG(") == std::string::npos) continue;
    EXPECT_THAT(listed, HasSubstr(path));
  }
}

TEST(Tidy, OnlyTheTableOfRulesNamesAClusterVersion) {
  const std::regex numbered("ClusterVersion::k([2-9]|[1-9][0-9])");
  for (const auto& [path, lines] : files()) {
    if (path.starts_with("tests/") || path == "raft/base/cluster_version.h") continue;
    for (const std::string& line : lines)
      EXPECT_FALSE(line.find("ClusterVersion::k") != std::string::npos && std::regex_search(line, numbered))
          << path << ": use a name of `since` in: " << line;
  }
}

/// For a cleared field, release_x() returns null with protobuf 3.21, but an empty message with protobuf 35.
/// Members that pass it on would store different rows.
TEST(Tidy, NoFieldOfAMessageIsSetFromAPointer) {
  for (const auto& [path, lines] : files()) {
    if (!is_source(path) || path.starts_with("tests/")) continue;
    for (const std::string& line : lines) EXPECT_EQ(line.find("set_allocated_"), std::string::npos) << path << ": " << line;
  }
}

TEST(Tidy, TextsNameNobodysMachine) {
  Findings findings;
  for (const auto& [path, lines] : files())
    if (path != "tests/tidy_test.cc")
      for (std::string& finding : check_text(path, lines)) findings.push_back(std::move(finding));
  EXPECT_TRUE(findings.empty()) << text_of(findings);
}

/// A unit is a header with its .cc: a .cc alone says what it is for.
TEST(Tidy, EverySourceHasAnIntroduction) {
  Findings findings;
  for (const auto& [path, lines] : files()) {
    if (!path.ends_with(".cc") || path.starts_with("tests/")) continue;
    const bool introduced = !lines.empty() && lines[0].starts_with("// ");
    if (!introduced && !files().contains(path.substr(0, path.size() - 3) + ".h"))
      findings.push_back(path + ":1: neither a header of its name nor a comment that says what it is");
  }
  EXPECT_TRUE(findings.empty()) << text_of(findings);
}

}  // namespace
}  // namespace rallypoint
