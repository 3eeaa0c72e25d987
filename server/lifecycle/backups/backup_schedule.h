// BackupSchedule decides when a member saves a backup, and which files it removes.
//
// Each member looks only at its own directory, and saves when that has no good backup from the last interval.
// So it need not know whether the directory is shared, and leader changes do not matter. In directories of
// their own, all members have a full series, and a lost machine loses no backup. In a shared one, the member
// that saved last is due first. The others wait for their turn, and take over if no file has appeared by
// then.
//
// Time is measured on the monotonic clock. The date in a name only tells the age of a file when it is first
// seen, so that a restart causes no extra backup.
//
// It blocks. One thread owns it.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <vector>

#include "server/common/system/clock.h"
#include "server/lifecycle/backups/backup_directory.h"

namespace rallypoint::server {

class BackupSchedule {
 public:
  struct Settings {
    uint64_t cluster_id = 0;
    uint64_t member_id = 0;
    Duration interval;
    uint64_t keep = 0;
  };
  /// This member's place in the order in which the members take over.
  struct Turn {
    size_t place = 0;
    size_t members = 1;
  };
  /// Another member's unfinished file is removed when it has not changed for so long.
  static constexpr Duration kAbandonedAfter = Duration::seconds(3600);

  /// `directory` and `clock` must outlive it. `on_newest` gets the time of the newest good backup whenever
  /// the directory was read or a backup was saved.
  BackupSchedule(const Settings& settings, BackupDirectory& directory, const Clock& clock,
                 BackupSource source, std::function<void(std::optional<Instant>)> on_newest);

  /// Does what is due, logs errors, and returns when to call it again. Without a turn, it saves nothing.
  Instant run(std::optional<Turn> turn);
  /// The error of the last run(), or OK.
  [[nodiscard]] const Status& last_result() const { return last_result_; }

 private:
  struct Newest {
    BackupName name;
    Instant saved_at;
    bool is_own = false;  ///< This object has saved it.
  };
  struct Unfinished {
    std::pair<uint64_t, int64_t> stamp;
    Instant changed_at;
  };

  Result<Instant> save_if_due(std::optional<Turn> turn);
  void find_newest(const std::vector<BackupName>& names, Instant now);
  /// Returns until when another member that is writing may finish.
  Instant watch_unfinished(const std::vector<BackupName>& names, Instant now);
  Status save(uint64_t number);
  void remove_surplus();

  const Settings settings_;
  BackupDirectory& directory_;
  const Clock& clock_;
  const BackupSource source_;
  const std::function<void(std::optional<Instant>)> on_newest_;
  std::optional<Newest> newest_;
  std::map<BackupName, Unfinished> unfinished_;
  std::optional<uint64_t>
      highest_complete_;                ///< the highest number that was seen; empty before the first look
  std::optional<Instant> ready_since_;  ///< when this member first had a turn
  Status last_result_;
  Duration retry_pause_;  ///< 0 unless the last attempt has failed
};

}  // namespace rallypoint::server
