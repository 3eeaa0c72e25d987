// Sends every kind of request in every state, with each field absent, zero, extreme or unknown. No request
// may stop the member, each answer must be readable, and the state must survive a restart after each write.
//
// The methods come from the member's table, and their fields from the descriptors. A scene gets all changes
// of its subjects, and a seeded sample of the others. RALLY_SIM_SCALE is the percentage that is sent.
#include <gmock/gmock.h>
#include <unistd.h>

#include <csignal>
#include <set>

#include "raft/base/random.h"
#include "rendezvous/dispatch.h"
#include "server/training/state/training_state.h"
#include "tests/support/scenes.h"

namespace rallypoint::server {
namespace {

using Proposer = MemberInMemory::Proposer;

std::string present_request;

/// A crash must say which request has caused it.
void name_request_at_crash() {
  for (const int number : {SIGSEGV, SIGABRT, SIGFPE})
    std::signal(number, [](int caught) {
      std::signal(caught, SIG_DFL);
      [[maybe_unused]] const auto written =
          write(STDERR_FILENO, present_request.data(), present_request.size());
      std::raise(caught);
    });
}

class EveryRequest : public testing::TestWithParam<ClusterVersion> {
 protected:
  void try_scene(const Scene& scene) {
    play(scene, GetParam(), member_);
    note_states();
    image_ = member_.save();
    member_.restore(image_);
    const variations::Facts facts = member_.facts();
    for (const auto& method : member_.table().methods()) {
      const bool is_subject = std::ranges::any_of(scene.subjects, [&](const std::string& part) {
        return method->path.find(part) != std::string::npos;
      });
      for (const variations::Request& typical : variations::typical_requests(*method->request, facts))
        try_changes(scene, *method, *typical, is_subject);
    }
  }

  MemberInMemory member_;
  std::set<std::string_view> accepted_;  ///< paths
  std::set<std::string> states_;         ///< names of the values of enums
  size_t sent_ = 0, reloaded_ = 0;

 private:
  void try_changes(const Scene& scene, const RpcMethod& method, const variations::Message& typical,
                   bool is_subject) {
    const bool is_newest = GetParam() == kNewestClusterVersion;
    bool is_typical = true;
    for (const variations::Change& change : variations::changes_of(typical)) {
      // Only the newest version has new rules, but any may get unknown fields.
      const bool is_wanted = is_subject && (is_newest || change.adds_unknown_field);
      if (!std::exchange(is_typical, false) && !random_.chance(percent_, is_wanted ? 100 : 3000)) continue;
      const variations::Request request = variations::copy_of(typical);
      change.apply(*request);
      present_request = "\nin the scene '" + scene.name + "': " + std::string(method.path) + " {" +
                        typical.ShortDebugString() + "}, " + change.name + "\n";
      send(method, request->SerializeAsString(), Proposer::kThisRelease);
      if (change.adds_unknown_field && method.path.starts_with("/rallypoint."))
        send(method, request->SerializeAsString(), Proposer::kEarlierRelease);
    }
  }

  void send(const RpcMethod& method, const std::string& request, Proposer proposer) {
    const Index before = member_.machine().applied().index;
    const auto outcome = member_.call(method, request, proposer, random_.chance(1, 2) ? "key" : "");
    ++sent_;
    if (outcome.is_accepted()) accepted_.insert(method.path);
    // An earlier version passes the unknown fields on to clients.
    const bool must_be_readable = proposer == Proposer::kThisRelease || GetParam() == kNewestClusterVersion;
    for (const std::string& response : outcome.responses)
      EXPECT_TRUE(!must_be_readable || variations::new_message(*method.response)->ParseFromString(response))
          << present_request;
    // Failed logins would delay the next ones in real time.
    if (member_.machine().applied().index == before && !method.path.ends_with("/Authenticate")) return;
    ++reloaded_;
    EXPECT_EQ(member_.check_saved_state(), Status::ok()) << present_request;
    member_.restore(image_);
  }

  void note_states() {
    const RallyState& rally = rally_of(member_.machine());
    if (const rendezvous::Job* job = rally.jobs().find("job")) {
      states_.insert(v1::JobState_Name(job->row().state()));
      if (job->suspicion() != nullptr) states_.insert("suspicion");
    }
    const rendezvous::Run* run = rally.runs().find("job");
    if (run == nullptr) return;
    states_.insert(v1::RunState_Name(run->row().state()));
    for (const auto& [name, node] : run->nodes()) states_.insert(v1::MemberState_Name(node.row.state()));
  }

  const char* const scale_ = std::getenv("RALLY_SIM_SCALE");
  const uint64_t percent_ = scale_ != nullptr ? std::stoull(scale_) : 100;
  Random random_{static_cast<uint64_t>(GetParam())};
  MemberInMemory::Image image_;
};

TEST_P(EveryRequest, LeavesAMemberThatRunsAndAStateThatLoads) {
  name_request_at_crash();
  for (const Scene& scene : scenes())
    if (scene.since <= GetParam()) try_scene(scene);
  std::printf("%zu requests, and %zu states were loaded\n", sent_, reloaded_);

  // Otherwise the test could pass without reaching anything.
  EXPECT_THAT(states_, testing::Contains("suspicion"));
  for (const auto* type :
       {v1::JobState_descriptor(), v1::RunState_descriptor(), v1::MemberState_descriptor()})
    for (int i = 1; i < type->value_count(); ++i)
      EXPECT_THAT(states_, testing::Contains(type->value(i)->name()));
  // These need a doctor, or a learner that answers.
  std::set<std::string_view> always_refused = {
      "/rallypoint.v1.Doctor/Examine", "/rallypoint.v1.Inspect/Cluster",
      "/etcdserverpb.Cluster/MemberPromote", "/etcdserverpb.Cluster/MemberRemove"};
  rendezvous::for_each_method([&]<class Row>(Row) {
    if (Row::kRow.since > GetParam()) always_refused.insert(Row::kRow.path);
  });
  for (const auto& method : member_.table().methods())
    EXPECT_TRUE(accepted_.contains(method->path) || always_refused.contains(method->path)) << method->path;
}

INSTANTIATE_TEST_SUITE_P(ClusterVersions, EveryRequest,
                         testing::Values(ClusterVersion::k5, kNewestClusterVersion));

}  // namespace
}  // namespace rallypoint::server
