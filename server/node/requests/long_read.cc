#include "server/node/requests/long_read.h"

#include <optional>
#include <string>

#include "server/common/protocol/v2_json.h"
#include "storage/mvcc/wire.h"
#include "storage/v2/v2_listing.h"

namespace rallypoint::server {
namespace {

using mvcc::Keyspace;

class LongRange final : public LongRead {
 public:
  LongRange(V3Read request, size_t part_bytes) : request_(std::move(request)), part_bytes_(part_bytes) {}

  /// Protobuf accepts fields in any order: the pairs come first, the header and the totals last.
  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    if (cursor_ == nullptr) RALLY_RETURN_IF_ERROR(open(context));
    const bool is_stream = request_.kind == V3Read::Kind::kRangeStream;
    if (is_stream && !gap_) gap_ = out.add_gap();
    // A slice copies no values, so it may be larger.
    const auto more = cursor_->next(Keyspace::kSliceBytes * (is_stream ? 1 : 8), out);
    if (!more.is_ok()) return more.status();
    if (*more && (!is_stream || out.size() < part_bytes_)) return Progress::kIncomplete;
    if (!*more) out.add(header_ + cursor_->totals());
    if (is_stream) {
      out.fill(*std::exchange(gap_, std::nullopt),
               mvcc::wire::message_prefix(etcdserverpb::RangeStreamResponse::kRangeResponseFieldNumber,
                                          out.size()));
    }
    return *more ? Progress::kPart : Progress::kDone;
  }
  bool restart() override {
    if (request_.kind == V3Read::Kind::kRangeStream) return false;  // Its client may have got a part.
    cursor_.reset();
    return true;
  }
  [[nodiscard]] int64_t pinned_revision() const override {
    return cursor_ ? cursor_->pinned_revision() : INT64_MAX;
  }
  [[nodiscard]] size_t bytes_held() const override { return cursor_ ? cursor_->bytes_held() : 0; }
  [[nodiscard]] bool keeps_its_state() const override { return true; }

 private:
  Status open(const ReadContext& context) {
    const Keyspace& keyspace = context.machine.v3().keyspace();
    auto cursor = keyspace.open_cursor(static_cast<const etcdserverpb::RangeRequest&>(*request_.message));
    if (!cursor.is_ok()) return cursor.status();
    cursor_ = std::move(*cursor);
    etcdserverpb::RangeResponse head;
    fill_header(*head.mutable_header(), context.header, keyspace.revision());
    header_ = head.SerializeAsString();
    return Status::ok();
  }

  const V3Read request_;
  const size_t part_bytes_;
  std::unique_ptr<Keyspace::Cursor> cursor_;
  std::string header_;
  std::optional<size_t> gap_;  ///< for the length of the present part
};

class LongTxn final : public LongReader {
 public:
  explicit LongTxn(V3Read request) : request_(std::move(request)) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    const auto& txn = static_cast<const etcdserverpb::TxnRequest&>(*request_.message);
    if (reader_ == nullptr) reader_ = context.machine.v3().keyspace().open_txn(txn, context.header);
    return LongReader::next(context, out);
  }
  bool restart() override {
    reader_.reset();
    return true;
  }
  [[nodiscard]] bool keeps_its_state() const override { return true; }

 private:
  const V3Read request_;
};

class LongHash final : public LongRead {
 public:
  explicit LongHash(V3Read request) : request_(std::move(request)) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    const bool is_hash_kv = request_.kind == V3Read::Kind::kHashKv;
    if (hasher_ == nullptr) {
      const Keyspace& keyspace = context.machine.v3().keyspace();
      const int64_t revision =
          is_hash_kv ? static_cast<const etcdserverpb::HashKVRequest&>(*request_.message).revision() : 0;
      RALLY_RETURN_IF_ERROR(keyspace.check_hash_revision(revision));
      // Members of older releases must give the same number while they share a cluster with this one.
      // A new cluster answers a moment before it has raised its version.
      const StateMachine& machine = context.machine;
      const ClusterVersion next =
          machine.downgrade() ? ClusterVersion::k1 : machine.common_version(context.at.term);
      const bool is_etcds = is_hash_kv && std::max(machine.cluster_version(), next) >= since::kEtcdHashes;
      hasher_ = keyspace.open_hash(revision, is_etcds ? Keyspace::HashKind::kEtcd : Keyspace::HashKind::kSum);
      pinned_ = keyspace.compacted();
      fill_header(*response_.mutable_header(), context.header, keyspace.revision());
    }
    const auto hash = hasher_->next();
    if (!hash) return Progress::kIncomplete;
    response_.set_hash(hash->hash);
    if (is_hash_kv) {  // a HashResponse is the same message without these fields
      response_.set_compact_revision(hash->compacted);
      response_.set_hash_revision(hash->revision);
    }
    out.add(response_.SerializeAsString());
    return Progress::kDone;
  }
  [[nodiscard]] int64_t pinned_revision() const override { return pinned_; }
  [[nodiscard]] size_t bytes_held() const override { return hasher_ ? hasher_->bytes_held() : 0; }

 private:
  const V3Read request_;
  std::unique_ptr<Keyspace::Hasher> hasher_;
  int64_t pinned_ = INT64_MAX;
  etcdserverpb::HashKVResponse response_;
};

class LongListing final : public LongRead, private v2::Listing::Visitor {
 public:
  explicit LongListing(v2::ReadRequest request) : request_(std::move(request)) {}

  Result<Progress> next(const ReadContext& context, mvcc::Pieces& out) override {
    const bool begins = !listing_;
    if (begins) listing_.emplace(context.machine.tree(), request_, context.clock);
    const auto* head = std::get_if<v2::EventPtr>(&listing_->head());
    if (head == nullptr) return Progress::kDone;
    if (begins) json_.enter((*head)->node);
    const auto more = listing_->next(kNodesPerSlice, *this);
    if (!more.is_ok()) return more.status();
    if (!*more) json_.leave((*head)->node);
    out.add(json_.take());
    return *more ? Progress::kIncomplete : Progress::kDone;
  }
  bool restart() override {
    listing_.reset();
    json_ = {};
    return true;
  }
  void fill(Reply& reply, Bytes answer) const override {
    if (const auto* head = std::get_if<v2::EventPtr>(&listing_->head())) {
      reply.body = *head;
      reply.etcd_index = (*head)->etcd_index;
      reply.encoded = std::move(answer);
    } else {
      reply.body = std::get<v2::Error>(listing_->head());
    }
  }

 private:
  static constexpr size_t kNodesPerSlice = 128;
  bool enter(const v2::NodeView& node) override {
    json_.enter(node);
    return json_.size() < Keyspace::kSliceBytes;
  }
  void leave(const v2::NodeView& node) override { json_.leave(node); }

  const v2::ReadRequest request_;
  std::optional<v2::Listing> listing_;
  ListingEncoder json_;
};

}  // namespace

Result<LongRead::Progress> LongReader::next(const ReadContext&, mvcc::Pieces& out) {
  const auto more = reader_->next(out);
  if (!more.is_ok()) return more.status();
  return *more ? Progress::kIncomplete : Progress::kDone;
}

std::unique_ptr<LongRead> make_long_read(V3Read request, size_t part_bytes) {
  if (request.kind == V3Read::Kind::kTxn) return std::make_unique<LongTxn>(std::move(request));
  if (request.kind == V3Read::Kind::kHash || request.kind == V3Read::Kind::kHashKv)
    return std::make_unique<LongHash>(std::move(request));
  return std::make_unique<LongRange>(std::move(request), part_bytes);
}

std::unique_ptr<LongRead> make_long_read(v2::ReadRequest request) {
  return std::make_unique<LongListing>(std::move(request));
}

}  // namespace rallypoint::server
