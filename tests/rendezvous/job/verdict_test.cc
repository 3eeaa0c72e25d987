#include "rendezvous/job/verdict.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "rendezvous/job/evidence.h"
#include "rendezvous/methods.h"
#include "tests/rendezvous/job/evidence_support.h"

namespace rallypoint::rendezvous {
namespace {

using testing::HasSubstr;
using WorkerState = v1::WorkerEvidence;

/// "AWAITED n1 rank 1"
std::string named_in(const v1::Verdict& verdict) {
  return v1::Verdict::Kind_Name(verdict.kind()) + (verdict.node().empty() ? "" : ' ' + verdict.node()) +
         (verdict.has_rank() ? " rank " + std::to_string(verdict.rank()) : "");
}

void expect_unknown(const StalledRound& hang, const std::string& why) {
  EXPECT_EQ(named_in(hang.verdict()), "UNKNOWN");
  EXPECT_THAT(hang.verdict().text(), HasSubstr(why));
}

TEST(HangVerdict, ASleepingRankIsNamedWithItsLine) {
  StalledRound hang(3);
  hang.all_wait_except({1});
  hang.worker(1).set_cpu_percent(0);
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n1 rank 1");
  EXPECT_EQ(hang.verdict().location(), "train.py:41 in load");
  EXPECT_EQ(hang.verdict().text(),
            "rank 1 on node n1, at train.py:41 in load: it has not entered all_reduce #12 of group 0; "
            "2 ranks wait; it uses 0 % of a core");
}

TEST(HangVerdict, ARankThatStillImportsIsNamedAtTheStartOfARound) {
  StalledRound hang(2);
  hang.wait(0, 1).set_name("init_process_group");
  hang.node_of(0).mutable_groups(0)->set_name("init");
  hang.worker(1).set_state(WorkerState::MOVING);
  EXPECT_EQ(hang.verdict().text(),
            "rank 1 on node n1: it has not entered init_process_group(); 1 rank waits");
}

TEST(HangVerdict, AStuckDataLoaderIsNamedAmongTheRanksOfItsNode) {
  StalledRound hang(2, 4);
  hang.all_wait_except({6});
  hang.worker(6).clear_positions();  // Its agent knows only the unfinished operations.
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n1 rank 6");
}

TEST(HangVerdict, ARankThatEvaluatesAloneIsShownWithItsUseOfTheProcessor) {
  StalledRound hang(3);
  hang.all_wait_except({0});
  hang.worker(0).set_cpu_percent(89);
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n0 rank 0");
  EXPECT_THAT(hang.verdict().text(), HasSubstr("it uses 89 % of a core"));
}

TEST(HangVerdict, AStoppedRankIsNamedEvenWithoutAFlightRecorder) {
  StalledRound hang(3);
  for (const uint32_t rank : {0, 2}) hang.silence(rank, WorkerState::STILL);
  hang.silence(1, WorkerState::STOPPED);
  EXPECT_EQ(named_in(hang.verdict()), "STOPPED n1 rank 1");
  hang.silence(2, WorkerState::STOPPED);
  expect_unknown(hang, "ranks 1-2 on several nodes are stopped");
}

TEST(HangVerdict, ARankThatHoldsTheInterpreterLockIsNamedByItsStack) {
  StalledRound hang(3);
  hang.receive(0, 2);
  hang.silence(2, WorkerState::SILENT);
  expect_unknown(hang, "without an answer");  // It may wait for rank 1.
  hang.set_stack(2, "train.py:7 in spin");
  EXPECT_EQ(named_in(hang.verdict()), "SILENT n2 rank 2");
}

TEST(HangVerdict, ASilentRankIsNamedIfAllOthersWait) {
  StalledRound hang(3);
  hang.all_wait_except({2});
  hang.silence(2, WorkerState::SILENT);
  EXPECT_EQ(named_in(hang.verdict()), "SILENT n2 rank 2");
}

TEST(HangVerdict, TheMinorityOfAMismatchIsNamed) {
  StalledRound hang(3);
  hang.all_wait_except({});
  hang.worker(1).mutable_operations(0)->set_name("broadcast");
  EXPECT_EQ(named_in(hang.verdict()), "MISMATCH n1 rank 1");
  EXPECT_THAT(hang.verdict().text(), HasSubstr("it called broadcast, but ranks 0, 2 called all_reduce"));

  hang.worker(1).mutable_operations(0)->set_is_finished(true);  // The root of a broadcast need not wait.
  hang.wait(1, 13);
  EXPECT_EQ(named_in(hang.verdict()), "MISMATCH n1 rank 1");
}

TEST(HangVerdict, AMismatchIsBetterEvidenceThanSilence) {
  StalledRound hang(5);
  hang.all_wait_except({});
  hang.worker(1).mutable_operations(0)->set_name("broadcast");
  hang.silence(4, WorkerState::SILENT);
  hang.set_stack(4, "train.py:50 in step");
  EXPECT_EQ(named_in(hang.verdict()), "MISMATCH n1 rank 1");
}

TEST(HangVerdict, DifferentSizesAreAMismatch) {
  StalledRound hang(4);
  for (const uint32_t rank : {0, 1, 2, 3}) hang.wait(rank, 5).set_shape(rank == 3 ? "[7]" : "[8]");
  EXPECT_EQ(named_in(hang.verdict()), "MISMATCH n3 rank 3");
}

TEST(HangVerdict, AMismatchWithoutAMajorityNamesNobody) {
  for (const uint32_t size : {2, 4}) {
    StalledRound hang(size);
    for (uint32_t rank = 0; rank < size; ++rank)
      hang.wait(rank, 5).set_name(rank < size / 2 ? "gather" : "barrier");
    expect_unknown(hang, "called gather");
  }
}

TEST(HangVerdict, AChainIsFollowedAcrossGroups) {
  StalledRound hang(3);
  hang.wait(0, 4, {0, 1});
  hang.wait(1, 9, {1, 2});
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n2 rank 2");
}

TEST(HangVerdict, AChainIsFollowedAcrossSendsAndReceives) {
  StalledRound hang(4);
  hang.receive(0, 1);
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n1 rank 1");
  hang.receive(1, 3);
  hang.wait(2, 1);
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n3 rank 3");
  hang.receive(3, 0).clear_peer();
  expect_unknown(hang, "also wait");
}

TEST(HangVerdict, NobodyIsNamedIfAllHaveEntered) {
  StalledRound hang(3);
  hang.all_wait_except({});
  expect_unknown(hang, "all ranks have entered all_reduce #12 of group 0");
  hang.worker(1).clear_operations();  // It has done its part.
  expect_unknown(hang, "all ranks have entered");
}

TEST(HangVerdict, NobodyIsNamedInADeadlock) {
  StalledRound hang(2);
  hang.wait(0, 3);
  hang.receive(1, 0);
  expect_unknown(hang, "deadlock");
}

TEST(HangVerdict, SeveralLateRanksNameOnlyTheirCommonNode) {
  StalledRound one_node(2, 2);
  one_node.all_wait_except({2, 3});
  EXPECT_EQ(named_in(one_node.verdict()), "AWAITED n1");
  StalledRound two_nodes(2, 2);
  two_nodes.all_wait_except({1, 2});
  expect_unknown(two_nodes, "ranks 1-2, on several nodes");
}

TEST(HangVerdict, RanksThatMoveTogetherAreNotTakenForAChain) {
  StalledRound hang(3);
  hang.wait(0, 3);
  hang.worker(0).set_still_ms(300'000);
  hang.wait(1, 70, {1, 2});
  hang.worker(1).set_still_ms(2000);
  expect_unknown(hang, "ranks 1-2, on several nodes");
}

TEST(HangVerdict, MissingEvidenceBlamesNobody) {
  StalledRound hang(3);
  hang.all_wait_except({1});
  hang.evidence.erase(2);
  expect_unknown(hang, "rank 2, for which there is no evidence");
  hang.evidence.erase(1);
  expect_unknown(hang, "ranks 1-2, for which there is no evidence");
  hang.evidence.clear();
  expect_unknown(hang, "no agent has sent evidence");
}

TEST(HangVerdict, SequenceNumbersAloneNameTheRankThatIsBehind) {
  StalledRound hang(3);
  for (const uint32_t rank : {0, 1, 2}) {
    hang.worker(rank).clear_knows_operations();
    hang.set_position(rank, rank == 1 ? 40'006 : 40'007);
  }
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n1 rank 1");
  hang.worker(1).set_in_communication(true);
  EXPECT_EQ(named_in(hang.verdict()), "UNKNOWN");
}

v1::Verdict verdict_of_version_5(const StalledRound& hang) {
  return judge_hang(hang.round, hang.evidence, {}, {}, ClusterVersion::k5).verdict;
}

/// As in real dumps: two pairs of tensor parallel ranks form a group of experts, and all CPUs have run ahead.
StalledRound round_with_failed_devices(uint32_t nodes, uint32_t workers_per_node) {
  StalledRound hang(nodes, workers_per_node);
  for (const uint32_t rank : {0, 1, 2, 3}) {
    const bool has_failed = rank % 2 == 0;
    hang.wait(rank, has_failed ? 806 : 818, {rank & 2, rank | 1}).set_name("_all_gather_base");
    hang.wait(rank, has_failed ? 530 : 537, {0, 1, 2, 3}).set_name("all_to_all");
    hang.set_position(rank, 538, {0, 1, 2, 3});
  }
  for (uint32_t rank = 4; rank < hang.round.world_size(); ++rank) hang.receive(rank, rank - 4);
  return hang;
}

TEST(HangVerdict, RanksWhoseCollectiveTheirPeersHaveFinishedHaveFailedDevices) {
  const StalledRound hang = round_with_failed_devices(2, 4);
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n0");
  EXPECT_THAT(hang.verdict().text(), HasSubstr("ranks 0, 2 on node n0: it has not finished"));
  EXPECT_EQ(named_in(verdict_of_version_5(hang)), "UNKNOWN");
  EXPECT_EQ(named_in(round_with_failed_devices(4, 2).verdict()), "UNKNOWN");
}

TEST(HangVerdict, AnUnevenlyFinishedCollectiveNamesOnlyAMinorityAndOnlyWithoutARoot) {
  const auto verdict = [](const std::string& name, uint32_t finished) {
    StalledRound hang(2, 3);
    for (uint32_t rank = 0; rank < 4; ++rank) {
      auto& operation = hang.wait(rank, 7, {0, 1, 2, 3});
      operation.set_name(name);
      operation.set_is_finished(rank >= 4 - finished);
    }
    return named_in(hang.verdict());
  };
  EXPECT_EQ(verdict("all_reduce", 3), "AWAITED n0 rank 0");
  EXPECT_EQ(verdict("all_reduce", 1), "UNKNOWN");
  for (const char* name : {"broadcast", "reduce", "gather", "scatter"})
    EXPECT_EQ(verdict(name, 3), "UNKNOWN") << name;
}

TEST(HangVerdict, AnExceptionWhoseCleanUpWaitsDecidesADeadlock) {
  StalledRound hang(3);
  hang.all_wait_except({2});
  hang.wait(2, 1, {0, 1, 2});
  hang.worker(2).set_exception("CUDA out of memory");
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n2 rank 2");
  EXPECT_THAT(hang.verdict().text(), HasSubstr("it has raised CUDA out of memory"));
  hang.worker(1).set_exception("KeyError");
  expect_unknown(hang, "rank 1 has raised KeyError");
}

TEST(HangVerdict, AnExceptionDecidesAMismatchWithoutAMajority) {
  StalledRound hang(2);
  hang.wait(0, 5);
  hang.wait(1, 5).set_name("barrier");
  hang.worker(1).set_exception("KeyError");
  EXPECT_EQ(named_in(hang.verdict()), "MISMATCH n1 rank 1");
}

TEST(HangVerdict, ARankThatWaitsInAnExceptBlockIsNotNamedForThat) {
  StalledRound hang(3);
  hang.all_wait_except({0});
  hang.worker(1).set_exception("FileNotFoundError");
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n0 rank 0");
  hang.wait(0, 12);
  expect_unknown(hang, "all ranks have entered");
}

TEST(HangVerdict, ARankThatHasExitedIsNamedIfNoOtherOneIsAwaited) {
  StalledRound hang(3);
  hang.all_wait_except({2});
  EXPECT_EQ(named_in(judge_hang(hang.round, hang.evidence, {}, {2}).verdict), "AWAITED n2 rank 2");
  hang.silence(2, WorkerState::EXITED);
  EXPECT_THAT(hang.verdict().text(), HasSubstr("rank 2 on node n2: it has exited with code 0"));
  EXPECT_EQ(named_in(verdict_of_version_5(hang)), "UNKNOWN");
  hang.silence(1, WorkerState::SILENT);
  EXPECT_EQ(named_in(hang.verdict()), "UNKNOWN");
}

TEST(HangVerdict, WithoutAFlightRecorderTheRankWithTheFewestCollectivesIsNamed) {
  StalledRound hang(4);
  hang.set_position(0, 10);  // It logs the loss. The others are in their backward passes.
  for (const uint32_t rank : {1, 2, 3}) {
    hang.worker(rank).clear_knows_operations();
    hang.set_position(rank, rank == 2 ? 9 : 11);
    hang.wait(rank, rank == 2 ? 9 : 11);
  }
  EXPECT_EQ(named_in(hang.verdict()), "AWAITED n2 rank 2");
}

TEST(HangVerdict, AStallIsAWaitOrTheStandstillOfAll) {
  StalledRound hang(2);
  hang.worker(0).set_still_ms(50'000);
  EXPECT_EQ(judge_hang(hang.round, hang.evidence).stalled_ms, 20'000);
  hang.worker(1).set_state(WorkerState::MOVING);
  EXPECT_EQ(judge_hang(hang.round, hang.evidence).stalled_ms, std::nullopt) << "rank 0 may just be idle";
  EXPECT_EQ(judge_hang(hang.round, hang.evidence, {}, {1}).stalled_ms, 50'000)
      << "the other node has finished";
  hang.wait(0, 1);
  EXPECT_EQ(judge_hang(hang.round, hang.evidence).stalled_ms, 50'000);
}

TEST(HangVerdict, ALargeRoundGetsANameAndFewStacksThoughSomeNodesAreMissing) {
  StalledRound hang(10'000, 2);
  hang.all_wait_except({12'345});
  for (uint32_t rank = 0; rank < 200; rank += 2) hang.set_stack(rank, "rare.py:" + std::to_string(rank));
  for (uint32_t seat = 9950; seat < 10'000; ++seat) hang.evidence.erase(seat);
  v1::Diagnosis diagnosis;
  *diagnosis.mutable_verdict() = hang.verdict();
  EXPECT_EQ(named_in(diagnosis.verdict()), "AWAITED n6172 rank 12345");
  group_stacks(hang.round, hang.evidence, diagnosis);
  EXPECT_EQ(diagnosis.stacks(0).ranks(), "12345");
  EXPECT_EQ(diagnosis.stacks_size() + diagnosis.stacks_left_out(), 102);
  EXPECT_LT(diagnosis.ByteSizeLong(), 2000U);
}

TEST(HangEvidence, StacksAreCutToTheShareOfTheirNode) {
  v1::NodeEvidence node;
  for (const char letter : {'a', 'b', 'c'}) node.add_stacks(std::string(50'000, letter));
  EXPECT_LT(trimmed_evidence(node, stack_bytes_per_node(10'000)).ByteSizeLong(), 1100U);
  EXPECT_EQ(trimmed_evidence(node, stack_bytes_per_node(8)).stacks(2).size(), 4096U);
}

TEST(HangEvidence, WrongIndexesAndRanksAreRefused) {
  StalledRound hang(2);
  hang.all_wait_except({});
  v1::EvidenceRequest request;
  request.set_job("train");
  EXPECT_THAT(validate(request).message(), HasSubstr("none of suspects, evidence and moved"));
  *request.mutable_evidence() = hang.node_of(1);
  EXPECT_TRUE(validate(request).is_ok());
  EXPECT_THAT(check_ranks(request.evidence(), hang.round.seats(0)).message(),
              HasSubstr("lists rank 1; allowed are 0 to 0"));
  request.mutable_evidence()->clear_groups();
  EXPECT_THAT(validate(request).message(), HasSubstr("the index of a group is 0, but the list is empty"));
  request.mutable_evidence()->mutable_workers(0)->set_stack(1);
  EXPECT_THAT(validate(request).message(), HasSubstr("the index of a stack is 1; allowed are 0 to 0"));
}

}  // namespace
}  // namespace rallypoint::rendezvous
