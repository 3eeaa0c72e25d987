#include "storage/etcd_files/etcd_log.h"

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/wire_format_lite.h>

#include <algorithm>
#include <charconv>
#include <chrono>
#include <filesystem>
#include <functional>
#include <string_view>
#include <utility>
#include <vector>

#include "raft/base/byte_order.h"
#include "raft/base/crc32c.h"
#include "storage/backup/etcd_schema.h"

namespace rallypoint::storage {
namespace {

using google::protobuf::internal::WireFormatLite;

// A segment is named SEQUENCE-INDEX.wal, both of 16 hexadecimal digits, and consists of
//   size:u64 record, and padding     little-endian; 0 = the end; byte 7 of the size is 0x80 + bytes of
//   padding
// with messages that are defined in etcd's server/storage/wal/walpb/record.proto, raft/raftpb/raft.proto and
// api/etcdserverpb/{etcdserver,raft_internal}.proto. A file TERM-INDEX.snap is a message of
// server/etcdserver/api/snap/snappb/snap.proto.
constexpr size_t kEtcdSegmentNameBytes = 16 + 1 + 16 + 4, kSizeBytes = 8;
constexpr int kRecordType = 1, kRecordCrc = 2, kRecordData = 3;
constexpr uint64_t kIsMetadata = 1, kIsEntry = 2, kIsHardState = 3, kIsCrc = 4, kIsSnapshot = 5;
constexpr int kEntryType = 1, kEntryTerm = 2, kEntryIndex = 3, kEntryData = 4;
constexpr uint64_t kIsConfChange = 1;
constexpr int kConfChangeType = 2, kConfChangeMember = 3, kConfChangeContext = 4;
constexpr uint64_t kAddsVoter = 0, kRemovesMember = 1;
constexpr int kHardStateTerm = 1, kHardStateCommit = 3, kMetadataMember = 1, kMetadataCluster = 2;
constexpr int kNotedIndex = 1, kNotedTerm = 2, kNotedConfState = 3, kConfStateVoter = 1;
constexpr int kSnapFileCrc = 1, kSnapFileData = 2, kSnapStore = 1, kSnapMeta = 2;
constexpr int kSnapMetaConfState = 1, kSnapMetaIndex = 2;
/// What etcdutl writes is far shorter than this. The rest of its segment is zeros.
constexpr size_t kUnusedLogBytesMax = 1 << 20;
/// Put to lease revoke. Requests of the v2 API have these numbers, too, but no header.
constexpr int kFirstWrite = 4, kLastWrite = 9, kHeader = 100;
/// The requests that change users, roles or the switch of authentication.
constexpr int kAuthWrites[] = {1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204};
constexpr int kPutRequest = 4, kPutLease = 3, kPutIgnoresValue = 5, kPutIgnoresLease = 6;
/// The fields of a v2 request. A request of the v3 API may hold one in place of the method.
enum EtcdV2Field : uint8_t {
  kV2Method = 2,
  kV2Path = 3,
  kV2Value = 4,
  kV2IsDirectory = 5,
  kV2PreviousValue = 6,
  kV2PreviousIndex = 7,
  kV2MustExist = 8,
  kV2Expires = 9,
  kV2IsRecursive = 12,
  kV2Sent = 15,
  kV2IsRefresh = 17,
};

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
    writes |= (kFirstWrite <= field && field <= kLastWrite) || std::ranges::count(kAuthWrites, field) != 0;
    has_header |= field == kHeader;
  });
  return writes && has_header;
}

enum class EtcdSegmentEnd : uint8_t { kWhole, kTorn, kDamaged };

/// A write that a power loss has torn leaves a sector of the record as it was allocated, full of zeros.
bool has_unwritten_sector(std::string_view segment, size_t begin, size_t end) {
  constexpr size_t kSectorBytes = 512;
  for (size_t next = 0; begin < end; begin = next) {
    next = std::min(end, (begin / kSectorBytes + 1) * kSectorBytes);
    if (segment.substr(begin, next - begin).find_first_not_of('\0') == std::string_view::npos) return true;
  }
  return false;
}

/// Stops before the first record that is cut or has a wrong checksum. Each checksum continues the one before,
/// also across segments. `crc` is the last one, or nothing if the previous segment was not read.
EtcdSegmentEnd for_each_record(std::string_view segment, std::optional<uint32_t>& crc,
                               const std::function<void(uint64_t type, std::string_view data)>& seen) {
  for (size_t at = 0; at + kSizeBytes <= segment.size();) {
    auto size = little_endian_at<uint64_t>(segment.substr(at));
    const uint64_t padding = size >> 63 != 0 ? size >> 56 & 7 : 0;
    size &= (uint64_t{1} << 56) - 1;
    at += kSizeBytes;
    if (size == 0) break;
    if (size > segment.size() - at) return EtcdSegmentEnd::kTorn;
    uint64_t type = 0, stored = 0;
    std::string_view data;
    for_each_field(segment.substr(at, size), [&](int field, uint64_t number, std::string_view bytes) {
      if (field == kRecordType) type = number;
      if (field == kRecordCrc) stored = number;
      if (field == kRecordData) data = bytes;
    });
    const size_t end = std::min<uint64_t>(at + size + padding, segment.size());
    if (type == kIsCrc && !crc) crc = static_cast<uint32_t>(stored);
    crc = crc32c(crc.value_or(0), data);
    if (*crc != stored)
      return has_unwritten_sector(segment, at, end) ? EtcdSegmentEnd::kTorn : EtcdSegmentEnd::kDamaged;
    seen(type, data);
    at = end;
  }
  return EtcdSegmentEnd::kWhole;
}

/// Returns the number and the bytes of one field.
std::pair<uint64_t, std::string_view> field_of_message(std::string_view message, int wanted) {
  std::pair<uint64_t, std::string_view> found;
  for_each_field(message, [&](int field, uint64_t number, std::string_view bytes) {
    if (field == wanted) found = {number, bytes};
  });
  return found;
}

bool is_plain_put(std::string_view request) {
  const std::string_view put = field_of_message(request, kPutRequest).second;
  return !put.empty() && field_of_message(put, kPutLease).first == 0 &&
         field_of_message(put, kPutIgnoresValue).first == 0 &&
         field_of_message(put, kPutIgnoresLease).first == 0;
}

std::optional<EtcdV2Request> parse_v2_write(std::string_view message) {
  EtcdV2Request request;
  for_each_field(message, [&](int field, uint64_t number, std::string_view bytes) {
    if (field == kV2Method) request.method = bytes;
    if (field == kV2Path) request.path = bytes;
    if (field == kV2Value) request.value = bytes;
    if (field == kV2IsDirectory) request.is_directory = number != 0;
    if (field == kV2PreviousValue) request.previous_value = bytes;
    if (field == kV2PreviousIndex) request.has_previous_index = number != 0;
    if (field == kV2MustExist) request.must_exist = number != 0;
    if (field == kV2Expires) request.expires_unix_ns = static_cast<int64_t>(number);
    if (field == kV2IsRecursive) request.is_recursive = number != 0;
    if (field == kV2Sent) request.sent_unix_ns = static_cast<int64_t>(number);
    if (field == kV2IsRefresh) request.is_refresh = number != 0;
  });
  for (const char* method : {"PUT", "POST", "DELETE", "SYNC"})
    if (request.method == method) return request;
  return std::nullopt;
}

std::vector<uint64_t> voters_of_conf_state(std::string_view conf_state) {
  std::vector<uint64_t> voters;
  for_each_field(conf_state, [&](int field, uint64_t number, std::string_view /*bytes*/) {
    if (field == kConfStateVoter) voters.push_back(number);
  });
  return voters;
}

/// etcd publishes with a v2 request up to release 3.5.
bool publishes_member(std::string_view request, uint64_t member) {
  constexpr int kSetsAttributes = 1301, kAttributesMember = 1;
  constexpr std::string_view kMembers = "/0/members/";
  uint64_t named =
      field_of_message(field_of_message(request, kSetsAttributes).second, kAttributesMember).first;
  if (const std::string_view path = field_of_message(request, kV2Path).second; path.starts_with(kMembers))
    std::from_chars(path.data() + kMembers.size(), path.data() + path.size(), named, 16);
  return named == member;
}

void add_etcd_entry(std::string_view entry, uint64_t behind, EtcdLog& log) {
  const uint64_t index = log.last_index = field_of_message(entry, kEntryIndex).first;
  log.last_term = field_of_message(entry, kEntryTerm).first;
  // Entries that took the place of others come later.
  const auto drop_replaced = [&](auto& list) {
    while (!list.empty() && list.back().index >= index) list.pop_back();
  };
  drop_replaced(log.writes);
  drop_replaced(log.voter_changes);
  drop_replaced(log.v2_entries);
  const std::string_view data = field_of_message(entry, kEntryData).second;
  log.has_started_in_last_segment = log.has_started_in_last_segment || publishes_member(data, log.member_id);
  if (index <= behind) return;
  if (field_of_message(entry, kEntryType).first == kIsConfChange) {
    const uint64_t type = field_of_message(data, kConfChangeType).first;
    if (type == kAddsVoter || type == kRemovesMember)
      log.voter_changes.push_back(
          {index, field_of_message(data, kConfChangeMember).first, type == kAddsVoter});
  } else if (is_write(data)) {
    log.writes.push_back({index, is_plain_put(data)});
  } else {
    std::optional<EtcdV2Request> request = parse_v2_write(data);
    if (!request) request = parse_v2_write(field_of_message(data, kV2Method).second);
    if (request) log.v2_entries.push_back({index, std::move(*request)});
  }
}

void add_etcd_record(uint64_t type, std::string_view data, uint64_t behind, EtcdLog& log) {
  if (type == kIsEntry) add_etcd_entry(data, behind, log);
  if (type == kIsHardState) log.commit = field_of_message(data, kHardStateCommit).first;
  if (type == kIsMetadata) {
    log.member_id = field_of_message(data, kMetadataMember).first;
    log.cluster_id = field_of_message(data, kMetadataCluster).first;
  }
  if (type != kIsSnapshot) return;
  const uint64_t index = field_of_message(data, kNotedIndex).first;
  if (index > log.snapshot.index)
    log.snapshot = {index, voters_of_conf_state(field_of_message(data, kNotedConfState).second), {}};
  if (index > log.last_index) {
    log.last_index = index;
    log.last_term = field_of_message(data, kNotedTerm).first;
  }
}

Result<std::string> read_etcds_file(FileSystem& fs, const std::string& path) {
  const auto file = fs.open(path, FileSystem::Mode::kRead);
  if (!file.is_ok()) return file.status();
  const auto size = (*file)->size();
  return size.is_ok() ? (*file)->read_at(0, *size) : size.status();
}

bool is_etcd_segment(const std::string& name) {
  return name.size() == kEtcdSegmentNameBytes && name.ends_with(".wal");
}

/// A stop removes the spare segment from the folder, and then flushes the last segment.
bool was_changed_at_the_end(const std::string& directory, const std::string& last_segment) {
  constexpr std::chrono::seconds kFlushWithin(1);
  std::error_code error;
  const auto written = std::filesystem::last_write_time(directory + "/" + last_segment, error);
  return !error && std::filesystem::last_write_time(directory, error) + kFlushWithin >= written;
}

}  // namespace

bool has_etcd_log(FileSystem& fs, const std::string& directory) {
  const auto names = fs.list(directory);
  return names.is_ok() && std::ranges::any_of(*names, is_etcd_segment);
}

Result<EtcdLog> read_etcd_log(FileSystem& fs, const std::string& directory, uint64_t behind) {
  auto names = fs.list(directory);
  if (!names.is_ok()) return names.status();
  EtcdLog log;
  const bool has_first_spare = std::ranges::count(*names, "0.tmp") != 0;
  const bool has_second_spare = std::ranges::count(*names, "1.tmp") != 0;
  std::erase_if(*names, std::not_fn(is_etcd_segment));
  std::sort(names->begin(), names->end());
  std::optional<uint32_t> crc;
  for (size_t i = 0; i < names->size(); ++i) {
    // Nothing but earlier entries, if the next segment begins so early.
    uint64_t next = 0;
    if (i + 1 < names->size()) {
      const std::string& name = (*names)[i + 1];
      std::from_chars(name.data() + 17, name.data() + 33, next, 16);
      if (next <= behind) continue;
    }
    const std::string path = directory + "/" + (*names)[i];
    const Result<std::string> segment = read_etcds_file(fs, path);
    if (!segment.is_ok()) return segment.status();
    log.has_started_in_last_segment = false;
    const EtcdSegmentEnd end = for_each_record(*segment, crc, [&](uint64_t type, std::string_view data) {
      add_etcd_record(type, data, behind, log);
    });
    if (end == EtcdSegmentEnd::kDamaged || (end == EtcdSegmentEnd::kTorn && i + 1 < names->size()))
      return Status::data_loss(path +
                               " is damaged, so it may hide writes that etcd's database lacks. To go on "
                               "without them, copy snap/db to another folder and restore that copy");
  }
  // Each run begins with 0.tmp, and changes the name with each new segment (etcd's wal/file_pipeline.go). So
  // a run that fills no segment leaves the 1.tmp of an earlier kill.
  const bool is_second_old =
      log.has_started_in_last_segment && was_changed_at_the_end(directory, names->back());
  log.has_spare_segment = has_first_spare || (has_second_spare && !is_second_old);
  return log;
}

Result<EtcdSnapshot> read_etcd_snapshot(FileSystem& fs, const std::string& directory) {
  auto names = fs.list(directory);
  if (!names.is_ok()) return names.status();
  std::erase_if(*names, [](const std::string& name) { return !name.ends_with(".snap"); });
  if (names->empty()) return EtcdSnapshot();
  const std::string path = directory + "/" + names->back();
  const Result<std::string> file = read_etcds_file(fs, path);
  if (!file.is_ok()) return file.status();
  const std::string_view snapshot = field_of_message(*file, kSnapFileData).second;
  if (snapshot.empty() || crc32c(0, snapshot) != field_of_message(*file, kSnapFileCrc).first)
    return Status::data_loss(path + " is damaged");
  const std::string_view meta = field_of_message(snapshot, kSnapMeta).second;
  return EtcdSnapshot{field_of_message(meta, kSnapMetaIndex).first,
                      voters_of_conf_state(field_of_message(meta, kSnapMetaConfState).second),
                      std::string(field_of_message(snapshot, kSnapStore).second)};
}

Result<EtcdSavedIndex> read_saved_index(const EtcdDatabase& database) {
  namespace names = etcd_schema;
  EtcdSavedIndex saved;
  RALLY_RETURN_IF_ERROR(database.scan(names::kMeta, [&](std::string_view key, std::string_view value) {
    if (key == names::kApplied && value.size() == 8) saved.index = big_endian_at<uint64_t>(value);
    saved.counts_all_entries |= key == "term";  // etcd 3.5 has added it.
    return Status::ok();
  }));
  RALLY_RETURN_IF_ERROR(database.scan(names::kAuth, [&](std::string_view key, std::string_view value) {
    saved.has_auth |= key == names::kAuthEnabled && value == "\1";
    return Status::ok();
  }));
  return saved;
}

EtcdProgress progress_of_etcd(const EtcdLog& log, const EtcdSavedIndex& saved) {
  // When etcd stops, it applies all that its log notes as committed. A copy may lack the spare segment.
  const bool lacks_write = std::ranges::any_of(log.writes, [&](const EtcdLog::Write& write) {
    return saved.index < write.index && write.index <= log.commit &&
           (saved.counts_all_entries || (write.is_plain_put && !saved.has_auth));
  });
  // The leader has sent a database, which is not in its place yet.
  const bool lacks_snapshot = log.snapshot.index > saved.index;
  EtcdProgress progress{.was_killed = log.has_spare_segment || lacks_write || lacks_snapshot};
  progress.applied = progress.was_killed ? saved.index : std::max(saved.index, log.commit);
  if (lacks_snapshot) progress.last_write = log.snapshot.index;
  for (const EtcdLog::Write& write : log.writes) {
    if (write.index <= progress.applied) {
      progress.last_applied_write = write.index;
      continue;
    }
    ++progress.later_writes;
    progress.last_write = std::max(progress.last_write, write.index);
  }
  return progress;
}

std::vector<std::string> members_of_unused_etcd_log(FileSystem& fs, const std::string& directory) {
  const auto file = fs.open(directory + "/0000000000000000-0000000000000000.wal", FileSystem::Mode::kRead);
  const Result<std::string> segment = file.is_ok() ? (*file)->read_at(0, kUnusedLogBytesMax) : file.status();
  if (!segment.is_ok()) return {};
  std::vector<std::string> members;
  uint64_t term = 0;
  bool has_other_entry = false;
  std::optional<uint32_t> crc;
  for_each_record(*segment, crc, [&](uint64_t type, std::string_view data) {
    if (type == kIsHardState) term = field_of_message(data, kHardStateTerm).first;
    if (type != kIsEntry) return;
    has_other_entry |= field_of_message(data, kEntryType).first != kIsConfChange;
    members.emplace_back(
        field_of_message(field_of_message(data, kEntryData).second, kConfChangeContext).second);
  });
  if (term != 1 || has_other_entry) members.clear();
  return members;
}

}  // namespace rallypoint::storage
