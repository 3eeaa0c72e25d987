// What a start does about the folder member/ that etcd has left. That folder is only read. The file
// `etcd-import` in the data directory records which database the member's data has replaced:
//
//   (no file) --> begun --(the import writes the identity)--> done
//       +-----------(it joins the importer)--------------------^
//
//   record            with an identity              without
//   none, or begun    the member's data wins        --import-etcd-data offers the folder, or the start fails
//   done              the folder can be deleted     it only joins a cluster, or restores a backup
//   done, of another database                       the start fails, because etcd has run again
//
// The record stays when the member's data is set aside, so the member never returns to etcd's data by itself.
// server/founding/etcd_choice.h chooses among the offers of the founders. All functions block.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

enum class ImportStage : uint8_t { kNone, kBegun, kDone };

struct EtcdFolder {
  enum class Use : uint8_t { kAbsent, kIgnored, kImported, kOffered };
  Use use = Use::kAbsent;
  std::string path = {};
  ImportStage stage = ImportStage::kNone;
  std::string fingerprint = {};  ///< of its database, if it is imported or offered
  pb::EtcdOffer offer = {};
  std::string first_v2_keys = {};  ///< of an offer; this is clients' text

  /// A sentence for the log of a member that has data. It is empty if there is nothing to say.
  [[nodiscard]] std::string note(const Options& options) const;
};

/// DATA-DIR/member. Without --data-dir it may also be that of etcd's default directory.
std::string etcd_folder_path(const Options& options, storage::FileSystem& fs);
/// For a member without data. An import of NAME.etcd writes into it with --data-dir, and into NAME.rallypoint
/// without. FailedPrecondition: the other of the two has our data, which a second import would hide.
Status check_other_default_directory(const Options& options, storage::FileSystem& fs);
/// Applies the table above, and writes nothing. An error stops the start, and names the remedy.
Result<EtcdFolder> examine_etcd_folder(const Options& options, storage::FileSystem& fs, bool has_identity,
                                       int64_t now_unix_s);
/// For a restore into `data_dir`. FailedPrecondition: it has data of etcd that was not imported.
Status check_no_etcd_data(storage::FileSystem& fs, const std::string& data_dir);

/// It differs between backups, and changes when etcd starts. A copy of the folder has the same.
Result<std::string> fingerprint_of_etcd_folder(storage::FileSystem& fs, const std::string& member);
/// How far the import of what `member` holds now into `data_dir` has got.
ImportStage stage_of_import(storage::FileSystem& fs, const std::string& data_dir, const std::string& member);
/// Durable when it returns OK.
Status record_import(storage::FileSystem& fs, const std::string& data_dir, ImportStage stage,
                     const std::string& fingerprint);

}  // namespace rallypoint::server
