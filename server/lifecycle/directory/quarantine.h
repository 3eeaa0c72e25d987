// Quarantine: what becomes of data that a member must not use again. If its state differs from the cluster's
// (server/coordination/digest_checker.h) or was rolled back, the node leaves a note and stops. The data stays in place until a leader offers a
// replacement (server/lifecycle/founding/hold.h). Then it is put aside, for whoever wants to see what happened, and the member comes back as a learner.
//
// Of data that its own cluster replaces, one copy is kept, the newest, and none if the disk has no room for it beside the cluster's data: a
// member that differs again and again must not fill its disk. Data that another cluster replaces may be the last copy, and is never deleted.
//
// Whatever its options say, it never founds a cluster again: it keeps who it is and where the others are.
//
//   <data-dir>/DIVERGED              the note, with the reason
//   <data-dir>/way-back              pb::WayBack, until the member has a new identity
//   <data-dir>/diverged-<n>/         what was put aside the n-th time
//   <data-dir>/retired-<n>/          the same, if it may be the last copy
#pragma once

#include <optional>
#include <string>

#include "raft/base/status.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

// With these reasons, the data is outdated but sound.
inline constexpr const char* kOlderCopyReason = "the data directory is an older copy: it lacks entries that this member has acknowledged";
inline constexpr const char* kLostWritesReason = "the cluster has lost writes that this member has, as when the volumes of a majority are rolled back";
inline constexpr const char* kJoinsAnewReason = "the member had left its cluster, and joins anew";
/// The first line of the note, if there is one.
Result<std::optional<std::string>> quarantine_reason(storage::FileSystem& fs, const std::string& directory);
/// Removes the note and the way back, so that the data counts again.
Status remove_quarantine_note(storage::FileSystem& fs, const std::string& data_dir);
/// True if the directory, which may be one that was put aside, has a note with any other reason.
Result<bool> was_found_to_differ(storage::FileSystem& fs, const std::string& directory);

/// Leaves the note; durable when it returns OK. `cluster`: where this member belongs.
Status leave_quarantine_note(storage::FileSystem& fs, const std::string& data_dir, const std::string& reason, const pb::WayBack& cluster);
struct PutAside {
  std::string now_in;           ///< the directory; empty: there was no room, so the content was removed
  uint64_t bytes = 0;           ///< of the content
  uint64_t free_bytes = 0;      ///< of the disk, before anything else is written
  std::string reason;           ///< the note
  bool is_kept = false;         ///< Only the operator deletes it.
};
/// If there is a note: puts the content aside, and removes older copies. Finishes what a crash left half done.
Result<std::optional<PutAside>> put_quarantined_aside(storage::FileSystem& fs, const std::string& data_dir, bool may_be_last_copy = false);
/// The same, and logs what it has done.
Status put_aside_if_noted(storage::FileSystem& fs, const std::string& data_dir, bool may_be_last_copy = false);
/// For an operator who replaces the data: moves it to retired-<n>/, and forgets its cluster. Returns that folder, or "" if there was no data.
/// The caller must repeat it after a crash.
Result<std::string> retire_data(storage::FileSystem& fs, const std::string& data_dir);

/// Where the member belongs whose data was put aside, if it has no new identity yet.
Result<std::optional<pb::WayBack>> way_back(storage::FileSystem& fs, const std::string& data_dir, const char* file = "way-back");
/// It has one now, durably.
Status forget_way_back(storage::FileSystem& fs, const std::string& data_dir);

}  // namespace rallypoint::server
