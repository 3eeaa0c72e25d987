#include "server/lifecycle/recovery/etcdutl_import.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "raft/base/shell_word.h"
#include "server/common/obs/logging.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/founding/peer_questions.h"
#include "server/lifecycle/migration/etcd_marker.h"
#include "server/lifecycle/recovery/restore.h"
#include "server/lifecycle/recovery/restore_check.h"
#include "storage/backup/backup.h"
#include "storage/etcd_files/etcd_log.h"

namespace rallypoint::server {
namespace {

constexpr Duration kFormerPeersTimeout = Duration::seconds(2);

std::optional<InitialMember> parse_etcds_founder(const std::string& text) {
  const std::optional<pb::ClusterInfo::Member> listed = parse_etcds_member(text);
  if (!listed || listed->name().empty()) return std::nullopt;
  InitialMember member{listed->name(), {}};
  for (const std::string& one : listed->peer_urls()) {
    const Result<Url> url = Url::parse(one);
    if (!url.is_ok()) return std::nullopt;
    member.peer_urls.push_back(*url);
  }
  return member;
}

/// etcd's guide gives the list of members only to etcdutl. If the start has no list either, each member would
/// found a cluster of its own.
Result<pb::Identity::Restored> founders_of_restore(const Options& options, storage::FileSystem& fs,
                                                   const std::string& member) {
  pb::Identity::Restored agreed;
  if (const std::optional<pb::RestoreNote> note = read_restore_note(fs, member)) {
    *agreed.mutable_founders() = note->founders();
    agreed.set_token(note->token());
    agreed.set_note_id(note->directory_id());
    return agreed;
  }
  for (const std::string& text :
       storage::members_of_unused_etcd_log(fs, etcd_log_path(options, fs, member))) {
    const std::optional<InitialMember> founder = parse_etcds_founder(text);
    if (!founder) return Status::failed_precondition("its log has a member that can't be used: " + text);
    *agreed.add_founders() = listed_as(founder->name, founder->peer_urls);
  }
  std::sort(agreed.mutable_founders()->begin(), agreed.mutable_founders()->end(),
            [](const auto& a, const auto& b) { return a.name() < b.name(); });
  return agreed;
}

Status restore_etcdutls_folder(const Options& options, storage::FileSystem& fs, const std::string& member) {
  const auto agreed = founders_of_restore(options, fs, member);
  if (!agreed.is_ok()) return agreed.status();
  const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member);
  if (!fingerprint.is_ok()) return fingerprint.status();
  const Result<Restored> restored =
      import_etcd_folder(options, fs, {.path = member, .fingerprint = *fingerprint}, *agreed);
  if (!restored.is_ok()) return restored.status();
  log_info("imported the backup that etcdutl has restored", {{"from", member},
                                                             {"revision", restored->revision},
                                                             {"found", restored->contents},
                                                             {"left_out", restored->left_out}});
  return Status::ok();
}

/// The member's files may be damaged, which may be the reason for the restore. So each source may be missing.
Status check_former_cluster_is_down(const Options& options, storage::FileSystem& fs, const MemberTls& tls) {
  pb::ClusterAnswer former = read_peers_file(fs, options.data_dir).value_or(pb::ClusterAnswer());
  if (const Result<Identity> identity = read_member_identity(fs, options.data_dir); identity.is_ok()) {
    if (auto logged = describe_stopped_member(fs, options.data_dir, *identity); logged.is_ok())
      former = std::move(*logged);
    former.set_cluster_id(identity->cluster_id);
  }
  std::set<std::string> urls;
  const auto add_peers_of = [&](const pb::ClusterAnswer& answer) {
    for (const pb::ClusterInfo::Member& peer : answer.info().members())
      if (peer.id() != former.self().id()) urls.insert(peer.peer_urls().begin(), peer.peer_urls().end());
  };
  add_peers_of(former);
  for (const InitialMember& peer : options.initial_cluster)
    if (peer.name != options.name) urls.insert(peer.peer_urls.front().to_string());
  for (const Url& url : options.join) urls.insert(url.to_string());
  const auto ask = [&] { return take_survey({{urls.begin(), urls.end()}, {}, kFormerPeersTimeout}, tls); };
  Survey survey = ask();
  // The cluster may have got further members since this one stopped.
  const size_t asked = urls.size();
  for (const PeerAnswer& one : survey) add_peers_of(one.answer);
  if (urls.size() > asked) survey = ask();
  for (const PeerAnswer& one : survey) {
    const bool is_former =
        one.answer.cluster_id() == former.cluster_id() || is_successor_of(one.answer, former.cluster_id());
    if (is_former && has_data(one.answer) && find_remains(one.answer, survey).has_quorum())
      return Status::failed_precondition("the cluster of this member still has a quorum, as " + one.url +
                                         " shows. To restore, stop all members first. To return to that "
                                         "cluster with this member's data, move that folder away");
  }
  return Status::ok();
}

bool awaits_its_cluster(storage::FileSystem& fs, const std::string& data_dir) {
  const pb::Identity identity = read_identity_or_empty(fs, data_dir);
  return identity.has_restored() && identity.cluster_id() == 0;
}

Status give_up_data_for_restore(const Options& options, storage::FileSystem& fs, const MemberTls& tls,
                                const std::string& member) {
  RALLY_RETURN_IF_ERROR(check_importable(fs, member + "/snap/db"));
  RALLY_RETURN_IF_ERROR(founders_of_restore(options, fs, member).status());
  RALLY_RETURN_IF_ERROR(check_former_cluster_is_down(options, fs, tls));
  if (is_etcds_log_in_the_way(fs, options.data_dir))
    RALLY_RETURN_IF_ERROR(rename_and_keep(fs, options.data_dir, "/wal", kKeptEtcdLog));
  if (is_copy_of_own_restore(fs, options.data_dir, member) && awaits_its_cluster(fs, options.data_dir))
    log_warning(
        "the other files of the restore were copied over the former data, which can't be read any more");
  const Result<std::string> aside = retire_data(fs, options.data_dir);
  if (!aside.is_ok()) return aside.status();
  if (!aside->empty())
    log_warning(
        "a restored backup has replaced the marker, so this member has set its data aside; 'rallypoint "
        "snapshot restore' can read it. Remove it when nobody needs it",
        {{"now_in", *aside}});
  return EtcdMarker(options, fs).begin_restore(*aside);
}

/// Our backup that differs from its checksum looks like one that etcd has used. But etcd stores its version
/// there.
bool is_damaged_copy_of_backup(storage::FileSystem& fs, const std::string& path) {
  const auto head = storage::identify_backup(fs, path);
  const auto database = storage::EtcdDatabase::open(fs, path);
  if (!head.is_ok() || !head->has_outdated_rows || !database.is_ok()) return false;
  bool was_used = false;
  (void)database->scan("cluster", [&](std::string_view /*key*/, std::string_view /*value*/) {
    was_used = true;
    return Status::ok();
  });
  return !was_used;
}

Status refuse_restore(const std::string& cause) {
  return Status::failed_precondition(cause + ". To keep this member's data, move that folder member/ away");
}

Result<EtcdutlImport> plan_restore_in_place(const EtcdMarker& marker, storage::FileSystem& fs,
                                            const std::string& member) {
  // If this start went on, a later one would give up its writes.
  if (!marker.is_enabled())
    return refuse_restore(member + " holds a restored backup; to import it, start without --compat");
  if (is_damaged_copy_of_backup(fs, member + "/snap/db"))
    return refuse_restore(member + "/snap/db is damaged; restore another backup");
  return EtcdutlImport::kInPlaceOfData;
}

Status check_no_unusable_restore(const Options& options, storage::FileSystem& fs, const std::string& member) {
  const std::string log_path = etcd_log_path(options, fs, member);
  RALLY_RETURN_IF_ERROR(check_rights_to_read(member, log_path));
  if (lacks_etcds_database(fs, member)) return Status::ok();
  if (!storage::has_etcd_log(fs, log_path))
    return refuse_restore(member +
                          " has a database in place of the marker, but no log. To restore, use the whole "
                          "folder of `etcdutl snapshot restore`, and give the --wal-dir that this had");
  // The operator has moved back to etcd, and has replaced only member/.
  if (const auto head = storage::identify_backup(fs, member + "/snap/db");
      head.is_ok() && head->has_outdated_rows &&
      stage_of_import(fs, options.data_dir, member) == ImportStage::kNone)
    return etcd_ran_again(member, options.data_dir);
  return Status::ok();
}

/// The same backup may be restored again with other options, which only the note shows.
bool differs_from_awaiting_data(storage::FileSystem& fs, const std::string& data_dir,
                                const std::string& member) {
  if (is_copy_of_own_restore(fs, data_dir, member)) return false;
  const uint64_t imported = read_identity_or_empty(fs, data_dir).restored().note_id();
  const std::optional<pb::RestoreNote> note = read_restore_note(fs, member);
  return stage_of_import(fs, data_dir, member) == ImportStage::kNone ||
         (note && imported != 0 && imported != note->directory_id());
}

/// For a folder that has not replaced the marker.
Result<EtcdutlImport> plan_first_import(const Options& options, storage::FileSystem& fs,
                                        const std::string& member, bool has_identity) {
  const std::string& dir = options.data_dir;
  const ImportStage stage = stage_of_import(fs, dir, member);
  const bool is_imported = stage == ImportStage::kDone || (stage == ImportStage::kBegun && has_identity) ||
                           is_copy_of_own_restore(fs, dir, member);
  // The default directory of etcd may be meant for etcd.
  if (is_imported || (has_identity && member != dir + "/member") ||
      !is_fresh_from_etcdutl(fs, member, etcd_log_path(options, fs, member)))
    return EtcdutlImport::kNone;
  if (!has_identity) {
    RALLY_RETURN_IF_ERROR(check_other_default_directory(options, fs));
    return EtcdutlImport::kIntoEmptyDirectory;
  }
  return Status::failed_precondition(
      member + " holds a backup that etcdutl has restored, but " + dir +
      " also holds other data of a member. To start from the backup, run `mkdir NEW && mv " +
      shell_word(member) + " NEW` and start with --data-dir NEW. To keep the member's data, run `rm -r " +
      shell_word(member) + "`");
}

}  // namespace

bool is_fresh_from_etcdutl(storage::FileSystem& fs, const std::string& member, const std::string& log_path) {
  if (!is_freshly_restored(fs, member, log_path)) return false;
  const auto head = storage::identify_backup(fs, member + "/snap/db");
  return read_restore_note(fs, member).has_value() ||
         (head.is_ok() && head->format == storage::BackupFormat::kDatabase);
}

Result<EtcdutlImport> plan_etcdutl_import(const Options& options, storage::FileSystem& fs) {
  using Stage = EtcdMarker::Stage;
  const EtcdMarker marker(options, fs);
  RALLY_RETURN_IF_ERROR(marker.check_untouched());
  const Result<bool> exists = fs.exists(options.data_dir + "/" + kIdentityFile);
  const bool has_identity = !exists.is_ok() || *exists;
  const std::string member = etcd_folder_path(options, fs);
  const bool is_in_place = !member.ends_with(kKeptEtcdFolder) && may_be_etcds_member(fs, member);
  const bool is_fresh = is_in_place && is_freshly_restored(fs, member, etcd_log_path(options, fs, member));
  if (is_in_place && marker.has_stood_at(member)) {
    if (is_fresh) return plan_restore_in_place(marker, fs, member);
    RALLY_RETURN_IF_ERROR(check_no_unusable_restore(options, fs, member));
  }
  if (awaits_its_cluster(fs, options.data_dir)) {
    RALLY_RETURN_IF_ERROR(check_other_default_directory(options, fs));
    // The operator has restored again, and the marker has not returned since the first time.
    if (is_fresh && marker.stage() == Stage::kDue && member == options.data_dir + "/member" &&
        differs_from_awaiting_data(fs, options.data_dir, member))
      return plan_restore_in_place(marker, fs, member);
  }
  if (marker.stage() != Stage::kRestoring || has_identity)
    return plan_first_import(options, fs, member, has_identity);
  if (is_fresh) return EtcdutlImport::kIntoEmptyDirectory;
  return Status::failed_precondition("a restore into " + options.data_dir +
                                     " was interrupted, and its folder member/ is gone; put a restored one "
                                     "there again. The former data is in the last folder retired-N");
}

Status import_from_etcdutl(const Options& options, storage::FileSystem& fs, const MemberTls& tls) {
  const Result<EtcdutlImport> plan = plan_etcdutl_import(options, fs);
  if (!plan.is_ok()) return plan.status();
  const std::string member = etcd_folder_path(options, fs);
  Status status = *plan == EtcdutlImport::kInPlaceOfData ? give_up_data_for_restore(options, fs, tls, member)
                                                         : Status::ok();
  if (status.is_ok() && *plan != EtcdutlImport::kNone) status = restore_etcdutls_folder(options, fs, member);
  if (!status.is_ok())
    return {status.code(), "can't import " + member + ", which etcdutl has restored: " + status.message()};
  EtcdMarker marker(options, fs);
  // Without a marker the folder stays, and the id of the directory may change.
  const bool stays = !marker.is_enabled() || (marker.stage() <= EtcdMarker::Stage::kDeferred &&
                                              !awaits_its_cluster(fs, options.data_dir));
  if (stays && is_copy_of_own_restore(fs, options.data_dir, member) &&
      stage_of_import(fs, options.data_dir, member) == ImportStage::kNone)
    if (const Result<std::string> fingerprint = fingerprint_of_etcd_folder(fs, member); fingerprint.is_ok())
      RALLY_RETURN_IF_ERROR(record_import(fs, options.data_dir, ImportStage::kDone, *fingerprint));
  return marker.stage() == EtcdMarker::Stage::kRestoring ? marker.record(EtcdMarker::Stage::kDue) : status;
}

}  // namespace rallypoint::server
