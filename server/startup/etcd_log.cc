#include "server/startup/etcd_log.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <charconv>
#include <functional>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/byte_order.h"

namespace rallypoint::server {
namespace {

using google::protobuf::internal::WireFormatLite;

// A segment is named SEQUENCE-INDEX.wal, both of 16 hexadecimal digits, and consists of
//   size:u64 record, and padding     little-endian; 0 = the end; byte 7 of the size is 0x80 + bytes of
//   padding
// with messages that are defined in etcd's server/storage/wal/walpb/record.proto, raft/raftpb/raft.proto and
// api/etcdserverpb/raft_internal.proto.
constexpr size_t kNameBytes = 16 + 1 + 16 + 4, kSizeBytes = 8;
constexpr int kRecordType = 1, kRecordData = 3;
constexpr uint64_t kIsEntry = 2, kIsHardState = 3;
constexpr int kEntryType = 1, kEntryIndex = 3, kEntryData = 4;
constexpr uint64_t kIsConfChange = 1;
constexpr int kConfChangeContext = 4, kHardStateTerm = 1;
/// What etcdutl writes is far shorter than this. The rest of its segment is zeros.
constexpr size_t kUnusedLogBytesMax = 1 << 20;
/// Put to lease revoke. Requests of the v2 API have these numbers, too, but no header.
constexpr int kFirstWrite = 4, kLastWrite = 9, kHeader = 100;

/// Of a field: its number, and its value if that is a number, or its bytes.
using FieldSeen = std::function<void(int field, uint64_t number, std::string_view bytes)>;

/// Stops at the first malformed field.
void for_each_field(std::string_view message, const FieldSeen& seen) {
  google::protobuf::io::CodedInputStream in(reinterpret_cast<const uint8_t*>(message.data()),
                                            static_cast<int>(message.size()));
  for (uint32_t tag = in.ReadTag(); tag != 0; tag = in.ReadTag()) {
    const int field = WireFormatLite::GetTagFieldNumber(tag);
    uint64_t number = 0;
    if (WireFormatLite::GetTagWireType(tag) == WireFormatLite::WIRETYPE_VARINT) {
      if (!in.ReadVarint64(&number)) return;
      seen(field, number, {});
    } else if (WireFormatLite::GetTagWireType(tag) == WireFormatLite::WIRETYPE_LENGTH_DELIMITED) {
      if (!in.ReadVarint64(&number)) return;
      const auto at = static_cast<size_t>(in.CurrentPosition());
      if (number > message.size() - at || !in.Skip(static_cast<int>(number))) return;
      seen(field, 0, message.substr(at, number));
    } else if (!WireFormatLite::SkipField(&in, tag)) {
      return;
    }
  }
}

bool is_write(std::string_view request) {
  bool writes = false, has_header = false;
  for_each_field(request, [&](int field, uint64_t /*number*/, std::string_view /*bytes*/) {
    writes |= kFirstWrite <= field && field <= kLastWrite;
    has_header |= field == kHeader;
  });
  return writes && has_header;
}

/// Stops at the end of the log, or at a record that is cut.
void for_each_record(std::string_view segment,
                     const std::function<void(uint64_t type, std::string_view data)>& seen) {
  while (segment.size() >= kSizeBytes) {
    auto size = little_endian_at<uint64_t>(segment);
    const uint64_t padding = size >> 63 != 0 ? size >> 56 & 7 : 0;
    size &= (uint64_t{1} << 56) - 1;
    segment.remove_prefix(kSizeBytes);
    if (size == 0 || size > segment.size()) return;
    uint64_t type = 0;
    std::string_view data;
    for_each_field(segment.substr(0, size), [&](int field, uint64_t number, std::string_view bytes) {
      if (field == kRecordType) type = number;
      if (field == kRecordData) data = bytes;
    });
    segment.remove_prefix(std::min<uint64_t>(size + padding, segment.size()));
    seen(type, data);
  }
}

/// Adds the index of each write behind `behind`. Entries that took the place of others come later.
void find_writes(std::string_view segment, uint64_t behind, std::vector<uint64_t>& writes) {
  for_each_record(segment, [&](uint64_t type, std::string_view entry) {
    if (type != kIsEntry) return;
    uint64_t index = 0, entry_type = 0;
    std::string_view request;
    for_each_field(entry, [&](int field, uint64_t number, std::string_view bytes) {
      if (field == kEntryType) entry_type = number;
      if (field == kEntryIndex) index = number;
      if (field == kEntryData) request = bytes;
    });
    while (!writes.empty() && writes.back() >= index) writes.pop_back();
    if (index > behind && entry_type == 0 && is_write(request)) writes.push_back(index);
  });
}

/// Returns the number and the bytes of one field.
std::pair<uint64_t, std::string_view> field_of_message(std::string_view message, int wanted) {
  std::pair<uint64_t, std::string_view> found;
  for_each_field(message, [&](int field, uint64_t number, std::string_view bytes) {
    if (field == wanted) found = {number, bytes};
  });
  return found;
}

}  // namespace

Result<uint64_t> count_etcd_writes(storage::FileSystem& fs, const std::string& directory, uint64_t behind) {
  auto names = fs.list(directory);
  if (!names.is_ok()) return names.status();
  std::erase_if(*names,
                [](const std::string& name) { return name.size() != kNameBytes || !name.ends_with(".wal"); });
  std::sort(names->begin(), names->end());
  std::vector<uint64_t> writes;
  for (size_t i = 0; i < names->size(); ++i) {
    // Nothing but earlier entries, if the next segment begins so early.
    uint64_t next = 0;
    if (i + 1 < names->size()) {
      const std::string& name = (*names)[i + 1];
      std::from_chars(name.data() + 17, name.data() + 33, next, 16);
      if (next <= behind + 1) continue;
    }
    auto file = fs.open(directory + "/" + (*names)[i], storage::FileSystem::Mode::kRead);
    if (!file.is_ok()) return file.status();
    const auto size = (*file)->size();
    if (!size.is_ok()) return size.status();
    const auto bytes = (*file)->read_at(0, *size);
    if (!bytes.is_ok()) return bytes.status();
    find_writes(*bytes, behind, writes);
  }
  return writes.size();
}

std::vector<std::string> members_of_unused_etcd_log(storage::FileSystem& fs, const std::string& directory) {
  const auto file =
      fs.open(directory + "/0000000000000000-0000000000000000.wal", storage::FileSystem::Mode::kRead);
  const Result<std::string> segment = file.is_ok() ? (*file)->read_at(0, kUnusedLogBytesMax) : file.status();
  if (!segment.is_ok()) return {};
  std::vector<std::string> members;
  uint64_t term = 0;
  bool has_other_entry = false;
  for_each_record(*segment, [&](uint64_t type, std::string_view data) {
    if (type == kIsHardState) term = field_of_message(data, kHardStateTerm).first;
    if (type != kIsEntry) return;
    has_other_entry |= field_of_message(data, kEntryType).first != kIsConfChange;
    members.emplace_back(
        field_of_message(field_of_message(data, kEntryData).second, kConfChangeContext).second);
  });
  if (term != 1 || has_other_entry) members.clear();
  return members;
}

}  // namespace rallypoint::server
