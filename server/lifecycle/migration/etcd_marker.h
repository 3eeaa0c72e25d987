// The marker is a folder member/ in which snap/db is no database. etcd 3.4 to 3.7 then stop before they
// change a file. Without it, an etcd that returns by accident serves old keys or none.
//
// Start scripts for etcd take a member for empty unless snap/db is a file and wal/ exists, and backup jobs
// copy that file. So from cluster version 9 on, snap/db is a link to a file that nobody can read. At version
// 8, and on a machine without such a file, it is a text. Before that and with --compat=0.4, it is a
// directory. The running member records the form in `etcd-marker-form`, so commands and the next start know
// it too. A start script would undo acknowledged writes. So a cluster that will begin with version 8 or later
// has a file before its first write, and only a downgrade or a peer of an older release brings the directory
// back. etcd would begin anew on an empty or absent snap/db, so each form is complete before it takes that
// name.
//
// The file `etcd-marker` records the stage. Directories of earlier releases have no such file.
//
//   none --(founds or joins)--> due --(marked)--> stands --(a restored member/ replaces it)--> restoring
//     |                         ^ ^                 |                                              |
//     |   (cluster version 7)   | +-----------------|----------------(imported)--------------------+
//     +--------------------> deferred <-------------+
//       (beside an older release)      (downgrade)
//
// Only `stands` lets a restored member/ replace the member's data. So that stage is written last and ends
// first. Each function can be repeated after a crash. They block, and the object has no state of its own.
#pragma once

#include <cstdint>
#include <string>

#include "raft/base/cluster_version.h"
#include "server/lifecycle/migration/etcd_layout.h"

namespace rallypoint::server {

class EtcdMarker {
 public:
  enum class Stage : uint8_t { kNone, kDeferred, kDue, kStands, kRestoring };

  /// The arguments must outlive this object.
  EtcdMarker(const Options& options, storage::FileSystem& fs) : options_(options), fs_(fs) {}

  /// False with --compat=0.3 or earlier, and for an embedded member.
  [[nodiscard]] bool is_enabled() const;
  /// A damaged record counts as kDue.
  [[nodiscard]] Stage stage() const;
  Status record(Stage next);
  /// True if the stage is kStands, and the marker was at this path. A member with --data-dir does not mark
  /// NAME.etcd.
  [[nodiscard]] bool has_stood_at(const std::string& member) const;

  // A member calls these three. They log their failures, because it serves without the marker too.
  /// Call it before the directory gets a new identity.
  void plan(bool has_older_peer, bool allows_file);
  /// Marks the directory of a member if that is due, or if its marker is missing.
  void maintain();
  /// Gives the marker the form of this version, or defers it. A file stays unless an older release is
  /// expected, because the version of a new cluster is about to rise. False: it has failed.
  bool follow_cluster(ClusterVersion version, bool expects_older_release);

  /// Keeps an imported folder under another name. FailedPrecondition: member/ has data that was not imported.
  Status mark();
  /// Records `next`, and gives member/ the content that it had before mark().
  Status unmark(Stage next);
  /// FailedPrecondition: a start would ignore what the operator has done. A restore has copied its files into
  /// the marker, or the marker from before a restore is back, which would undo that restore in etcd.
  [[nodiscard]] Status check_untouched() const;
  /// True if the marker has stood where etcd would start, and is gone.
  [[nodiscard]] bool was_deleted() const;

  /// Frees the folder of our log if it has that of etcd. Returns the new path of etcd's folder `member`.
  Result<std::string> make_room_for_log(const std::string& member);
  /// Records kRestoring. The files of the last import get a number, because they are no longer the origin of
  /// the data.
  Status begin_restore(const std::string& former_data);

 private:
  enum class Form : uint8_t { kDirectory, kText, kLink };

  [[nodiscard]] std::vector<std::string> own_directories() const;
  [[nodiscard]] Form wanted_form() const;
  Status record_form(Form form);
  Status choose_form(Form form);
  /// Puts a marker in the place of a folder that is none.
  Status replace_folder(const std::string& directory);
  /// Exchanges etcd's folder for a marker, and renames it to `kept`.
  Status displace(const std::string& directory, const std::string& kept);
  /// It can also update a marker.
  Status write_marker(const std::string& member);
  Status write_form(const std::string& member);
  Status remove_marker(const std::string& member);

  const Options& options_;
  storage::FileSystem& fs_;
};

/// Renames an entry of `directory` durably. If `to` exists, it first gets a number. Both names begin with a
/// slash.
Status rename_and_keep(storage::FileSystem& fs, const std::string& directory, const std::string& from,
                       const std::string& to);

}  // namespace rallypoint::server
