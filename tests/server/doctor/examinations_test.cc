// Three members exchange the doctor's messages over a simulated network, in simulated time.
#include "server/doctor/examinations.h"

#include <gmock/gmock.h>

#include <deque>
#include <set>

namespace rallypoint::server {
namespace {

class Examination : public testing::Test {
 protected:
  struct Peer {
    ClusterView view;
    int64_t wall_offset_us = 1'000'000'000;
    bool ignores_messages = false;
    std::optional<Examinations> examinations;
  };
  struct Packet {
    Instant due;
    uint64_t from, to;
    pb::DoctorMessage message;
  };

  Examination() {
    for (uint64_t id = 1; id <= 3; ++id) {
      Peer& peer = peers[id];
      peer.view.member_id = id;
      for (uint64_t other = 1; other <= 3; ++other) {
        peer.view.members.push_back({.id = other, .name = "m" + std::to_string(other)});
        if (other != id) peer.view.peers.push_back({.id = other, .is_connected = true});
      }
      peer.examinations.emplace(
          Examinations::Host{[this, &peer] { return Examinations::Time{now, now.us + peer.wall_offset_us}; },
                             [&peer] { return peer.view; },
                             [this, id](uint64_t to, const pb::DoctorMessage& message) {
                               network.push_back({now + delay, id, to, message});
                             },
                             [](const ClusterView&, bool) { return v1::MemberReport(); }},
          1);
    }
  }

  void step() {
    now = now + Duration::millis(1);
    for (; !network.empty() && network.front().due <= now; network.pop_front())
      if (const Packet& packet = network.front(); !peers[packet.to].ignores_messages)
        peers[packet.to].examinations->receive(packet.from, packet.message);
    each_step();
    for (auto& [id, peer] : peers) peer.examinations->advance();
  }

  v1::ExamineResponse examine() {
    std::optional<v1::ExamineResponse> answer;
    const Instant began = now;
    peers[1].examinations->examine({}, [&](Result<v1::ExamineResponse> result) { answer = *result; });
    while (!answer && now - began < Duration::seconds(10)) step();
    took = now - began;
    return answer.value();
  }

  std::map<uint64_t, Peer> peers;
  std::deque<Packet> network;
  std::function<void()> each_step = [] {};
  Instant now;
  Duration delay = Duration::millis(2), took;
};

TEST_F(Examination, MeasuresRoundTripsAndClocksBetweenAllPairs) {
  peers[3].wall_offset_us += 5'000'000;
  const v1::ExamineResponse response = examine();
  EXPECT_EQ(took, Duration::millis(16));
  for (const v1::ExaminedMember& member : response.members()) {
    ASSERT_EQ(member.report().peers_size(), 2);
    for (const v1::MemberReport::Peer& peer : member.report().peers()) {
      EXPECT_EQ(peer.round_trip_us(), 4000);
      EXPECT_EQ(peer.clock_ahead_us(), peers[peer.id()].wall_offset_us - peers[member.id()].wall_offset_us);
    }
  }
  std::vector<std::string> clocks;
  for (const v1::Finding& finding : response.findings())
    if (finding.check() == "clocks") clocks.push_back(finding.text());
  EXPECT_THAT(clocks, testing::ElementsAre("The clock of m3 is 5.0 s ahead of that of m1.",
                                           "The clock of m3 is 5.0 s ahead of that of m2."));
  for (auto& [id, peer] : peers) EXPECT_FALSE(peer.examinations->is_busy());
}

TEST_F(Examination, AMemberLagsOnlyIfItStaysBehindForASecond) {
  peers[2].view.commit_index = peers[2].view.applied_index = 900;
  each_step = [&] {  // The cluster keeps writing. Member 3 follows at a distance, and member 1 stands still.
    peers[2].view.applied_index = ++peers[2].view.commit_index;
    ++peers[3].view.applied_index;
  };
  const v1::ExamineResponse response = examine();
  EXPECT_GE(response.members(0).report().entries_behind(), 900U);
  EXPECT_EQ(response.members(1).report().entries_behind(), 0U);
  EXPECT_EQ(response.members(2).report().entries_behind(), 0U);
}

TEST_F(Examination, SaysForHowLongAMemberIsDown) {
  peers[2].ignores_messages = peers[3].ignores_messages = true;
  peers[1].view.peers[1].is_connected = false;
  step();
  now = now + Duration::seconds(20);
  peers[1].view.peers[0].is_connected = false;
  step();
  now = now + Duration::seconds(30);
  const v1::ExamineResponse response = examine();
  EXPECT_EQ(response.members(0).down_us(), 0);
  std::vector<std::string> texts;
  for (const v1::Finding& finding : response.findings())
    if (finding.check() == "members") texts.push_back(finding.text());
  EXPECT_THAT(texts, testing::ElementsAre("m2: it can't be reached, and has been down for 30.0 s.",
                                          "m3: it can't be reached, and has been down for at least 50.0 s."));
}

TEST_F(Examination, OnlyCompactionsThatGoOnAreRegular) {
  const auto severity_after = [&](int64_t minutes, int64_t compacted) {
    now = now + Duration::seconds(60 * minutes);
    peers[1].view.store = {.revision = 100, .compacted = compacted};
    const v1::ExamineResponse response = examine();
    return std::ranges::find(response.findings(), "compaction", &v1::Finding::check)->severity();
  };
  for (const int64_t compacted : {10, 20, 30}) EXPECT_EQ(severity_after(5, compacted), v1::Finding::NOTE);
  EXPECT_EQ(severity_after(5, 40), v1::Finding::OK);
  EXPECT_EQ(severity_after(9, 40), v1::Finding::OK);
  EXPECT_EQ(severity_after(2, 40), v1::Finding::NOTE);
}

TEST_F(Examination, WaitsForASilentMemberOnlyWhileItsLinkWorks) {
  peers[3].ignores_messages = true;
  v1::ExamineResponse response = examine();
  EXPECT_EQ(took, Examinations::kReportTimeout);
  EXPECT_TRUE(response.members(1).has_report());
  EXPECT_TRUE(response.members(2).is_connected());
  EXPECT_FALSE(response.members(2).has_report());

  peers[1].view.peers[1].is_connected = peers[2].view.peers[1].is_connected = false;
  response = examine();
  EXPECT_EQ(took, Duration::millis(16));
  EXPECT_FALSE(response.members(2).is_connected());
}

TEST_F(Examination, IgnoresAnswersToAnEarlierCall) {
  delay = Duration::seconds(2);
  examine();
  const v1::ExamineResponse response = examine();
  EXPECT_FALSE(response.members(1).has_report());
  EXPECT_FALSE(response.members(0).report().peers(0).has_answered());
}

TEST_F(Examination, AMemberWithoutAClusterExaminesItself) {
  peers[1].view = {};
  const v1::ExamineResponse response = examine();
  ASSERT_EQ(response.members_size(), 1);
  EXPECT_EQ(response.findings(0).text(), "this member: it belongs to no cluster yet.");
}

TEST_F(Examination, RefusesCallsBeyondItsBoundAndAnswersEachOnce) {
  std::multiset<Code> codes;
  for (size_t i = 0; i <= Examinations::kCallsMax; ++i)
    peers[1].examinations->examine(
        {}, [&](const Result<v1::ExamineResponse>& result) { codes.insert(result.status().code()); });
  for (int i = 0; i < 100; ++i) step();
  EXPECT_EQ(codes.count(Code::kOk), Examinations::kCallsMax);
  EXPECT_EQ(codes.count(Code::kResourceExhausted), 1U);
}

class SharedExamination : public Examination {
 protected:
  /// Returns the age of the answer, and sets `took`.
  Duration poll() {
    v1::ExamineRequest request;
    request.set_recent(true);
    std::vector<v1::ExamineResponse> answers;
    const Instant began = now;
    for (size_t i = 0; i < 2 * Examinations::kCallsMax; ++i)
      peers[1].examinations->examine(request,
                                     [&](Result<v1::ExamineResponse> result) { answers.push_back(*result); });
    questions += std::ranges::count(network, pb::DoctorMessage::QUESTION,
                                    [](const Packet& packet) { return packet.message.kind(); });
    while (answers.empty() && now - began < Duration::seconds(10)) step();
    took = now - began;
    EXPECT_EQ(answers.size(), 2 * Examinations::kCallsMax);
    return Duration::micros(answers.at(0).age_us());
  }
  void pass(Duration time) {
    for (const Instant end = now + time; now < end;) step();
  }

  int64_t questions = 0;
};

TEST_F(SharedExamination, PollersAskEachPeerOnceInTwoSeconds) {
  EXPECT_EQ(poll(), Duration());
  pass(Duration::millis(1900));
  EXPECT_EQ(poll(), Duration::millis(1900));
  EXPECT_EQ(questions, 2);
  pass(Duration::millis(100));
  EXPECT_EQ(poll(), Duration());
  EXPECT_EQ(questions, 4);
}

TEST_F(SharedExamination, SilentPeerDelaysOnlyPollersThatHaveNothingRecent) {
  peers[3].ignores_messages = true;
  poll();
  EXPECT_EQ(took, Examinations::kReportTimeout);
  pass(Duration::seconds(2));
  EXPECT_EQ(poll(), Duration::millis(2250));
  EXPECT_EQ(took, Examinations::kPollerWait);
  pass(Duration::seconds(15));
  EXPECT_EQ(poll(), Duration());
}

}  // namespace
}  // namespace rallypoint::server
