#include "server/lifecycle/directory/quarantine.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <string_view>
#include <vector>

#include "server/common/obs/logging.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "server/lifecycle/directory/identity.h"
#include "storage/fs/disk_budget.h"

namespace rallypoint::server {
namespace {
constexpr const char* kWayBack = "way-back";
constexpr std::string_view kCopyPrefix = "diverged-";
constexpr std::string_view kKeptPrefix = "retired-";
constexpr size_t kReasonBytesMax = 1000;

/// What a disk must have free for the member to come back beside `copy_bytes` of old data. The cluster's
/// data, of about that size, is there twice for a moment: the snapshot that arrives and the state that is
/// made of it. The rest is for the log.
uint64_t room_needed(uint64_t copy_bytes, const storage::DiskBudget& disk) {
  return 2 * copy_bytes + disk.reserve_bytes() / 2;
}

std::string note_of(const std::string& directory) {
  return directory + "/DIVERGED";
}

/// The copies with one prefix.
struct Copies {
  std::vector<std::string> whole;
  std::string next;            ///< where the content goes
  bool is_unfinished = false;  ///< A crash has cut the last try short, so `next` exists without its note.
};

Result<Copies> copies_in(storage::FileSystem& fs, const std::string& data_dir, std::string_view prefix) {
  auto names = fs.list(data_dir);
  if (!names.is_ok()) return names.status();
  std::vector<uint64_t> numbers;
  for (const std::string& name : *names) {
    uint64_t number = 0;
    const char* const end = name.data() + name.size();
    if (name.starts_with(prefix) && std::from_chars(name.data() + prefix.size(), end, number).ptr == end)
      numbers.push_back(number);
  }
  std::sort(numbers.begin(), numbers.end());
  const auto path = [&](uint64_t number) { return (data_dir + "/").append(prefix) + std::to_string(number); };
  Copies copies{{}, path(1)};
  if (numbers.empty()) return copies;
  const auto is_whole = fs.exists(note_of(path(numbers.back())));
  if (!is_whole.is_ok()) return is_whole.status();
  copies.is_unfinished = !*is_whole;
  copies.next = path(numbers.back() + (*is_whole ? 1 : 0));
  if (copies.is_unfinished) numbers.pop_back();
  for (const uint64_t number : numbers) copies.whole.push_back(path(number));
  return copies;
}

/// Empty if the note can't be read.
std::string reason_noted_in(storage::FileSystem& fs, const std::string& directory) {
  const auto note = fs.open(note_of(directory), storage::FileSystem::Mode::kRead);
  if (!note.is_ok()) return "";
  const auto text = (*note)->read_at(0, kReasonBytesMax);
  return text.is_ok() ? text->substr(0, text->find('\n')) : "";
}

bool means_difference(const std::string& reason) {
  return reason != kOlderCopyReason && reason != kLostWritesReason && reason != kJoinsAnewReason;
}

void log_put_aside(const PutAside& done) {
  if (done.is_kept)
    return log_warning(
        "this member's data may have writes that the cluster which it joins lacks, and was put aside; "
        "'rallypoint snapshot restore' can read it. Remove it when nobody needs it",
        {{"now_in", done.now_in}, {"bytes", done.bytes}, {"free_bytes", done.free_bytes}});
  const std::string cause = means_difference(done.reason)
                                ? "the state here was found to differ from the cluster's"
                                : "the data here cannot be used any more";
  if (done.now_in.empty())
    return log_warning(cause +
                           "; it was removed, as the disk has no room for a copy beside the cluster's data, "
                           "which this member now gets from the leader",
                       {{"why", done.reason}, {"bytes", done.bytes}, {"free_bytes", done.free_bytes}});
  log_warning(cause +
                  "; it was put aside, and this member gets the data from the leader. Older copies were "
                  "removed; remove this one when nobody needs it",
              {{"why", done.reason},
               {"now_in", done.now_in},
               {"bytes", done.bytes},
               {"free_bytes", done.free_bytes}});
}

// The identity first: without it nothing here counts. The note last: until then this begins again.
constexpr std::array kMemberContent = {kIdentityFile,  "wal",      "state",      kLeftOutFile,
                                       kLastCrashFile, kPeersFile, kStoppedFile, "DIVERGED"};

Status move_content(storage::FileSystem& fs, const std::string& data_dir, const std::string& aside) {
  RALLY_RETURN_IF_ERROR(fs.create_directories(aside));
  for (const char* name : kMemberContent) {
    auto there = fs.exists(data_dir + "/" + name);
    if (!there.is_ok()) return there.status();
    if (!*there) continue;
    RALLY_RETURN_IF_ERROR(fs.rename(data_dir + "/" + name, aside + "/" + name));
    RALLY_RETURN_IF_ERROR(fs.sync_directory(aside));
    RALLY_RETURN_IF_ERROR(fs.sync_directory(data_dir));
  }
  return Status::ok();
}

Status remove_content(storage::FileSystem& fs, const std::string& directory) {
  for (const char* name : kMemberContent) RALLY_RETURN_IF_ERROR(fs.remove_all(directory + "/" + name));
  return Status::ok();
}

Status write_reason(storage::FileSystem& fs, const std::string& data_dir, const std::string& reason) {
  // A note that a crash has left empty would mean that the state differs.
  const std::string draft = note_of(data_dir) + ".new";
  RALLY_RETURN_IF_ERROR(fs.remove_all(draft));
  auto file = fs.open(draft, storage::FileSystem::Mode::kCreateOrOpen);
  if (!file.is_ok()) return file.status();
  RALLY_RETURN_IF_ERROR((*file)->write_at(0, reason + "\n"));
  RALLY_RETURN_IF_ERROR((*file)->sync());
  RALLY_RETURN_IF_ERROR(fs.rename(draft, note_of(data_dir)));
  return fs.sync_directory(data_dir);
}

}  // namespace

Result<std::optional<std::string>> quarantine_reason(storage::FileSystem& fs, const std::string& directory) {
  const auto noted = fs.exists(note_of(directory));
  if (!noted.is_ok()) return noted.status();
  return *noted ? std::optional(reason_noted_in(fs, directory)) : std::nullopt;
}

Status remove_quarantine_note(storage::FileSystem& fs, const std::string& data_dir) {
  RALLY_RETURN_IF_ERROR(fs.remove_all(note_of(data_dir)));
  return forget_way_back(fs, data_dir);
}

Result<bool> was_found_to_differ(storage::FileSystem& fs, const std::string& directory) {
  const auto reason = quarantine_reason(fs, directory);
  if (!reason.is_ok()) return reason.status();
  return reason->has_value() && means_difference(**reason);
}

Status leave_quarantine_note(storage::FileSystem& fs, const std::string& data_dir, const std::string& reason,
                             const pb::WayBack& cluster) {
  RALLY_RETURN_IF_ERROR(write_checked_file(fs, data_dir, kWayBack, cluster.SerializeAsString()));
  return write_reason(fs, data_dir, reason);
}

Result<std::optional<PutAside>> put_quarantined_aside(storage::FileSystem& fs, const std::string& data_dir,
                                                      bool may_be_last_copy) {
  auto noted = fs.exists(note_of(data_dir));
  if (!noted.is_ok()) return noted.status();
  if (!*noted) return std::optional<PutAside>();

  auto copies = copies_in(fs, data_dir, kKeptPrefix);
  if (!copies.is_ok()) return copies.status();
  PutAside done;
  done.is_kept = may_be_last_copy || copies->is_unfinished;
  if (!done.is_kept) {
    copies = copies_in(fs, data_dir, kCopyPrefix);
    if (!copies.is_ok()) return copies.status();
    for (const std::string& older : copies->whole) {
      // A copy that a crash had left with data and without its note would be taken for an unfinished one.
      RALLY_RETURN_IF_ERROR(remove_content(fs, older));
      RALLY_RETURN_IF_ERROR(fs.remove_all(older));
    }
  }
  const std::string& aside = copies->next;
  for (const std::string& path : {data_dir + "/wal", data_dir + "/state", aside}) {
    auto bytes = fs.size_of_all(path);
    if (!bytes.is_ok()) return bytes.status();
    done.bytes += *bytes;
  }
  const auto disk = storage::DiskBudget::of(fs, data_dir);
  done.free_bytes = disk.is_known() ? disk.free_bytes : 0;
  done.reason = reason_noted_in(fs, data_dir);

  if (!done.is_kept && disk.free_bytes < room_needed(done.bytes, disk)) {
    RALLY_RETURN_IF_ERROR(fs.remove_all(aside));
    RALLY_RETURN_IF_ERROR(remove_content(fs, data_dir));
    return std::optional(done);
  }
  RALLY_RETURN_IF_ERROR(move_content(fs, data_dir, aside));
  done.now_in = aside;
  return std::optional(done);
}

Status put_aside_if_noted(storage::FileSystem& fs, const std::string& dir, bool may_be_last_copy) {
  const auto done = put_quarantined_aside(fs, dir, may_be_last_copy);
  if (done.is_ok() && *done) log_put_aside(**done);
  return done.status();
}

Result<std::optional<pb::WayBack>> way_back(storage::FileSystem& fs, const std::string& data_dir,
                                            const char* file) {
  auto known = fs.exists(data_dir + "/" + file);
  if (!known.is_ok()) return known.status();
  if (!*known) return std::optional<pb::WayBack>();
  auto bytes = read_checked_file(fs, data_dir, file);
  if (!bytes.is_ok()) return bytes.status();
  pb::WayBack way;
  if (!way.ParseFromString(*bytes)) return Status::data_loss(data_dir + "/" + file + " is malformed");
  return std::optional(std::move(way));
}

Status forget_way_back(storage::FileSystem& fs, const std::string& data_dir) {
  auto known = fs.exists(data_dir + "/" + kWayBack);
  if (!known.is_ok() || !*known) return known.status();
  return fs.remove(data_dir + "/" + kWayBack);
}

Result<std::string> retire_data(storage::FileSystem& fs, const std::string& data_dir) {
  const auto copies = copies_in(fs, data_dir, kKeptPrefix);
  if (!copies.is_ok()) return copies.status();
  const auto names = fs.list(data_dir);
  if (!names.is_ok()) return names.status();
  const bool has_content = std::ranges::find_first_of(*names, kMemberContent) != names->end();
  if (has_content || copies->is_unfinished) {
    RALLY_RETURN_IF_ERROR(move_content(fs, data_dir, copies->next));
    if (reason_noted_in(fs, copies->next).empty())
      RALLY_RETURN_IF_ERROR(write_reason(fs, copies->next, kJoinsAnewReason));
  }
  RALLY_RETURN_IF_ERROR(fs.remove_all(data_dir + "/" + kWayBack));
  return has_content || copies->is_unfinished ? copies->next : "";
}

}  // namespace rallypoint::server
