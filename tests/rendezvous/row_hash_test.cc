#include "rendezvous/row_hash.h"

#include <gtest/gtest.h>

#include "rendezvous/job.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {
namespace {

/// Whether the change of the row counts in the digest.
template <class Row, class Change>
bool counts(ClusterVersion version, const std::string& table, Row row, const Change& change) {
  const uint64_t before = row_hash(table + "id", row.SerializeAsString(), version);
  change(row);
  return row_hash(table + "id", row.SerializeAsString(), version) != before;
}

template <class Row, class Text, class Data>
void expect_only_data_counts(const std::string& table, const Row& row, const Text& text, const Data& data) {
  EXPECT_TRUE(counts(ClusterVersion::k1, table, row, text)) << table << ": as release 0.1.0 has it";
  EXPECT_FALSE(counts(ClusterVersion::k2, table, row, text)) << table;
  EXPECT_TRUE(counts(ClusterVersion::k2, table, row, data)) << table;
}

TEST(RowHash, FromVersion2TextsForPeopleDoNotCount) {
  v1::Run run;
  run.set_id("r");
  run.set_cause("node a was lost");
  run.set_culprit("a");
  expect_only_data_counts(
      "rr", run, [](v1::Run& row) { row.set_cause("a is gone"), row.set_closed_by("somebody"); },
      [](v1::Run& row) { row.set_culprit("b"); });

  v1::Member member;
  member.set_gone_reason("left");
  member.set_decision("has rank 0");
  member.set_unhealthy(true);
  expect_only_data_counts(
      "rm", member, [](v1::Member& row) { row.clear_gone_reason(), row.set_decision("has the first rank"); },
      [](v1::Member& row) { row.clear_unhealthy(); });

  v1::Round round;
  round.set_number(1);
  round.add_seats()->mutable_node()->set_name("a");
  round.add_decisions()->set_text("has rank 0");
  round.set_nodes(1);
  expect_only_data_counts(
      "ro", round, [](v1::Round& row) { row.mutable_decisions(0)->set_text("is the first"); },
      [](v1::Round& row) { row.mutable_seats(0)->set_group_rank(1); });

  v1::Job job;
  job.set_cause("cancelled");
  job.set_data("{}");
  expect_only_data_counts(
      "jj", job, [](v1::Job& row) { row.set_cause("was cancelled"); },
      [](v1::Job& row) { row.set_data("{1}"); });

  v1::JobEvent event;
  event.set_cause("cancelled");
  event.set_culprit("a");
  expect_only_data_counts(
      "je", event, [](v1::JobEvent& row) { row.clear_cause(); },
      [](v1::JobEvent& row) { row.clear_culprit(); });
}

TEST(RowHash, OtherRowsCountWhole) {
  for (const char* key : {"jp", "jw", "r#", "w1"})
    EXPECT_NE(row_hash(key, "\x1a\x01x", ClusterVersion::k2), row_hash(key, "\x1a\x01y", ClusterVersion::k2))
        << key;
}

TEST(RowHash, KeepsAnUnknownFieldWithALargeNumber) {
  const std::string field_64 = "\x80\x04\x01";
  EXPECT_EQ(without_texts("rr", field_64), field_64);
}

}  // namespace
}  // namespace rallypoint::rendezvous
