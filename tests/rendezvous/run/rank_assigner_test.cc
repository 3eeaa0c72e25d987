#include "rendezvous/run/rank_assigner.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <deque>

#include "rendezvous/run/run_config.h"

namespace rallypoint::rendezvous {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;

struct Table {
  std::deque<v1::Node> nodes;
  std::vector<Candidate> candidates;
  Table& add(const std::string& name, std::vector<std::string> labels = {}, uint32_t local = 1) {
    v1::Node& node = nodes.emplace_back();
    node.set_name(name);
    node.set_local_world_size(local);
    for (auto& label : labels) node.add_topology(label);
    candidates.push_back({&node, false, 0, nodes.size()});
    return *this;
  }
  Table& seated(uint32_t rank) {
    candidates.back().was_seated = true;
    candidates.back().last_rank = rank;
    return *this;
  }
};
std::vector<std::string> names(const Seating& seating) {
  std::vector<std::string> out;
  for (const auto& seat : seating.seats) out.push_back(seat.node().name());
  return out;
}

TEST(RankAssigner, AFirstRoundLiesInTheOrderOfPlacesAndNames) {
  Table t;
  t.add("d", {"f1", "r2"}).add("b", {"f1", "r1"}).add("c", {"f0", "r9"}).add("a", {"f1", "r2"});
  EXPECT_THAT(names(assign_seats(t.candidates, 8, "")), ElementsAre("c", "b", "a", "d"));
}

TEST(RankAssigner, EverybodyKeepsItsRankAndAHoleGoesToTheNearest) {
  Table t;
  t.add("x", {"f", "r1"}).add("y", {"f", "r2"}).add("a", {"f", "r1"}).seated(0).add("b", {"f", "r2"}).seated(1).add("d", {"f", "r3"}).seated(3);
  const Seating seating = assign_seats(t.candidates, 4, "a");
  EXPECT_THAT(names(seating), ElementsAre("a", "b", "x", "d"));  // x came first, so it has the seat and y stands by
  EXPECT_THAT(seating.spares, ElementsAre("y"));
  const Seating wider = assign_seats(t.candidates, 5, "a");
  EXPECT_THAT(names(wider), ElementsAre("a", "b", "y", "d", "x"));  // y lies beside b
}

TEST(RankAssigner, RankZeroIsPinnedAndASmallerWorldMovesOnlyWhoMust) {
  Table t;
  t.add("a").seated(2).add("b").seated(0).add("c").seated(5);
  const Seating seating = assign_seats(t.candidates, 9, "b");
  EXPECT_THAT(names(seating), ElementsAre("b", "c", "a"));
  ASSERT_EQ(seating.decisions.size(), 1u);
  EXPECT_THAT(seating.decisions[0].text(), HasSubstr("had 5"));
}

TEST(RankAssigner, WorkersRanksFollowLocalWorldSizes) {
  Table t;
  t.add("a", {}, 4).add("b", {}, 1).add("c", {}, 8);
  const Seating seating = assign_seats(t.candidates, 3, "");
  EXPECT_EQ(seating.seats[1].first_rank(), 4u);
  EXPECT_EQ(seating.seats[2].first_rank(), 5u);
}

TEST(RunConfig, ErrorsNameTheKeyAndWhatIsAllowed) {
  v1::RunConfig config;
  config.set_min_nodes(4);
  EXPECT_EQ(merged_config({}, config)->max_nodes(), 4u);
  config.set_max_nodes(2);
  EXPECT_THAT(merged_config({}, config).status().message(), HasSubstr("max_nodes is 2; allowed are 4 to"));
  config.set_max_nodes(4);
  config.set_last_call_ms(-1);
  EXPECT_THAT(merged_config({}, config).status().message(), HasSubstr("last_call_ms is -1; allowed are 0 to"));
  v1::Node node;
  node.set_name("n");
  EXPECT_THAT(validate_node(node).message(), HasSubstr("node.incarnation"));
}

}  // namespace
}  // namespace rallypoint::rendezvous
