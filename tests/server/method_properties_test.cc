// Pins what the methods of rallypoint.v1 are, as seen from outside their table. The lines of
// testdata/method_properties.txt are promises: released clients use the paths, and members of earlier
// releases compute the same rights, demands and digests. A new method or cluster version only adds lines.
// RALLY_REWRITE=1 writes the file.
#include <gmock/gmock.h>

#include <filesystem>
#include <fstream>
#include <regex>
#include <set>
#include <sstream>

#include "server/clients/api/cluster/services.h"
#include "server/state/access_rules.h"
#include "server/training/state/run_demand.h"
#include "server/training/state/training_state.h"
#include "tests/server/state/quota_support.h"
#include "tests/support/request_variations.h"

namespace rallypoint::server {
namespace {

using rendezvous::Kind;

constexpr const char* kPropertiesPath = "tests/server/testdata/method_properties.txt";
constexpr variations::Facts kFirstRound{.round = 1, .attempt = 1};

/// Notes what a handler submits, and what it tells the audit log.
struct Observer final : Rpc, Backend, RequestAudit {
  Observer() { set_audit({std::shared_ptr<void>(), this}); }
  void send(const Bytes&, std::string_view) override {}
  void finish(Status) override {}
  [[nodiscard]] size_t queued_bytes() const override { return 0; }
  Call call() override { return {}; }
  Call new_call() override { return {}; }
  [[nodiscard]] std::string_view metadata(std::string_view) const override { return {}; }
  [[nodiscard]] Duration time_left() const override { return {}; }
  Backend& backend() override { return *this; }
  void submit(Request&& request) override {
    if (const auto* call = std::get_if<RallyCall>(&request)) submitted = *call;
  }
  void submit(std::vector<Request>&&) override {}
  [[nodiscard]] ClusterView cluster_view() const override { return {}; }
  [[nodiscard]] uint64_t cluster_id() const override { return 1; }
  void add_object(std::string_view, std::string_view) override {}
  Call follow_write(Call call, bool may_wait) override {
    audited_as = may_wait ? "held write" : "write";
    return call;
  }

  std::optional<RallyCall> submitted;
  std::string audited_as = "read";
};

/// A cluster of one version, in which the run "job" is in its first round. From version 4 on it has
/// users, and from version 5 on a quota.
class RunningCluster : public quota_test::StateReplica {
 public:
  explicit RunningCluster(ClusterVersion version) : StateReplica({}, version) {
    EXPECT_EQ(write(quota_test::set_quota("/rallypoint/jobs/", "bytes: 9000000")).is_ok(),
              version >= ClusterVersion::k5);
    EXPECT_EQ(write(quota_test::join("job", "a")), Status::ok());
    if (version < ClusterVersion::k4) return;
    auth::AuthChanges changes;
    changes.add_account("root").add_account("stranger");
    changes.add_account("reader").grant("reader", auth::Access::kRead, "/rallypoint/jobs/job");
    changes.add_account("writer").grant("writer", auth::Access::kReadWrite, "/rallypoint/jobs/job");
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kAuth));
    command.mutable_v3_write()->set_request(changes.enable().command.SerializeAsString());
    command.mutable_v3_write()->set_secret(auth::test_secret());
    EXPECT_EQ(write(command), Status::ok());
    log_in("root");
  }

  /// The user with the fewest rights whom `check` admits.
  template <class Check>
  std::string least_user(Check check) const {
    for (const char* name : {"stranger", "reader", "writer"})
      if (const auth::User* user = machine->auth().policy().find_user(name);
          user == nullptr || check(AccessRules(*machine, user->login)).is_ok())
        return user == nullptr ? "anybody" : name;
    return "root";
  }
};

/// One line for each version: what the state machine makes of the request if it is in the log.
void describe_rules(const std::string& name, Kind kind, const std::string& request, std::ostream& out) {
  pb::Command command;
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_rally_write()->set_request(request);
  command.mutable_rally_write()->set_idempotency_key("key");
  for (uint32_t number = 1; number <= static_cast<uint32_t>(kNewestClusterVersion); ++number) {
    RunningCluster cluster(static_cast<ClusterVersion>(number));
    out << name << " in version " << number << ':';
    if (number >= 4)
      out << " call by " << cluster.least_user([&](auto rules) { return rules.check_rally(kind, request); })
          << ", entry by " << cluster.least_user([&](auto rules) { return rules.check_command(command); })
          << ',';
    if (const RunDemand demand = demand_of(kind, request, rally_of(*cluster.machine)); number >= 5)
      out << " needs " << demand.growth.bytes << (demand.adds_history ? " and history," : ",");
    out << ' ' << code_name(cluster.write(command).code()) << ", keeps "
        << cluster.machine->v3().kept_answers().plain().bytes << ", digest " << std::hex
        << cluster.machine->digest() << std::dec << '\n';
  }
}

void describe_method(const RpcMethod& method, std::ostream& out) {
  out << method.path << ": " << method.request->name() << " to " << method.response->name() << " at "
      << method.gateway_paths.at(0) << ", permission " << static_cast<int>(method.permission)
      << (method.held ? ", held" : "") << ", bytes " << method.message_bytes_max << '\n';
  int number = 0;
  for (const variations::Request& request : variations::typical_requests(*method.request, kFirstRound)) {
    const std::string name =
        std::string(method.path.substr(method.path.rfind('.') + 1)) + " " + std::to_string(number++);
    Observer observer;
    method.make(observer)->on_message(request->SerializeAsString());
    out << name << ": audited as " << observer.audited_as;
    if (const auto& call = observer.submitted) {
      out << ", kind " << static_cast<uint32_t>(call->kind) << (call->logged ? ", logged" : "")
          << (call->patient ? ", patient" : "") << '\n';
      describe_rules(name, call->kind, call->message.to_string(), out);
    } else {
      out << ", no kind\n";
    }
  }
}

std::string text_of_file(const std::filesystem::path& path) {
  return (std::ostringstream() << std::ifstream(path).rdbuf()).str();
}

std::vector<std::string> split_lines(const std::string& text) {
  std::vector<std::string> lines;
  std::istringstream in(text);
  for (std::string line; std::getline(in, line);) lines.push_back(line);
  std::ranges::sort(lines);
  return lines;
}

class Methods : public testing::Test {
 protected:
  Methods() { register_rally_services(table, {}); }
  RpcTable table;
};

TEST_F(Methods, KeepTheirProperties) {
  std::ostringstream out;
  for (const auto& method : table.methods()) describe_method(*method, out);
  // The commands of leaders, and kinds that no release has.
  const std::string lost = quota_test::encoded<v1::Lost>("run: 'job' node: 'a' incarnation: 7 term: 1");
  describe_rules("Lost", Kind::kLost, lost, out);
  describe_rules("QuorumRecord", Kind::kQuorumRecord,
                 quota_test::encoded<v1::QuorumRecord>("job: 'job' term: 1"), out);
  for (const uint32_t kind : {0, 199, 299, 349, 499, 899, 5000})
    describe_rules("kind " + std::to_string(kind), static_cast<Kind>(kind), lost, out);

  if (std::getenv("RALLY_REWRITE") != nullptr) std::ofstream(kPropertiesPath) << out.str();
  const auto found = split_lines(out.str()), pinned = split_lines(text_of_file(kPropertiesPath));
  std::vector<std::string> broken, added;
  std::ranges::set_difference(pinned, found, std::back_inserter(broken));
  std::ranges::set_difference(found, pinned, std::back_inserter(added));
  EXPECT_THAT(broken, testing::IsEmpty()) << "these promises no longer hold";
  EXPECT_THAT(added, testing::IsEmpty()) << "add these to " << kPropertiesPath;
}

TEST_F(Methods, AreThoseOfTheProtos) {
  std::set<const google::protobuf::FileDescriptor*> files;
  for (const auto& method : table.methods()) files.insert(method->request->file());
  size_t declared = 0;
  for (const auto* file : files)
    for (int i = 0; i < file->service_count(); ++i)
      for (int j = 0; j < file->service(i)->method_count(); ++j, ++declared) {
        const auto& rpc = *file->service(i)->method(j);
        const RpcMethod* method =
            table.find("/" + std::string(rpc.service()->full_name()) + "/" + std::string(rpc.name()));
        ASSERT_NE(method, nullptr) << rpc.full_name();
        EXPECT_EQ(method->request, rpc.input_type());
        EXPECT_EQ(method->response, rpc.output_type());
      }
  EXPECT_EQ(table.methods().size(), declared);
}

TEST_F(Methods, AreThoseThatTheClientsCall) {
  const std::regex constant(R"re(Method<v1::(\w+), v1::(\w+)> k\w+\{\s*"([^"]+)"(, true)?\})re");
  const std::regex path(R"re("(/rallypoint\.v1\.\w+/\w+)")re");
  size_t constants = 0;
  for (const auto& file : std::filesystem::recursive_directory_iterator("client")) {
    const std::string suffix = file.path().extension();
    const std::string text = suffix == ".h" || suffix == ".cc" || suffix == ".py" ? text_of_file(file) : "";
    if (text.find("/rallypoint.v1.") == std::string::npos) continue;
    SCOPED_TRACE(file.path());
    for (std::sregex_iterator it(text.begin(), text.end(), path), end; it != end; ++it)
      ASSERT_NE(table.find((*it)[1].str()), nullptr) << (*it)[1];
    for (std::sregex_iterator it(text.begin(), text.end(), constant), end; it != end; ++it, ++constants) {
      const RpcMethod& method = *table.find((*it)[3].str());
      EXPECT_EQ(method.request->name(), (*it)[1].str());
      EXPECT_EQ(method.response->name(), (*it)[2].str());
      // A write needs an idempotency key. A held one is known by its caller, and a token may be made twice.
      Observer observer;
      method.make(observer)->on_message(
          variations::typical_requests(*method.request, kFirstRound)[0]->SerializeAsString());
      const bool needs_key =
          observer.submitted && observer.submitted->logged && observer.audited_as == "write";
      EXPECT_TRUE(!needs_key || (*it)[4].matched) << method.path;
    }
  }
  EXPECT_GE(constants, 42U);
}

}  // namespace
}  // namespace rallypoint::server
