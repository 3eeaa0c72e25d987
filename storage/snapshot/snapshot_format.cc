#include "storage/snapshot/snapshot_format.h"

#include <bit>
#include <cstring>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "raft/base/crc32c.h"

namespace rallypoint::storage::snapshot_format {
namespace {

constexpr std::string_view kHeadMagic = "RALLYSNP";
constexpr std::string_view kFootMagic = "RALLYEND";

}  // namespace

std::string encode_head(const SnapshotPoint& point) {
  RALLY_CHECK(point.membership.size() <= kMembershipBytesMax, "membership_bytes", point.membership.size());
  std::string head(kHeadMagic);
  append_little_endian(head, kSnapshotVersion);
  append_little_endian(head, static_cast<uint32_t>(point.membership.size()));
  append_little_endian(head, point.term.value());
  append_little_endian(head, point.index.value());
  head += point.membership;
  append_little_endian(head, crc32c(0, head));
  return head;
}

Result<size_t> head_bytes(std::string_view fixed) {
  if (fixed.size() < kHeadFixedBytes || !fixed.starts_with(kHeadMagic)) {
    return Status::data_loss("this is not the beginning of a snapshot");
  }
  const auto version = little_endian_at<uint32_t>(fixed, 8);
  if (version != kSnapshotVersion) {
    return Status::failed_precondition("snapshot format version " + std::to_string(version) +
                                       ", this build knows version " + std::to_string(kSnapshotVersion));
  }
  const auto membership_bytes = little_endian_at<uint32_t>(fixed, 12);
  if (membership_bytes > kMembershipBytesMax)
    return Status::data_loss("the head's membership is impossibly large");
  return kHeadFixedBytes + membership_bytes + 4;
}

Result<SnapshotPoint> decode_head(std::string_view head) {
  const auto expected = head_bytes(head);
  if (!expected.is_ok()) return expected.status();
  if (head.size() != *expected) return Status::data_loss("the head is cut short");
  const size_t summed = head.size() - 4;
  if (crc32c(0, head.substr(0, summed)) != little_endian_at<uint32_t>(head, summed)) {
    return Status::data_loss("the head's checksum is wrong");
  }
  SnapshotPoint point;
  point.term = Term(little_endian_at<uint64_t>(head, 16));
  point.index = Index(little_endian_at<uint64_t>(head, 24));
  point.membership = std::string(head.substr(kHeadFixedBytes, summed - kHeadFixedBytes));
  return point;
}

uint32_t block_crc(const BlockHead& head, std::string_view body) {
  std::string counts;
  append_little_endian(counts, head.body_bytes);
  append_little_endian(counts, head.rows);
  return crc32c(crc32c(0, counts), body);
}

std::string encode_block_head(std::string_view body, uint32_t rows) {
  RALLY_CHECK(!body.empty() && body.size() <= kBlockBytesMax, "body_bytes", body.size());
  const BlockHead head{static_cast<uint32_t>(body.size()), rows, 0};
  std::string out;
  append_little_endian(out, head.body_bytes);
  append_little_endian(out, head.rows);
  append_little_endian(out, block_crc(head, body));
  return out;
}

BlockHead decode_block_head(std::string_view bytes) {
  return {little_endian_at<uint32_t>(bytes, 0), little_endian_at<uint32_t>(bytes, 4), little_endian_at<uint32_t>(bytes, 8)};
}

uint32_t add_to_total(uint32_t total, uint32_t crc) {
  std::string bytes;
  append_little_endian(bytes, crc);
  return crc32c(total, bytes);
}

void append_row(std::string& body, std::string_view key, std::string_view value) {
  append_little_endian(body, static_cast<uint32_t>(key.size()));
  append_little_endian(body, static_cast<uint32_t>(value.size()));
  body += key;
  body += value;
}

std::optional<Row> take_row(std::string_view& body) {
  if (body.size() < 8) return std::nullopt;
  const auto key_bytes = little_endian_at<uint32_t>(body, 0);
  const auto value_bytes = little_endian_at<uint32_t>(body, 4);
  if (uint64_t{key_bytes} + value_bytes > body.size() - 8) return std::nullopt;
  const Row row{body.substr(8, key_bytes), body.substr(8 + size_t{key_bytes}, value_bytes)};
  body.remove_prefix(8 + size_t{key_bytes} + value_bytes);
  return row;
}

std::string encode_foot(const Foot& foot) {
  std::string out;
  append_little_endian(out, uint32_t{0});
  append_little_endian(out, foot.rows);
  append_little_endian(out, foot.bytes);
  append_little_endian(out, foot.total);
  append_little_endian(out, crc32c(0, out));
  out += kFootMagic;
  return out;
}

Result<Foot> decode_foot(std::string_view bytes) {
  if (bytes.size() != kFootBytes || !bytes.ends_with(kFootMagic)) {
    return Status::data_loss("the end is missing: the snapshot is cut short");
  }
  if (little_endian_at<uint32_t>(bytes, 0) != 0 ||
      crc32c(0, bytes.substr(0, 24)) != little_endian_at<uint32_t>(bytes, 24)) {
    return Status::data_loss("the foot's checksum is wrong");
  }
  return Foot{little_endian_at<uint64_t>(bytes, 4), little_endian_at<uint64_t>(bytes, 12), little_endian_at<uint32_t>(bytes, 20)};
}

}  // namespace rallypoint::storage::snapshot_format
