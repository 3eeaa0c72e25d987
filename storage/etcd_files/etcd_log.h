// EtcdLog reads etcd's log and snapshots, for what its database does not tell. etcd confirms a write that is
// in the log and brings its database up to date later, so the database of an etcd that was killed lacks the
// newest ones. The v2 keys and the ids of the cluster are only in these files. All functions block.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "storage/fs/file_system.h"
#include "storage/snapshot/etcd_database.h"

namespace rallypoint::storage {

struct EtcdV2Request {
  std::string method;
  std::string path = {};  ///< Clients' keys lie below /1.
  std::string value = {};
  std::string previous_value = {};
  std::optional<bool> must_exist = {};
  bool has_previous_index = false;
  bool is_directory = false;
  bool is_recursive = false;
  bool is_refresh = false;
  int64_t expires_unix_ns = 0;  ///< 0 = never
  int64_t sent_unix_ns = 0;     ///< of the method SYNC, which ends the keys that have expired
};

struct EtcdSnapshot {
  uint64_t index = 0;
  std::vector<uint64_t> voters;
  std::string v2_store;  ///< in etcd's JSON
};

struct EtcdLog {
  struct Write {
    uint64_t index = 0;
    bool is_plain_put = false;  ///< Only authentication can refuse it.
  };
  struct VoterChange {
    uint64_t index = 0;
    uint64_t member = 0;
    bool adds = false;
  };
  struct V2Entry {
    uint64_t index = 0;
    EtcdV2Request request;
  };
  uint64_t cluster_id = 0;  ///< 0 if the directory has no log
  uint64_t member_id = 0;
  uint64_t commit = 0;
  uint64_t last_term = 0;
  uint64_t last_index = 0;
  /// etcd prepares its next segment while it runs, and removes that when it stops. That of an earlier run
  /// does not count.
  bool has_spare_segment = false;
  bool has_started_in_last_segment = false;  ///< A member publishes its name at each start.
  EtcdSnapshot
      snapshot;  ///< the newest that the log notes: without the store, and before etcd 3.5 without voters
  // These are ordered by index. The writes are those of the v3 API.
  std::vector<Write> writes;
  std::vector<VoterChange> voter_changes;
  std::vector<V2Entry> v2_entries;
};

/// False also if the directory can't be read.
bool has_etcd_log(FileSystem& file_system, const std::string& directory);
/// `directory` is <data-dir>/member/wal, or that of --wal-dir. The lists have the entries behind that index.
Result<EtcdLog> read_etcd_log(FileSystem& file_system, const std::string& directory, uint64_t behind);

/// Returns the newest in `directory`, <data-dir>/member/snap, or one with the index 0. DataLoss: it is
/// damaged.
Result<EtcdSnapshot> read_etcd_snapshot(FileSystem& file_system, const std::string& directory);

/// What a database says about the log.
struct EtcdSavedIndex {
  uint64_t index = 0;
  bool counts_all_entries =
      false;  ///< Before etcd 3.5, a new lease or a write that changes no key leaves it.
  bool has_auth = false;
};
Result<EtcdSavedIndex> read_saved_index(const EtcdDatabase& database);

struct EtcdProgress {
  uint64_t applied = 0;             ///< The database has all entries up to here.
  uint64_t last_applied_write = 0;  ///< the index of the last write among them that the log lists, or 0
  uint64_t later_writes = 0;        ///< in the log
  uint64_t last_write = 0;          ///< the index of the last of these, or 0
  bool was_killed = false;          ///< It may have applied and confirmed them.
};
/// `log` must have the entries behind the saved index. It is pure.
EtcdProgress progress_of_etcd(const EtcdLog& log, const EtcdSavedIndex& saved);

/// Returns the members, each in etcd's JSON, if the log is as `etcdutl snapshot restore` writes it: it adds
/// them in term 1, and has nothing else. Returns none for any other log, also one that can't be read.
std::vector<std::string> members_of_unused_etcd_log(FileSystem& file_system, const std::string& directory);

}  // namespace rallypoint::storage
