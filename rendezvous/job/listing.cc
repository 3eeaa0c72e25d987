#include "rendezvous/job/listing.h"

#include <google/protobuf/io/coded_stream.h>

#include <array>
#include <cstdint>

namespace rallypoint::rendezvous {
namespace {

/// What a row takes in memory besides its strings.
constexpr size_t kListedRowOverhead = 128;
/// Field 1, length-delimited.
constexpr uint8_t kListedRowTag = 1 << 3 | 2;

void append_listed_row(const google::protobuf::MessageLite& row, std::string& out) {
  std::array<uint8_t, 6> prefix{kListedRowTag};
  const auto size = static_cast<uint32_t>(row.ByteSizeLong());
  out.append(prefix.data(), google::protobuf::io::CodedOutputStream::WriteVarint32ToArray(size, &prefix[1]));
  row.AppendToString(&out);
}

}  // namespace

void Listing::add(std::shared_ptr<const google::protobuf::MessageLite> row, size_t payload_bytes) {
  rows_.push_back({std::move(row), payload_bytes + kListedRowOverhead});
  bytes_held_ += rows_.back().bytes;
}

std::string Listing::take(size_t bytes) {
  std::string out;
  for (; !rows_.empty() && out.size() < bytes; rows_.pop_front()) {
    append_listed_row(*rows_.front().message, out);
    bytes_held_ -= rows_.front().bytes;
  }
  if (out.size() >= bytes) return out;
  const size_t before = out.size();
  out.append(rest_, rest_taken_, bytes - before);
  rest_taken_ += out.size() - before;
  if (rest_taken_ == rest_.size()) {
    std::string().swap(rest_);
    rest_taken_ = bytes_held_ = 0;
  }
  return out;
}

}  // namespace rallypoint::rendezvous
