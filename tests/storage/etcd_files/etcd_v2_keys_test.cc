// storage/etcd_files/etcd_v2_keys.h. tests/process/recovery/test_etcd_import.py compares it with a real etcd.
#include "storage/etcd_files/etcd_v2_keys.h"

#include <gmock/gmock.h>

namespace rallypoint::storage {
namespace {

using testing::ElementsAre;
using testing::IsEmpty;

class EtcdV2KeysTest : public testing::Test {
 protected:
  static constexpr int64_t kSecond = 1'000'000'000;
  void add(EtcdV2Request request) { entries_.push_back({entries_.size() + 1, std::move(request)}); }
  [[nodiscard]] std::vector<std::string> keys(int64_t now_unix_s = 0) const {
    return find_etcd_v2_keys(snapshot_, entries_, now_unix_s).value();
  }

  EtcdSnapshot snapshot_;
  std::vector<EtcdLog::V2Entry> entries_;
};

TEST_F(EtcdV2KeysTest, TheLogGoesOnFromTheSnapshot) {
  snapshot_ = {1, {}, R"({"Root":{"Children":{"0":{"Children":{"version":{"Children":null}}},"1":{"Children":{
    "kept":{"Children":null,"ExpireTime":"0001-01-01T00:00:00Z"}, "gone":{"Children":null},
    "d":{"ExpireTime":"1970-01-01T01:01:40.5+01:00","Children":{"k":{"Children":null}}}}}}}})"};
  add({"DELETE", "/1/kept"});
  add({"DELETE", "/1/gone"});
  add({"PUT", "/0/members/1/attributes"});
  EXPECT_THAT(keys(100), ElementsAre("/d/k", "/kept"));
  EXPECT_THAT(keys(101), ElementsAre("/kept"));
  snapshot_.v2_store.pop_back();
  EXPECT_EQ(find_etcd_v2_keys(snapshot_, {}, 0).status().code(), Code::kDataLoss);
}

TEST_F(EtcdV2KeysTest, AKeyOutlivesTheExpiredDirectoryOfTheSameName) {
  add({.method = "PUT", .path = "/1/d", .is_directory = true, .expires_unix_ns = 5 * kSecond});
  add({"PUT", "/1/d/old"});
  add({.method = "SYNC", .sent_unix_ns = 6 * kSecond});
  add({"PUT", "/1/d/new"});
  EXPECT_THAT(keys(), ElementsAre("/d/new"));
}

TEST_F(EtcdV2KeysTest, AKeyStaysIfTheOutcomeIsUnknown) {
  add({"PUT", "/1/k", "v"});
  add({.method = "PUT", .path = "/1/k", .has_previous_index = true, .expires_unix_ns = kSecond});
  add({.method = "DELETE", .path = "/1/k", .has_previous_index = true});
  EXPECT_THAT(keys(2), ElementsAre("/k"));
  add({"DELETE", "/1/k"});
  EXPECT_THAT(keys(), IsEmpty());
}

TEST_F(EtcdV2KeysTest, EachPostedKeyNeedsItsOwnDelete) {
  add({"POST", "/1/q"});
  add({"POST", "/1/q"});
  add({"DELETE", "/1/q/00000000000000000004"});
  add({"DELETE", "/1/q/00000000000000000004"});
  EXPECT_THAT(keys(), ElementsAre("/q/*"));
  add({"DELETE", "/1/q/00000000000000000005"});
  EXPECT_THAT(keys(), IsEmpty());
}

}  // namespace
}  // namespace rallypoint::storage
