#include "raft/base/descriptor_shares.h"

#include <gtest/gtest.h>

namespace rallypoint {
namespace {

TEST(DescriptorShares, ClientsLeaveRoomForEverythingElse) {
  for (uint64_t limit : {300u, 1024u, 4096u, 20'000u, 1'048'576u}) {
    const DescriptorShares shares = share_descriptors(limit);
    const uint64_t kept = limit - shares.clients_end;
    EXPECT_GE(kept, std::min(limit / 2, 2 * shares.engine + shares.inbound_peers)) << limit;
    EXPECT_GE(shares.clients_end, limit / 2) << limit;
  }
}

TEST(DescriptorShares, AHighLimitCostsClientsNothingThatTheyWouldNotice) {
  EXPECT_GT(share_descriptors(65'536).clients_end, 64'000u);
  EXPECT_GT(share_descriptors(UINT64_MAX).clients_end, UINT64_MAX / 2) << "no limit";
}

TEST(DescriptorShares, TheHardLimitOfSystemdKeepsThousandsOfFilesOpen) {
  EXPECT_EQ(share_descriptors(524'288).engine, 4096u);
}

TEST(DescriptorShares, ALowLimitStillStartsAnEngine) {
  EXPECT_GE(share_descriptors(64).engine, 20u);
  EXPECT_EQ(share_descriptors(64).clients_end, 32u);
}

}  // namespace
}  // namespace rallypoint
