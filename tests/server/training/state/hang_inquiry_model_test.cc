// Random logs of evidence, reports, pauses, failures and changes of the cluster version. A member that
// restarts often must compute what one does that never restarts, and no deadline may stay due.
#include <vector>

#include "raft/base/random.h"
#include "tests/rendezvous/job/evidence_support.h"
#include "tests/server/training/state/job_status_support.h"

namespace rallypoint::server {
namespace {

class RandomInquiries : public JobStatusTest {
 public:
  /// Returns the digest after each event.
  std::vector<uint64_t> play(uint64_t seed, bool restarts) {
    Random random(seed);
    config.set_min_nodes(kNodes);
    config.set_hang_ms(static_cast<int64_t>(random.below(3) * 8000));
    config.set_stall_ms(static_cast<uint32_t>(random.below(3) * 6000));
    for (uint32_t rank = 0; rank < kNodes; ++rank) join_as(rank, 0, random);
    std::vector<uint64_t> digests;
    for (int event = 0; event < 200; ++event) {
      pass(random.chance(1, 50) ? 100 : random.chance(1, 4) ? static_cast<int64_t>(random.below(8)) : 0);
      EXPECT_GT(state->next_deadline().value_or(Instant{INT64_MAX}), now);
      take_event(random);
      state->runs().check_invariants();
      if (restarts && event % 3 == 0) restart();
      digests.push_back(state->digest());
      hangs += run().ended_hung() ? 1 : 0;
      suspicions += detail().diagnosis().is_suspected() ? 1 : 0;
    }
    return digests;
  }

  size_t hangs = 0;
  size_t suspicions = 0;

 private:
  void TestBody() override {}  // Each log needs a fixture of its own.

  static constexpr uint32_t kNodes = 3;
  static std::string name_of(uint32_t rank) { return "n" + std::to_string(rank); }

  void join_as(uint32_t rank, uint64_t after_round, Random& random) {
    v1::JoinRequest request;
    request.set_run(id);
    request.set_after_round(after_round);
    request.mutable_node()->set_name(name_of(rank));
    request.mutable_node()->set_incarnation(7);
    request.mutable_node()->set_local_world_size(1);
    request.mutable_node()->set_gives_evidence(random.chance(5, 6));
    *request.mutable_config() = config;
    apply(Kind::kJoin, request);
  }

  void send_evidence(uint32_t rank, Random& random) {
    v1::InquiryRequest ask;
    ask.set_job(id);
    ask.set_attempt(run().attempt());
    v1::InquiryResponse asked;
    EXPECT_TRUE(asked.ParseFromString(state->ask(Kind::kInquiry, ask.SerializeAsString()).response));
    rendezvous::StalledRound hang(kNodes);
    hang.all_wait_except({random.chance(3, 4) ? 1U : 2U});
    hang.worker(rank).set_still_ms(static_cast<int64_t>(random.below(20'000)));
    v1::EvidenceRequest request;
    request.set_job(id);
    request.set_attempt(run().attempt());
    request.set_node(name_of(rank));
    request.set_inquiry(asked.inquiry());
    *request.mutable_evidence() = hang.node_of(rank);
    if (asked.inquiry() == 0) request.set_suspects(true);
    if (random.chance(1, 10)) request.set_moved(true);
    apply(Kind::kEvidence, request);
  }

  void send_failure(uint32_t rank, Random& random) {
    v1::FailRequest request;
    request.set_run(id);
    request.set_node(name_of(rank));
    request.set_round(run().last_round());
    request.mutable_failure()->set_age_us(
        static_cast<int64_t>(random.chance(1, 4) ? random.next() : random.below(5'000'000)));
    request.mutable_failure()->set_is_consequence(random.chance(1, 2));
    if (random.chance(1, 5)) request.clear_failure();
    apply(Kind::kFail, request);
  }

  void announce_pause(uint32_t rank, Random& random) {
    v1::PromiseRequest promise;
    promise.set_run(id);
    promise.set_node(name_of(rank));
    promise.set_for_ms(static_cast<int64_t>(random.below(9000)));
    v1::MoveRequest checkpoint;
    checkpoint.set_job(id);
    checkpoint.set_to(v1::JOB_CHECKPOINTING);
    checkpoint.set_for_ms(promise.for_ms() + 1);
    random.chance(1, 2) ? apply(Kind::kPromise, promise) : apply(Kind::kMoveJob, checkpoint);
  }

  void take_event(Random& random) {
    const auto rank = static_cast<uint32_t>(random.below(kNodes));
    const uint64_t choice = random.below(100);
    if (run().state() == v1::CLOSED) return;
    if (choice < 2)
      return change_version(version == ClusterVersion::k5 ? ClusterVersion::k4 : ClusterVersion::k5);
    if (choice < 10 && version == ClusterVersion::k4) return change_version(ClusterVersion::k5);
    if (choice < (run().state() == v1::RUNNING ? 4 : 30)) return send_failure(rank, random);
    if (choice == 99) return lose(name_of(rank));
    if (run().state() != v1::RUNNING) return join_as(rank, run().last_round(), random);
    if (choice < 8) return announce_pause(rank, random);
    if (choice < 16) return report(static_cast<int64_t>(random.below(3)), name_of(rank));
    if (choice == 16) return leave(name_of(rank), /*finished=*/true);
    send_evidence(rank, random);
  }
};

TEST(HangInquiryModel, RestartsChangeNothing) {
  size_t hangs = 0;
  size_t suspicions = 0;
  for (uint64_t seed = 0; seed < 15; ++seed) {
    RandomInquiries steady;
    ASSERT_EQ(steady.play(seed, false), RandomInquiries().play(seed, true)) << "seed " << seed;
    hangs += steady.hangs;
    suspicions += steady.suspicions;
  }
  EXPECT_GT(hangs, 30U);
  EXPECT_GT(suspicions, 30U);
}

}  // namespace
}  // namespace rallypoint::server
