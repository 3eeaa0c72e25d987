// What a start does about the folder that etcd has left (server/lifecycle/migration/etcd_layout.h). The file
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
// server/lifecycle/founding/etcd_choice.h chooses among the offers of the founders. All functions block.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "raft/base/status.h"
#include "server/common/config/options.h"
#include "server/coordination/cluster_info.pb.h"
#include "server/lifecycle/migration/etcd_layout.h"
#include "server/lifecycle/migration/etcd_offer.h"
#include "storage/fs/file_system.h"

namespace rallypoint::server {

enum class ImportStage : uint8_t { kNone, kBegun, kDone };

struct EtcdFolder {
  enum class Use : uint8_t { kAbsent, kIgnored, kImported, kOffered, kStrayMarker };
  Use use = Use::kAbsent;
  std::string path = {};
  ImportStage stage = ImportStage::kNone;
  std::string fingerprint = {};  ///< of its database, if it is imported or offered
  EtcdData data = {};            ///< if it is offered

  /// A sentence for the log of a member that has data. It is empty if there is nothing to say.
  [[nodiscard]] std::string note(const Options& options) const;
  /// For a member without data: why it must not found a cluster, and what to do. It is empty if it may.
  [[nodiscard]] std::string advice_without_data(const Options& options) const;
};

/// For a member without data. An import of NAME.etcd writes into it with --data-dir, and into NAME.rallypoint
/// without. FailedPrecondition: the other of the two has our data, which a second import would hide.
Status check_other_default_directory(const Options& options, storage::FileSystem& fs);
/// Applies the table above, and writes nothing. An error stops the start, and names the remedy.
Result<EtcdFolder> examine_etcd_folder(const Options& options, storage::FileSystem& fs, bool has_identity,
                                       int64_t now_unix_s);
/// check_nothing_to_lose(), but the log of etcd may lie in the place of ours if the member `imports`.
Status check_ready_for_new_member(storage::FileSystem& fs, const std::string& data_dir, bool imports);
/// For a restore into `data_dir`. FailedPrecondition: it has data of etcd that was not imported.
Status check_no_etcd_data(storage::FileSystem& fs, const std::string& data_dir);
/// The refusal for a folder in which etcd may have writes that `data_dir` lacks.
Status etcd_ran_again(const std::string& member, const std::string& data_dir);

/// It differs between backups, and changes when etcd starts. A copy of the folder has the same.
Result<std::string> fingerprint_of_etcd_folder(storage::FileSystem& fs, const std::string& member);
/// How far the import of what `member` holds now into `data_dir` has got.
ImportStage stage_of_import(storage::FileSystem& fs, const std::string& data_dir, const std::string& member);
/// Durable when it returns OK.
Status record_import(storage::FileSystem& fs, const std::string& data_dir, ImportStage stage,
                     const std::string& fingerprint);

}  // namespace rallypoint::server
