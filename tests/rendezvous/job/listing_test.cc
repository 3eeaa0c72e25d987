#include "rendezvous/job/listing.h"

#include <gtest/gtest.h>

#include <vector>

#include "rendezvous/job.pb.h"

namespace rallypoint::rendezvous {
namespace {

TEST(Listing, SlicesOfAnySizeGiveTheResponseAsItWasBeforeItsRowsChanged) {
  for (const size_t slice_bytes : {size_t{1}, size_t{7}, size_t{300}, SIZE_MAX}) {
    v1::WorkersResponse expected;
    expected.set_median_step(1 << 30);
    Listing listing(expected.SerializeAsString());
    std::vector<std::shared_ptr<v1::Worker>> rows(5);
    for (size_t rank = 0; rank < rows.size(); ++rank) {
      edit_row(rows[rank]).set_data(std::string(100 * rank, 'd'));
      *expected.add_workers() = *rows[rank];
      listing.add(rows[rank], rows[rank]->data().size());
    }
    EXPECT_GT(listing.bytes_held(), expected.ByteSizeLong());
    std::string encoded;
    while (!listing.is_empty()) {
      for (auto& row : rows) edit_row(row).set_step(row->step() + 1);
      encoded += listing.take(slice_bytes);
    }
    EXPECT_EQ(encoded, expected.SerializeAsString()) << slice_bytes;
    EXPECT_EQ(listing.bytes_held(), 0U);
  }
}

}  // namespace
}  // namespace rallypoint::rendezvous
