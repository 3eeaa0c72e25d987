// A large answer of training as a long read (server/node/requests/long_read.h). It runs on the node loop.
#pragma once

#include <functional>
#include <optional>
#include <utility>

#include "rendezvous/job/listing.h"
#include "server/node/requests/long_read.h"

namespace rallypoint::server {

/// It runs in the first slice, and checks the permissions.
using OpenListing = std::function<Result<rendezvous::Listing>(const ReadContext&)>;

class ListingRead final : public LongRead {
 public:
  explicit ListingRead(OpenListing open) : open_(std::move(open)) {}
  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    if (!listing_) {
      auto listing = open_(context);
      if (!listing.is_ok()) return listing.status();
      listing_ = std::move(*listing);
    }
    out.add(listing_->take(mvcc::Keyspace::kSliceBytes));
    return listing_->is_empty() ? Progress::kDone : Progress::kIncomplete;
  }
  bool restart() override {
    listing_.reset();
    return true;
  }
  [[nodiscard]] size_t bytes_held() const override { return listing_ ? listing_->bytes_held() : 0; }
  [[nodiscard]] bool ends_with_policy_change() const override { return false; }
  [[nodiscard]] bool builds_in_one_step() const override { return !listing_; }

 private:
  OpenListing open_;
  std::optional<rendezvous::Listing> listing_;
};

}  // namespace rallypoint::server
