#include "server/lifecycle/recovery/recover_command.h"

#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <thread>

#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/founding/hold.h"
#include "server/lifecycle/founding/peer_questions.h"
#include "server/lifecycle/recovery/request_delivery.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kRecoverUsage =
    "usage: rallypoint recover [--data-dir PATH] [--yes] [the member's options for peer TLS]\n"
    "       rallypoint recover --drill --data-dir COPY [--yes]\n"
    "       rallypoint recover --from FILE [--data-dir PATH] [--yes]\n"
    "Makes a surviving member the start of a new cluster after the quorum is lost for good. Run it on that\n"
    "member's machine; the member may run. It first says which members it reached and what may be lost, and\n"
    "asks, unless --yes is given. The other members join the new cluster when they run.\n"
    "A restored member that waits for other founders goes on without them.\n"
    "  --drill      makes the copy of a data directory an unrelated cluster of one, which calls no former "
    "peer\n"
    "  --from FILE  makes a member that waits without data restore this backup, which the others then get\n";

constexpr Duration kSurvivorTimeout = Duration::seconds(3);
constexpr auto kPeersFilePause = std::chrono::milliseconds(100);
constexpr int kPeersFileReadsMax = 20;
/// A cluster of one writes no such file.
constexpr int kNewClusterReadsMax = 100;

struct OwnMember {
  std::unique_ptr<DirectoryLock> lock;  ///< null if the member runs
  pb::ClusterAnswer answer;             ///< It may be held.
};

Result<Identity> read_survivor_identity(storage::FileSystem& fs, const std::string& dir) {
  Result<Identity> identity = read_member_identity(fs, dir);
  if (identity.is_ok()) return identity;
  return Status::failed_precondition(identity.status().message() +
                                     "; give the --data-dir of a member that has the data");
}

Result<OwnMember> read_own_member(storage::FileSystem& fs, const std::string& dir) {
  const Result<Identity> identity = read_survivor_identity(fs, dir);
  if (!identity.is_ok()) return identity.status();
  auto lock = DirectoryLock::acquire(dir);
  if (lock.is_ok()) RALLY_RETURN_IF_ERROR(check_state_is_readable(fs, dir));
  const auto hold = read_hold(fs, dir, *identity, lock.is_ok());
  if (!hold.is_ok()) return hold.status();
  if (*hold && (*hold)->cause() != pb::WayBack::OLDER_COPY)
    return Status::failed_precondition("the member of " + dir +
                                       " has left its cluster: " + (*hold)->way.reason());
  if (*hold) return OwnMember{lock.is_ok() ? std::move(*lock) : nullptr, (*hold)->answer()};
  if (lock.is_ok()) {
    auto own = describe_stopped_member(fs, dir, *identity);
    if (!own.is_ok()) return own.status();
    if (const auto file = read_identity(fs, dir); file.is_ok() && *file)
      *own->mutable_kept_beside() = (*file)->kept_beside();
    return OwnMember{std::move(*lock), std::move(*own)};
  }
  // The member may be writing the file just now.
  for (int i = 0; i < kPeersFileReadsMax; ++i, std::this_thread::sleep_for(kPeersFilePause))
    if (auto own = read_peers_file(fs, dir); own && own->cluster_id() == identity->cluster_id)
      return OwnMember{nullptr, std::move(*own)};
  return Status::failed_precondition("the member has no peers to lose, or runs an older release; " +
                                     lock.status().message());
}

Result<Remains> ask_remaining_members(const OwnMember& member, const MemberTls& tls) {
  const pb::ClusterAnswer& own = data_of(member.answer);
  Questions questions{{own.moved_urls().begin(), own.moved_urls().end()}, {}, kSurvivorTimeout};
  for (const pb::ClusterInfo::Member& one : own.info().members())
    if (one.id() != own.self().id() || member.lock == nullptr)
      questions.urls.insert(questions.urls.end(), one.peer_urls().begin(), one.peer_urls().end());
  Survey survey = take_survey(questions, tls);
  for (const PeerAnswer& one : survey)
    if (one.status.code() == Code::kFailedPrecondition)
      return Status::failed_precondition(
          "a member may be running, but gave no answer (" + one.status.message() +
          "); give this command the member's options for peer TLS, or stop that process");
  survey.push_back({{}, Status::ok(), member.answer});
  RALLY_RETURN_IF_ERROR(check_not_recovered(own.cluster_id(), survey));
  return find_remains(own, survey);
}

void print_remains(const pb::ClusterAnswer& own, const Remains& remains) {
  std::printf("Cluster %s has %zu voting members.\n", id_text(own.cluster_id()).c_str(), remains.voters);
  for (const Remains::Survivor& one : remains.survivors) {
    const std::string end = one.last.index.is_zero()
                                ? "; it runs an older release"
                                : " up to index " + std::to_string(one.last.index.value()) + " of term " +
                                      std::to_string(one.last.term.value());
    std::printf("  %s has the data%s%s\n", describe(one.member).c_str(), end.c_str(),
                one.member.id() == own.self().id() ? " (this member)" : "");
  }
  using State = SeenMember::State;
  constexpr std::pair<State, const char*> kWords[] = {{State::kEmpty, "runs without data"},
                                                      {State::kRestored, "has restored a backup"},
                                                      {State::kHasEtcdData, "has data of etcd to import"},
                                                      {State::kOlderCopy, "is an older copy"},
                                                      {State::kHeld, "has left the cluster"},
                                                      {State::kInOtherCluster, "runs in another cluster"},
                                                      {State::kSilent, "was not reached"}};
  for (const pb::ClusterInfo::Member& member : remains.moved)
    std::printf("  %s has moved to %s\n", describe(member).c_str(), member.peer_urls(0).c_str());
  for (const auto& [state, words] : kWords)
    for (const std::string& name : names_in_state(remains.members, state))
      std::printf("  %s %s\n", name.c_str(), words);
}

/// Returns the question to ask. An operator may have good reasons to go against the advice.
std::string warn_and_ask(const Remains& remains, const std::string& best) {
  const ClusterAdvice advice = advise(remains.cluster_id, remains.members);
  if (advice.step == NextStep::kChooseCluster)
    std::printf(
        "Warning: another cluster has taken the place of this one, so two clusters will take writes.\n%s.\n",
        advice.remedy.c_str());
  if (advice.step != NextStep::kFinishRestore) return "Recover the cluster from " + best + "?";
  std::printf(
      "Warning: this undoes a restore or an import. The new cluster serves the data from before it.\n%s.\n",
      advice.remedy.c_str());
  return "Give up the restored data, and recover the former cluster from " + best + "?";
}

void print_consequences(const pb::ClusterAnswer& own, const Remains& remains, const std::string& best) {
  const uint64_t last = remains.survivors.front().last.index.value();
  std::printf("The best survivor is %s. It will start a cluster with a new id from all entries of its log.\n",
              best.c_str());
  std::printf("Writes after index %llu are lost, even if the other members have acknowledged them.\n",
              static_cast<unsigned long long>(last));
  for (const pb::ClusterAnswer::Binding& receipt : own.receipts()) {
    const pb::ClusterInfo::Member* member = find_listed(own.info(), receipt.member());
    if (member != nullptr && receipt.index() > last)
      std::printf("%s is known to have had writes up to index %llu.\n", describe(*member).c_str(),
                  static_cast<unsigned long long>(receipt.index()));
  }
  if (remains.silent().empty()) return;
  std::printf("If the data of %s still exists, start them instead, and nothing is lost.\n",
              list_in_words(remains.silent()).c_str());
  std::printf(
      "If they run behind a network fault and have a quorum, they keep serving. Two clusters then take "
      "writes "
      "until you retire one.\nTo practice on a copy of a data directory, give --drill.\n");
}

/// Prints the id once the directory is in another cluster than `old_id`.
Status report_new_cluster(storage::FileSystem& fs, const std::string& dir, uint64_t old_id) {
  RALLY_RETURN_IF_ERROR(await_member([&] { return read_member_identity(fs, dir).is_ok(); }));
  const Result<Identity> identity = read_member_identity(fs, dir);
  if (!identity.is_ok() || identity->cluster_id == old_id)
    return Status::failed_precondition("the member has refused; its log says why");
  // Members that start before the new cluster answers could revive the old one.
  for (int i = 0; i < kNewClusterReadsMax; ++i, std::this_thread::sleep_for(kPeersFilePause))
    if (const auto own = read_peers_file(fs, dir); own && own->cluster_id() == identity->cluster_id) break;
  std::printf(
      "The new cluster is %s. The other members join it when they run.\n"
      "Remove those that are gone for good with 'rallypoint member remove NAME'.\n",
      id_text(identity->cluster_id).c_str());
  return Status::ok();
}

Status recover_survivor(storage::FileSystem& fs, const Options& options, const MemberCommandLine& line) {
  const Result<OwnMember> member = read_own_member(fs, options.data_dir);
  if (!member.is_ok()) return member.status();
  const pb::ClusterAnswer& own = data_of(member->answer);
  const Result<MemberTls> tls = load_member_tls(options);
  if (!tls.is_ok()) return tls.status();
  const Result<Remains> remains = ask_remaining_members(*member, *tls);
  if (!remains.is_ok()) return remains.status();
  print_remains(own, *remains);
  const bool is_running = member->lock == nullptr;
  const Remains::Survivor* const better = is_running ? remains->better_than(own.self().id()) : nullptr;
  if (better == nullptr) RALLY_RETURN_IF_ERROR(remains->check_recovery_by(own.self().id()));
  const std::string best = better == nullptr ? "this member" : describe(better->member);
  print_consequences(own, *remains, best);
  RALLY_RETURN_IF_ERROR(line.confirm(warn_and_ask(*remains, best)));
  const auto kind = better == nullptr ? OperatorRequest::Kind::kRecover : OperatorRequest::Kind::kMove;
  RALLY_RETURN_IF_ERROR(deliver_request(fs, options.data_dir, {kind, own.cluster_id()}, is_running));
  if (better != nullptr)
    RALLY_RETURN_IF_ERROR(await_member([&] {
      const Result<Identity> identity = read_member_identity(fs, options.data_dir);
      return identity.is_ok() && identity->cluster_id != own.cluster_id();
    }));
  if (is_running) return report_new_cluster(fs, options.data_dir, own.cluster_id());
  std::puts(
      "Start this member within an hour, as usual. It then begins the new cluster, and the others join it.");
  return Status::ok();
}

Status recover_restored(storage::FileSystem& fs, const std::string& dir, const MemberCommandLine& line) {
  if (DirectoryLock::acquire(dir).is_ok())
    return Status::failed_precondition(dir + " was restored, and its member does not run. Start it first");
  std::puts(
      "This member has restored a backup, and waits for other founders. It will begin the cluster without "
      "those\n"
      "that are silent. They join when they run. If they run behind a network fault and go on too, two "
      "clusters\n"
      "take writes until you retire one.");
  RALLY_RETURN_IF_ERROR(line.confirm("Go on without them?"));
  RALLY_RETURN_IF_ERROR(deliver_request(fs, dir, {}, true));
  return report_new_cluster(fs, dir, 0);
}

Status recover_backup(storage::FileSystem& fs, const std::string& dir, const std::string& file,
                      const MemberCommandLine& line) {
  std::error_code error;
  const std::string path = std::filesystem::absolute(file, error);
  if (!std::filesystem::exists(path, error))
    return Status::invalid_argument("--from needs a backup on this machine, and \"" + file +
                                    "\" does not exist");
  const auto has = [&](const char* name) { return std::filesystem::exists(dir + "/" + name, error); };
  if (has(kIdentityFile))
    return Status::failed_precondition(dir +
                                       " has data already; --from is for a member that waits without any");
  if (!has(kFirstStartFile) || DirectoryLock::acquire(dir).is_ok())
    return Status::failed_precondition("no member waits in " + dir +
                                       "; give its --data-dir, or use 'rallypoint snapshot restore'");
  std::printf("This member will restore %s, and the others will get its data. Later writes are lost.\n",
              path.c_str());
  RALLY_RETURN_IF_ERROR(line.confirm("Begin the cluster with this backup?"));
  RALLY_RETURN_IF_ERROR(deliver_request(fs, dir, {OperatorRequest::Kind::kRestore, 0, 0, path}, true));
  bool has_ended = false;
  RALLY_RETURN_IF_ERROR(
      await_member([&] { return has(kIdentityFile) || (has_ended = DirectoryLock::acquire(dir).is_ok()); }));
  if (has_ended) return Status::failed_precondition("the restore has failed; the member's log says why");
  std::puts(
      "The backup is restored. 'rallypoint status' shows the cluster, or whom this member still waits for.");
  return Status::ok();
}

Status recover_drill(storage::FileSystem& fs, const std::string& dir, const MemberCommandLine& line) {
  const Result<Identity> identity = read_survivor_identity(fs, dir);
  if (!identity.is_ok()) return identity.status();
  const auto lock = DirectoryLock::acquire(dir, "a drill needs a copy of it");
  if (!lock.is_ok()) return lock.status();
  RALLY_RETURN_IF_ERROR(check_state_is_readable(fs, dir));
  if (const Result<bool> differs = was_found_to_differ(fs, dir); !differs.is_ok() || *differs)
    return Status::failed_precondition("the state in " + dir +
                                       " was found to differ from the cluster's; copy another member");
  std::printf(
      "%s has the data of member %s of cluster %s. It will become an unrelated cluster of one,\n"
      "and can never return to that cluster. So it must be a copy.\n",
      dir.c_str(), identity->name.c_str(), id_text(identity->cluster_id).c_str());
  RALLY_RETURN_IF_ERROR(line.confirm("Is this a copy for a drill?"));
  RALLY_RETURN_IF_ERROR(
      deliver_request(fs, dir, {OperatorRequest::Kind::kDrill, identity->cluster_id}, false));
  std::puts("Start it on ports of its own, and without the --backup-dir of the original.");
  return Status::ok();
}

}  // namespace

std::optional<int> run_recover_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || arguments[0] != "recover") return std::nullopt;
  MemberCommandLine line(arguments);
  const bool is_drill = line.take_flag("--drill");
  const std::optional<std::string> backup = line.take_value("--from");
  return line.run(kRecoverUsage, [&](const Options& options) {
    storage::PosixFileSystem fs;
    const std::string& dir = options.data_dir;
    if (is_drill && backup)
      return Status::invalid_argument(
          "--drill takes no --from; to try a backup, use 'rallypoint snapshot restore'");
    if (is_drill) return recover_drill(fs, dir, line);
    if (backup) return recover_backup(fs, dir, *backup, line);
    const auto file = read_identity(fs, dir);
    const bool is_restored = file.is_ok() && *file && (*file)->has_restored() && (*file)->cluster_id() == 0;
    return is_restored ? recover_restored(fs, dir, line) : recover_survivor(fs, options, line);
  });
}

}  // namespace rallypoint::server
