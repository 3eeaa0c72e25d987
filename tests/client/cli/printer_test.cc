// The forms of printer.h; expected texts are what etcdctl 3.4 printed for the same answers.
#include "client/cli/printer.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <functional>
#include <sstream>

namespace rallypoint::client::cli {
namespace {

etcdserverpb::RangeResponse one_key() {
  etcdserverpb::RangeResponse r;
  r.mutable_header()->set_cluster_id(17);
  r.mutable_header()->set_revision(16);
  mvccpb::KeyValue& kv = *r.add_kvs();
  kv.set_key("a");
  kv.set_create_revision(14);
  kv.set_mod_revision(15);
  kv.set_version(2);
  kv.set_value("2");
  r.set_count(1);
  return r;
}

std::string printed(std::string_view format, const std::function<Status(Printer&)>& print, bool hex = false) {
  std::ostringstream out;
  auto printer = make_printer(format, hex, out);
  EXPECT_TRUE(printer.is_ok());
  const Status status = print(**printer);
  return status.is_ok() ? out.str() : status.message();
}

TEST(CliPrinter, ARangeInEveryFormat) {
  const auto get = [](Printer& p) { return p.get(one_key()); };
  EXPECT_EQ(printed("simple", get), "a\n2\n");
  EXPECT_EQ(printed("simple", get, true), "\\x61\n\\x32\n");
  EXPECT_EQ(printed("json", get),
            R"({"header":{"cluster_id":17,"revision":16},"kvs":[{"key":"YQ==","create_revision":14,"mod_revision":15,"version":2,"value":"Mg=="}],"count":1})" "\n");
  EXPECT_EQ(printed("fields", get),
            "\"ClusterID\" : 17\n\"MemberID\" : 0\n\"Revision\" : 16\n\"RaftTerm\" : 0\n\"Key\" : \"a\"\n\"CreateRevision\" : 14\n\"ModRevision\" : 15\n"
            "\"Version\" : 2\n\"Value\" : \"2\"\n\"Lease\" : 0\n\"More\" : false\n\"Count\" : 1\n");
  EXPECT_EQ(printed("protobuf", get), one_key().SerializeAsString());
  EXPECT_EQ(printed("table", get), "table not supported as output format");
}

TEST(CliPrinter, ATransactionsAnswersAreGosOneofs) {
  etcdserverpb::TxnResponse r;
  r.set_succeeded(true);
  r.add_responses()->mutable_response_put()->mutable_header()->set_revision(23);
  *r.add_responses()->mutable_response_range() = one_key();
  const auto txn = [&](Printer& p) { return p.txn(r); };
  EXPECT_EQ(printed("simple", txn), "SUCCESS\n\nOK\n\na\n2\n");
  EXPECT_THAT(printed("json", txn), testing::StartsWith(R"({"succeeded":true,"responses":[{"Response":{"ResponsePut":{"header":{"revision":23}}}},{"Response":{"ResponseRange":{)"));
}

TEST(CliPrinter, WatchAndLeaseAnswersHaveTheShapeOfEtcdsClientStructs) {
  etcdserverpb::WatchResponse r;
  r.mutable_header()->set_revision(25);
  mvccpb::Event& event = *r.add_events();
  event.set_type(mvccpb::Event::DELETE);
  event.mutable_kv()->set_key("a");
  event.mutable_kv()->set_mod_revision(25);
  EXPECT_EQ(printed("json", [&](Printer& p) { return p.watch(r); }),
            R"({"Header":{"revision":25},"Events":[{"type":1,"kv":{"key":"YQ==","mod_revision":25}}],"CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""})" "\n");
  EXPECT_EQ(printed("simple", [&](Printer& p) { return p.watch(r); }), "DELETE\na\n\n");

  etcdserverpb::LeaseTimeToLiveResponse left;
  left.set_id(0x1234);
  left.set_ttl(-1);
  EXPECT_EQ(printed("json", [&](Printer& p) { return p.time_to_live(left, false); }), R"({"id":4660,"ttl":-1,"granted-ttl":0,"keys":null})" "\n");
  EXPECT_EQ(printed("simple", [&](Printer& p) { return p.time_to_live(left, false); }), "lease 0000000000001234 already expired\n");
}

TEST(CliPrinter, TextInJsonIsEscapedAsGoDoes) {
  etcdserverpb::MemberListResponse r;
  r.add_members()->set_name("<a&\"b\\\x01>");
  EXPECT_EQ(printed("json", [&](Printer& p) { return p.member_list(r); }), "{\"members\":[{\"name\":\"\\u003ca\\u0026\\\"b\\\\\\u0001\\u003e\"}]}\n");
}

TEST(CliPrinter, AnUnknownFormatIsRefusedWithTheKnownOnes) {
  std::ostringstream out;
  EXPECT_THAT(make_printer("yaml", false, out).status().message(), testing::AllOf(testing::HasSubstr("yaml"), testing::HasSubstr("json")));
}

}  // namespace
}  // namespace rallypoint::client::cli
