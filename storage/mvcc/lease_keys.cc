// Lists the keys of a large lease in slices. The lessor's own list has no versions and may change between two
// slices, so this walks over all keys at one revision.
#include <memory>
#include <string>
#include <utility>

#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {
namespace {

class LeaseKeysReader final : public Reader {
 public:
  LeaseKeysReader(const Keyspace::State& state, int64_t lease)
      : state_(state), pin_(state, state.revision), lease_(lease) {}

  Result<bool> next(Pieces& out) override {
    const KeyIndex::Map& keys = state_.index.map();
    auto it = keys.lower_bound(std::string_view(next_key_));
    std::string piece;
    for (size_t work = 0; it != keys.end() && work < kSliceWork && piece.size() < Keyspace::kSliceBytes;
         ++it, ++work) {
      const Version* version = it->second.at(pin_.revision());
      if (version == nullptr) continue;
      int64_t lease = it->second.lease;
      if (version != &it->second.newest) {  // only the row has the lease of an older version
        work += row_work(*version);
        const auto row = state_.row(*version);
        if (!row.is_ok()) return row.status();
        const auto pair = parse_pair(row->view());
        if (!pair) return Status::data_loss("a row of the keyspace is malformed");
        lease = pair->lease;
      }
      if (lease == lease_) wire::append_message(piece, kKeysField, it->first);
    }
    out.add(std::move(piece));
    if (it == keys.end()) return false;
    next_key_ = std::string_view(it->first);
    return true;
  }
  [[nodiscard]] int64_t pinned_revision() const override { return pin_.revision(); }
  [[nodiscard]] size_t bytes_held() const override { return next_key_.size(); }

 private:
  static constexpr uint32_t kKeysField = 5;  // of etcdserverpb.LeaseTimeToLiveResponse
  const Keyspace::State& state_;
  const RevisionPin pin_;
  const int64_t lease_;
  std::string next_key_;
};

}  // namespace

std::unique_ptr<Reader> Keyspace::open_lease_keys(int64_t lease) const {
  return std::make_unique<LeaseKeysReader>(*state_, lease);
}

}  // namespace rallypoint::mvcc
