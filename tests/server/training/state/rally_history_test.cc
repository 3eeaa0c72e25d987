// Random logs of rallypoint.v1 on two replicas, one of which is loaded anew from its rows at random moments;
// and what release 0.1.0 has made of the same logs.
#include "tests/server/training/state/rally_history.h"
#include "rendezvous/row_hash.h"
#include "tests/server/training/state/rally_support.h"

namespace rallypoint::server {
namespace {

constexpr int kCommands = 400;

class RallyHistoryTest : public RallyStateTest {
 protected:
  /// A digest of all answers and of the state behind every command.
  uint64_t run(uint64_t seed, ClusterVersion first = ClusterVersion::k1, bool changes_versions = false) {
    RallyHistory history(seed);
    Random restarts(seed);
    RallyState steady;
    state = std::make_unique<RallyState>();
    engine = storage::MemoryEngine();
    now = Instant{1'000'000};
    storage::MemoryEngine steady_rows;
    const auto move_to = [&](ClusterVersion to) {
      change_version(to);
      reload(steady, steady_rows);
      if (to < ClusterVersion::k3) expect_no_fields_of_version_3();
    };
    move_to(first);
    uint64_t sum = 0;
    for (int i = 0; i < kCommands && !HasFailure(); ++i) {
      now = now + Duration::micros(history.pause_us());
      const RallyHistory::Command command = history.next();
      pb::RallyWrite write;
      write.set_kind(static_cast<uint32_t>(command.kind));
      write.set_request(command.request);
      rendezvous::Touched touched, also_touched;
      const Answer answer = apply_entry(steady, write, touched),
                   other = apply_entry(*state, write, also_touched);
      EXPECT_EQ(answer.what, other.what);
      EXPECT_EQ(answer.status, other.status);
      EXPECT_EQ(answer.response, other.response);
      EXPECT_EQ(touched, also_touched);
      EXPECT_EQ(steady.digest(), state->digest());
      EXPECT_EQ(steady.next_deadline(), state->next_deadline());
      steady.runs().check_invariants();
      if (answer.what == Answer::What::kDone && answer.status.is_ok())
        history.answered(command.kind, answer.response);
      sum = sum * 31 + rendezvous::row_hash(answer.status.to_string(), answer.response) + steady.digest() +
            static_cast<uint64_t>(answer.what);
      if (restarts.chance(1, 30)) restart();
      if (changes_versions && restarts.chance(1, 40))
        move_to(version == ClusterVersion::k3 ? static_cast<ClusterVersion>(restarts.between(1, 2))
                                              : ClusterVersion::k3);
    }
    return sum;
  }

 private:
  void expect_no_fields_of_version_3() const {
    const auto last_field = [](const google::protobuf::Message& row) {
      std::vector<const google::protobuf::FieldDescriptor*> fields;
      row.GetReflection()->ListFields(row, &fields);
      return fields.back()->number();
    };
    for (const auto& [id, entry] : state->runs().runs()) {
      EXPECT_LE(last_field(entry.run->row()), v1::Run::kDialectFieldNumber);
      for (const auto& [name, member] : entry.run->nodes())
        EXPECT_LE(last_field(member.row), v1::Member::kWantedFieldNumber);
    }
  }
  Answer apply_entry(RallyState& replica, const pb::RallyWrite& write, rendezvous::Touched& touched) const {
    const rendezvous::Moment moment{now, now.us, 1, version};
    replica.advance(moment, touched);
    return replica.apply(write, moment, touched);
  }
};

TEST_F(RallyHistoryTest, AReplicaThatIsLoadedAnewGoesOnLikeTheOthers) {
  for (uint64_t seed = 100; seed < 250 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    run(seed);
  }
}

TEST_F(RallyHistoryTest, ReplicasAgreeOverUpgradesAndDowngrades) {
  for (uint64_t seed = 300; seed < 400 && !HasFailure(); ++seed) {
    SCOPED_TRACE(seed);
    run(seed, ClusterVersion::k3, seed % 4 != 0);
  }
}

/// The number comes from a build that had no rules of cluster version 3.
TEST_F(RallyHistoryTest, UnderTheSecondClusterVersionTheStateIsThatOfItsRelease) {
  uint64_t sum = 0;
  for (uint64_t seed = 1; seed <= 40; ++seed) sum = sum * 31 + run(seed, ClusterVersion::k2);
  EXPECT_EQ(sum, 15727076403728144706U);
}

/// If a number here has to change, the change needs a cluster version of its own: members of release 0.1.0
/// have this state.
TEST_F(RallyHistoryTest, UnderTheFirstClusterVersionTheStateIsThatOfRelease010) {
  constexpr uint64_t kReleased[] = {
      0xef32c5a4000b02b2, 0xb28febc204242491, 0x3b1208ad41a28984, 0xfe92563af478593e, 0x29d3795abce05e03,
      0x7c15635ae6122a5c, 0xcc1a51017a140d48, 0x9bd2aeac6527e71d, 0x3b997b2d4402ba77, 0x36be0c0a946975f9,
      0xe8a567f9fbdaa891, 0xb4a669ca7e6cee27, 0xa207c261e434c5a4, 0xd8c8b386a57af32e, 0xc942c8a6b970359b,
      0x541e7f2463241372, 0xd3d1d0fbba294c2b, 0x8e334c4fd8b15e26, 0xe96b7cc61fa3c330, 0x06bbf56d1cfab295,
      0x07cdb69afebd227c, 0x95d31a73994d5904, 0x26b73a82b006ef6a, 0xb71d3c276b4a2b4f, 0x4212b5cc8c71b873,
      0x201e9b2a14572143, 0x265707ac7234213a, 0xd8d8964b0a8c00c0, 0x34b3c7f618d25fa7, 0xb3f391930ee2004a,
      0x485b9b9e5d9b315a, 0xdd52c63a6a57530e, 0xa03d0c5ff39da936, 0xb502597d7ef6e195, 0x2cb337642d56c74b,
      0xf0c981e694fce9ca, 0xb12a1978fcca4c5d, 0x7f703720f492e713, 0x66f24af1f63d1084, 0x11d583c5bac8032b,
  };
  for (uint64_t seed = 1; seed <= std::size(kReleased); ++seed)
    EXPECT_EQ(run(seed), kReleased[seed - 1]) << "seed " << seed;
}

}  // namespace
}  // namespace rallypoint::server
