// server/common/obs/histogram.h
#include "server/common/obs/histogram.h"

#include <gtest/gtest.h>

namespace rallypoint::server {
namespace {

TEST(Histogram, ATimeIsInTheFirstBucketWhoseBoundItDoesNotPass) {
  for (size_t i = 0; i < Histogram::kBounds; ++i) {
    EXPECT_EQ(Histogram::bucket_of(Histogram::bound(i)), i);
    EXPECT_EQ(Histogram::bucket_of(Duration::micros(Histogram::bound(i).us + 1)), i + 1);
  }
  EXPECT_EQ(Histogram::bucket_of(Duration::micros(0)), 0u);
  EXPECT_EQ(Histogram::bucket_of(Duration::micros(-5)), 0u) << "a clock that went back";
  EXPECT_EQ(Histogram::bucket_of(Duration::seconds(1'000'000)), Histogram::kBounds);
}

TEST(Histogram, CountsAndSumsEachTimeOnce) {
  Histogram histogram;
  Histogram::Picture same;
  for (const int64_t us : {50, 150, 150, 9'000'000}) histogram.add(Duration::micros(us)), same.add(Duration::micros(us));
  const Histogram::Picture picture = histogram.picture();
  EXPECT_EQ(picture.counts, same.counts);
  EXPECT_EQ(picture.count(), 4u);
  EXPECT_EQ(picture.counts[1], 2u);
  EXPECT_EQ(picture.sum_us, 9'000'350u);
  EXPECT_EQ(same.sum_us, picture.sum_us);
}

}  // namespace
}  // namespace rallypoint::server
