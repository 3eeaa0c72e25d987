// Runs random programs of collectives, sends and receives until a planted fault stops them, and judges the
// evidence of that state.
#include <gtest/gtest.h>

#include <map>
#include <numeric>
#include <set>

#include "raft/base/random.h"
#include "tests/rendezvous/job/evidence_support.h"

namespace rallypoint::rendezvous {
namespace {

class FaultyProgram {
 public:
  using Ranks = StalledRound::Ranks;
  enum class Fault : uint8_t { kSleep, kStop, kSilence, kMismatch, kNetwork, kTwoSleepers, kCount };

  explicit FaultyProgram(uint64_t seed)
      : random_(seed),
        workers_per_node(pick(3) + 1),
        hang(pick(5) + 2, workers_per_node),
        fault(static_cast<Fault>(pick(static_cast<uint32_t>(Fault::kCount)))),
        world_(hang.round.world_size()) {
    std::iota(world_.begin(), world_.end(), 0);
    write_program();
    plant_fault();
    run();
  }

  /// Takes away what older agents, older versions of PyTorch and lost messages do not deliver.
  void lose_evidence() {
    for (const uint32_t rank : world_) {
      auto& worker = hang.worker(rank);
      if (random_.chance(1, 8)) worker.clear_positions();
      if (!random_.chance(1, 8)) continue;
      const bool has_counters = random_.chance(1, 2);
      worker.set_in_communication(has_counters && waiting_.contains(rank));
      if (!has_counters) worker.clear_positions();
      worker.clear_knows_operations();
      worker.clear_operations();
    }
    std::erase_if(hang.evidence, [&](const auto&) { return random_.chance(1, 8); });
  }

 private:
  Random random_;

 public:
  const uint32_t workers_per_node;
  StalledRound hang;
  const Fault fault;
  std::set<uint32_t> guilty;
  bool has_majority = true;

 private:
  struct Call {
    Ranks members;
    bool is_p2p = false;
    uint64_t sequence = 0;
  };

  uint32_t pick(size_t bound) { return static_cast<uint32_t>(random_.below(bound)); }

  /// All ranks make their calls in one order, so the program alone never hangs. Its last call is of all
  /// ranks.
  void write_program() {
    std::vector<Ranks> groups{world_};
    while (groups.size() < 5) {
      Ranks members;
      std::ranges::copy_if(world_, std::back_inserter(members),
                           [&](uint32_t) { return random_.chance(1, 2); });
      if (members.size() >= 2) groups.push_back(members);
    }
    std::map<Ranks, uint64_t> counts;
    for (int left = 25; left > 0; --left) {
      const uint32_t sender = pick(world_.size());
      const uint32_t receiver = pick(world_.size());
      const Ranks& members = groups[left == 1 ? 0 : pick(groups.size())];
      if (left != 1 && sender != receiver && random_.chance(1, 3))
        calls_.push_back({{sender, receiver}, true});
      else
        calls_.push_back({members, false, ++counts[members]});
    }
  }

  void plant_fault() {
    for (int left = fault == Fault::kTwoSleepers ? 2 : 1; left > 0; --left) {
      do faulty_call_ = pick(calls_.size());
      while (fault == Fault::kMismatch && calls_[faulty_call_].is_p2p);
      const Ranks& members = calls_[faulty_call_].members;
      if (fault == Fault::kNetwork) return;
      const uint32_t rank = members[pick(members.size())];
      guilty.insert(rank);
      if (fault == Fault::kMismatch)
        has_majority = members.size() > 2;
      else
        stops_before_[rank] = faulty_call_;
    }
  }

  /// A call ends when all of its members have entered it.
  void run() {
    const char* other_call =
        random_.chance(1, 2) ? "all_gather" : "broadcast";  // The order of names must not decide.
    std::set<uint32_t> stuck;
    std::map<std::pair<uint32_t, Ranks>, uint64_t> entered;
    for (size_t index = 0; index < calls_.size(); ++index) {
      const Call& call = calls_[index];
      for (const auto& [rank, stop] : stops_before_)
        if (stop == index) stuck.insert(rank);
      const bool is_broken = index == faulty_call_ && (fault == Fault::kMismatch || fault == Fault::kNetwork);
      const bool blocks =
          is_broken || std::ranges::any_of(call.members, [&](uint32_t rank) { return stuck.contains(rank); });
      for (const uint32_t rank : call.members) {
        if (stuck.contains(rank)) continue;
        if (!call.is_p2p) entered[{rank, call.members}] = call.sequence;
        if (!blocks) continue;
        stuck.insert(rank);
        waiting_.insert(rank);
        if (call.is_p2p)
          hang.receive(rank, call.members[0] + call.members[1] - rank);
        else
          hang.wait(rank, call.sequence, call.members)
              .set_name(is_broken && guilty.contains(rank) ? other_call : "all_reduce");
      }
    }
    for (const auto& [place, sequence] : entered) hang.set_position(place.first, sequence, place.second);
    if (fault == Fault::kStop || fault == Fault::kSilence)
      hang.silence(*guilty.begin(),
                   fault == Fault::kStop ? v1::WorkerEvidence::STOPPED : v1::WorkerEvidence::SILENT);
  }

  Ranks world_;
  std::vector<Call> calls_;
  size_t faulty_call_ = 0;
  std::map<uint32_t, size_t> stops_before_;
  std::set<uint32_t> waiting_;
};

bool names_only_the_guilty(const FaultyProgram& program, const v1::Verdict& verdict) {
  if (verdict.kind() == v1::Verdict::UNKNOWN) return verdict.node().empty() && !verdict.has_rank();
  return std::ranges::any_of(program.guilty, [&](uint32_t rank) {
    return verdict.node() == "n" + std::to_string(rank / program.workers_per_node) &&
           (!verdict.has_rank() || verdict.rank() == rank);
  });
}

TEST(HangVerdictModel, NeverNamesAnInnocentRankAndNamesALoneCulprit) {
  for (uint64_t seed = 0; seed < 3000; ++seed) {
    FaultyProgram program(seed);
    const v1::Verdict complete = program.hang.verdict();
    ASSERT_TRUE(names_only_the_guilty(program, complete)) << "seed " << seed << ": " << complete.text();
    if (program.guilty.size() == 1 && program.has_majority) {
      ASSERT_TRUE(complete.has_rank()) << "seed " << seed << ": " << complete.text();
    }
    program.lose_evidence();
    const v1::Verdict partial = program.hang.verdict();
    ASSERT_TRUE(names_only_the_guilty(program, partial)) << "seed " << seed << ": " << partial.text();
  }
}

}  // namespace
}  // namespace rallypoint::rendezvous
