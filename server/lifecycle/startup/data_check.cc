#include "server/lifecycle/startup/data_check.h"

#include <unistd.h>
#include <cerrno>
#include <cstring>
#include <ctime>

#include "server/common/config/cluster_options.h"
#include "server/common/config/image_defaults.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/founding/enrollment.h"
#include "server/lifecycle/migration/etcd_folder.h"
#include "server/lifecycle/recovery/backup_finder.h"
#include "server/lifecycle/recovery/etcdutl_import.h"
#include "server/lifecycle/recovery/evidence.h"
#include "server/lifecycle/recovery/member_mirror.h"
#include "server/lifecycle/recovery/replacement.h"
#include "server/lifecycle/recovery/restore_check.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

class StartDataCheck {
 public:
  StartDataCheck(const Options& options, ConfigFindings& findings)
      : options_(options), dir_(options.data_dir), findings_(findings) {}

  Status run() {
    if (has_unfinished_replacement(fs_, dir_)) {
      findings_.warnings.push_back("a start finishes the interrupted restore into " + dir_);
      return Status::ok();
    }
    const Result<EtcdutlImport> plan = plan_etcdutl_import(options_, fs_);
    if (!plan.is_ok()) return plan.status();
    if (*plan != EtcdutlImport::kNone) return check_restored_folder(*plan);
    const auto stored = read_identity(fs_, dir_);
    if (!stored.is_ok()) return stored.status();
    const Result<EtcdFolder> folder =
        examine_etcd_folder(options_, fs_, stored->has_value(), std::time(nullptr));
    if (!folder.is_ok()) return folder.status();
    if (const std::optional<pb::Identity>& file = *stored) return check_own_data(*file, *folder);
    RALLY_RETURN_IF_ERROR(check_ready_for_new_member(fs_, dir_, folder->use == Use::kOffered));
    RALLY_RETURN_IF_ERROR(check_no_failed_restore(fs_, dir_));
    if (is_alone() && options_.initial_cluster_is_new) findings_.add(check_may_found_cluster(options_));
    if (folder->use == Use::kOffered) return check_offer(*folder);
    std::string advice = folder->advice_without_data(options_);
    if (advice.empty()) advice = evidence_of_data(options_, fs_);
    if (!advice.empty())
      (is_alone() && options_.restore_from.empty() ? findings_.errors : findings_.warnings)
          .push_back(std::move(advice));
    if (!options_.restore_from.empty()) check_backups();
    return Status::ok();
  }

 private:
  using Use = EtcdFolder::Use;

  [[nodiscard]] bool is_alone() const {
    return options_.initial_cluster.size() <= 1 && !options_.asks_to_join();
  }

  /// The check needs temporary files, which a start does not.
  Status unless_unchecked(const std::string& path, const Status& status) {
    if (status.code() != Code::kUnavailable) return status;
    findings_.warnings.push_back(path + " was not checked: " + status.message());
    return Status::ok();
  }

  Status check_restored_folder(EtcdutlImport plan) {
    const std::string member = etcd_folder_path(options_, fs_);
    if (plan == EtcdutlImport::kIntoEmptyDirectory)
      RALLY_RETURN_IF_ERROR(check_ready_for_new_member(fs_, dir_, /*imports=*/true));
    RALLY_RETURN_IF_ERROR(check_importable(fs_, member + "/snap/db"));
    findings_.notes.push_back("a start imports the backup in " + member);
    if (plan == EtcdutlImport::kInPlaceOfData)
      findings_.warnings.emplace_back(
          "a start sets this member's data aside, or stops if its cluster still has a quorum");
    return Status::ok();
  }

  Status check_own_data(const pb::Identity& file, const EtcdFolder& folder) {
    if (folder.use == Use::kIgnored) findings_.warnings.push_back(folder.note(options_));
    if (folder.use == Use::kImported) findings_.notes.push_back(folder.note(options_));
    RALLY_RETURN_IF_ERROR(check_state_is_readable(fs_, dir_));
    // A start does not open held data, and a drill may change the name.
    const auto hold = read_hold(fs_, dir_, identity_of(file), /*reads_log=*/false);
    if (!hold.is_ok() || hold->has_value() || file.is_recovering() ||
        is_known_to_exist(fs_, dir_ + "/" + kRecoverFile))
      return hold.status();
    // A member that runs has read its data, and a second copy might not fit into its memory.
    if (DirectoryLock::is_held(dir_)) {
      const std::optional<pb::ClusterAnswer> own = read_peers_file(fs_, dir_);
      return own && own->cluster_id() == file.cluster_id()
                 ? check_options(options_, identity_of(file), own->info())
                 : Status::ok();
    }
    return unless_unchecked(
        dir_, look_at_member(dir_, [&](Bootstrapped& member) {
          if (!is_members(file)) return Status::ok();
          const raft::RestoredState& log = member.restored;
          const auto own = describe_log(member.identity, log.snapshot, log.entries, log.hard_state.commit);
          return own.is_ok() ? check_options(options_, member.identity, own->info()) : own.status();
        }));
  }

  Status check_offer(const EtcdFolder& folder) {
    RALLY_RETURN_IF_ERROR(check_importable(fs_, folder.path + "/snap/db"));
    const pb::EtcdOffer& offer = folder.data.offer;
    const std::string data = folder.path + " at revision " + std::to_string(offer.revision());
    Enrollment enrollment(
        options_, {.etcd = offer, .etcd_hashes = folder.data.hashes, .same_port = leads_to_same_port}, {});
    if (!options_.restore_from.empty()) enrollment.set_offers(BackupFinder(fs_, options_).find());
    const Enrollment::Decision decision = enrollment.decide({}, Instant() + kWaitForCallers);
    if (decision.kind == Enrollment::Decision::Kind::kRefuse)
      return Status::failed_precondition(decision.text);
    if (decision.kind == Enrollment::Decision::Kind::kImport) {
      findings_.notes.push_back("a start imports " + data);
      return Status::ok();
    }
    findings_.notes.push_back("a start offers " + data +
                              "; when all founders answer, the newest data among them is imported");
    if (offer.v2_keys() != 0)
      findings_.warnings.push_back(folder.path +
                                   " has v2 keys, which stop the import; save and delete them with etcd");
    if (offer.was_killed() && offer.last_write() != 0)
      findings_.warnings.push_back("etcd was killed on " + folder.path +
                                   ", which stops the import unless another founder has its last writes");
    if (!offer.corrupt_members().empty())
      findings_.warnings.emplace_back(
          "etcd has raised the alarm CORRUPT; the import leaves out the data of a damaged founder");
    return Status::ok();
  }

  void check_backups() {
    const std::string& path = options_.restore_from;
    const auto report = [&](bool stops_start, const std::string& text) {
      (stops_start && options_.initial_cluster_is_new ? findings_.errors : findings_.warnings)
          .push_back("--restore-from: " + text);
    };
    // Playbooks for release 0.3.0 check the options first, and copy the backup afterwards.
    const bool needs_backup_now = options_.compat > Compat::k0_3;
    const std::string others = is_alone() ? "" : "; to found the cluster, another founder must have the file";
    if (const int error = ::access(path.c_str(), R_OK) == 0 ? 0 : errno; error != 0)
      return report(is_alone() && needs_backup_now,
                    "can't read " + path + ": " + std::strerror(error) + others);
    const std::vector<pb::BackupOffer> offers = BackupFinder(fs_, options_).find();
    if (offers.empty())
      report(is_alone() && needs_backup_now,
             "the directory " + path + " has no scheduled backup that is good" + others);
    else
      report(
          false,
          dir_ + " has no data, so a start tries to restore a backup from " + path +
              " unless another member has data. If the data was not lost, check --data-dir and its volume");
    for (const pb::BackupOffer& offer : offers)
      if (const Status status = unless_unchecked(offer.file(), check_restore_source(fs_, offer.file()));
          !status.is_ok())
        report(is_alone() && offers.size() == 1, status.message());
  }

  const Options& options_;
  const std::string& dir_;
  ConfigFindings& findings_;
  storage::PosixFileSystem fs_;
};

}  // namespace

void check_data_of_start(const Options& options, ConfigFindings& findings) {
  findings.add(StartDataCheck(options, findings).run());
}

}  // namespace rallypoint::server
