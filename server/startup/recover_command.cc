#include "server/startup/recover_command.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <ctime>
#include <iostream>
#include <thread>

#include "raft/base/option_text.h"
#include "server/coordination/cluster_info.h"
#include "server/rpc/early_listen.h"
#include "server/startup/bootstrap.h"
#include "server/startup/data_directory.h"
#include "server/startup/peer_questions.h"
#include "server/startup/refounding.h"
#include "server/system/checked_file.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kRecoverUsage =
    "usage: rallypoint recover [--data-dir PATH] [--yes] [the member's options for peer TLS]\n"
    "Makes a surviving member the start of a new cluster after the quorum is lost for good. Run it on that\n"
    "member's machine; the member may run. It first says which members it reached and what may be lost, and\n"
    "asks, unless --yes is given. The other members join the new cluster when they run.\n";

constexpr Duration kSurvivorTimeout = Duration::seconds(3);
constexpr auto kRecoveryPoll = std::chrono::milliseconds(100);
/// The member applies the rest of its log and opens its state twice.
constexpr int kRecoveryPollsMax = 1200;
constexpr int kPeersFileReadsMax = 20;

struct OwnMember {
  std::unique_ptr<DirectoryLock> lock;  ///< null if the member runs
  pb::ClusterAnswer own;
};

Result<OwnMember> read_own_member(storage::FileSystem& fs, const std::string& dir) {
  const Result<Identity> identity = read_member_identity(fs, dir);
  if (!identity.is_ok())
    return Status::failed_precondition(identity.status().message() +
                                       "; give the --data-dir of a member that has the data");
  for (const char* note : {kStoppedFile, "DIVERGED"})
    if (const Result<bool> exists = fs.exists(dir + "/" + note); exists.is_ok() && *exists)
      return Status::failed_precondition(
          "the member of " + dir + " has left its cluster, as its file " + note +
          " says; use another member, or 'rallypoint snapshot restore " + dir + "'");
  auto lock = DirectoryLock::acquire(dir);
  if (lock.is_ok()) {
    RALLY_RETURN_IF_ERROR(check_state_is_readable(fs, dir));
    auto own = describe_stopped_member(fs, dir, *identity);
    if (!own.is_ok()) return own.status();
    return OwnMember{std::move(*lock), std::move(*own)};
  }
  // The member may be writing the file just now.
  for (int i = 0; i < kPeersFileReadsMax; ++i, std::this_thread::sleep_for(kRecoveryPoll))
    if (auto own = read_peers_file(fs, dir); own && own->cluster_id() == identity->cluster_id)
      return OwnMember{nullptr, std::move(*own)};
  return Status::failed_precondition("the member has no peers to lose, or runs an older release; " +
                                     lock.status().message());
}

Result<Remains> ask_remaining_members(const OwnMember& member, const MemberTls& tls) {
  const pb::ClusterAnswer& own = member.own;
  Questions questions{{}, {}, kSurvivorTimeout};
  for (const pb::ClusterInfo::Member& one : own.info().members())
    if (one.id() != own.self().id() || member.lock == nullptr)
      questions.urls.insert(questions.urls.end(), one.peer_urls().begin(), one.peer_urls().end());
  Survey survey = take_survey(questions, tls);
  for (const PeerAnswer& one : survey) {
    if (one.status.code() == Code::kFailedPrecondition)
      return Status::failed_precondition(
          "a member may be running, but gave no answer (" + one.status.message() +
          "); give this command the member's options for peer TLS, or stop that process");
    if (is_successor_of(one.answer, own.cluster_id()))
      return Status::failed_precondition("the cluster was recovered already, as " + one.url +
                                         " reports. This member joins the new cluster when it runs");
  }
  survey.push_back({{}, Status::ok(), own});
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
  for (const std::string& name : remains.without_data) std::printf("  %s runs without data\n", name.c_str());
  for (const std::string& name : remains.in_other_cluster)
    std::printf("  %s runs in another cluster\n", name.c_str());
  for (const std::string& name : remains.silent) std::printf("  %s was not reached\n", name.c_str());
}

void print_consequences(const pb::ClusterAnswer& own, const Remains& remains) {
  const uint64_t last = remains.survivors.front().last.index.value();
  std::printf(
      "This member is the best survivor. It will start a cluster with a new id from all entries of its "
      "log.\n");
  std::printf("Writes after index %llu are lost, even if the other members have acknowledged them.\n",
              static_cast<unsigned long long>(last));
  for (const pb::ClusterAnswer::Binding& receipt : own.receipts()) {
    const pb::ClusterInfo::Member* member = find_listed(own.info(), receipt.member());
    if (member != nullptr && receipt.index() > last)
      std::printf("%s is known to have had writes up to index %llu.\n", describe(*member).c_str(),
                  static_cast<unsigned long long>(receipt.index()));
  }
  if (!remains.silent.empty())
    std::printf("If the data of %s still exists, start them instead, and nothing is lost.\n",
                list_in_words(remains.silent).c_str());
}

bool is_confirmed() {
  std::printf("Recover the cluster from this member? Type yes: ");
  std::fflush(stdout);
  std::string line;
  std::getline(std::cin, line);
  const std::string word = option_text::to_lower(option_text::trim(line));
  return word == "yes" || word == "y";
}

/// Only root can give a file away. Others share it with the group, through which a member reads its data
/// after its user id has changed, as on a volume with Kubernetes' fsGroup.
bool share_with_owner(const std::string& path, const struct stat& owner) {
  if (owner.st_uid == ::geteuid()) return true;
  if (::geteuid() == 0) return ::lchown(path.c_str(), owner.st_uid, owner.st_gid) == 0;
  return ::lchown(path.c_str(), ::geteuid(), owner.st_gid) == 0 && ::chmod(path.c_str(), 0640) == 0;
}

/// The member must be able to read the file as soon as it appears, also if root runs this command.
Status leave_request(storage::FileSystem& fs, const std::string& dir, uint64_t cluster_id) {
  const std::string name = std::string(kRecoverFile) + ".new";
  RALLY_RETURN_IF_ERROR(write_checked_file(fs, dir, name, recovery_request(cluster_id, std::time(nullptr))));
  struct stat owner = {};
  if (::stat((dir + "/" + kIdentityFile).c_str(), &owner) != 0 || !share_with_owner(dir + "/" + name, owner))
    return Status::failed_precondition("run the command as root, or as the owner of " + dir);
  RALLY_RETURN_IF_ERROR(fs.rename(dir + "/" + name, dir + "/" + kRecoverFile));
  return fs.sync_directory(dir);
}

Status await_recovery(storage::FileSystem& fs, const std::string& dir, uint64_t old_id) {
  for (int i = 0; i < kRecoveryPollsMax; ++i, std::this_thread::sleep_for(kRecoveryPoll)) {
    const Result<bool> is_pending = fs.exists(dir + "/" + kRecoverFile);
    const Result<Identity> identity = read_member_identity(fs, dir);
    if (!identity.is_ok() || !is_pending.is_ok() || *is_pending) continue;
    if (identity->cluster_id == old_id)
      return Status::failed_precondition("the member has refused; its log says why");
    std::printf(
        "The new cluster is %s. The other members join it when they run.\n"
        "Remove those that are gone for good with 'rallypoint member remove NAME'.\n",
        id_text(identity->cluster_id).c_str());
    return Status::ok();
  }
  return Status::unavailable("the member has not finished yet; see its log. It goes on at its next start");
}

Status recover_from(const Options& options, bool asks) {
  storage::PosixFileSystem fs;
  const Result<OwnMember> member = read_own_member(fs, options.data_dir);
  if (!member.is_ok()) return member.status();
  const Result<MemberTls> tls = load_member_tls(options);
  if (!tls.is_ok()) return tls.status();
  const Result<Remains> remains = ask_remaining_members(*member, *tls);
  if (!remains.is_ok()) return remains.status();
  print_remains(member->own, *remains);
  RALLY_RETURN_IF_ERROR(remains->check_recovery_by(member->own.self().id()));
  print_consequences(member->own, *remains);
  if (asks && !is_confirmed())
    return Status(Code::kCancelled, "nothing was changed; type yes, or give --yes");
  RALLY_RETURN_IF_ERROR(leave_request(fs, options.data_dir, member->own.cluster_id()));
  if (member->lock == nullptr) return await_recovery(fs, options.data_dir, member->own.cluster_id());
  std::printf(
      "Start this member within an hour, as usual. It then begins the new cluster, and the others join "
      "it.\n");
  return Status::ok();
}

}  // namespace

std::optional<int> run_recover_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || arguments[0] != "recover") return std::nullopt;
  close_early_listeners();
  std::vector<std::string> member_options(arguments.begin() + 1, arguments.end());
  if (std::ranges::any_of(member_options,
                          [](const auto& word) { return word == "--help" || word == "-h"; })) {
    std::fputs(kRecoverUsage, stdout);
    return 0;
  }
  const bool asks =
      std::erase_if(member_options, [](const auto& word) { return word == "--yes" || word == "-y"; }) == 0;
  const ParsedOptions parsed = parse_options(member_options, process_environment(), OptionUse::kCommand);
  std::fputs(parsed.out.c_str(), stdout);
  std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  const Status status = recover_from(*parsed.options, asks);
  std::fflush(stdout);
  if (!status.is_ok()) std::fprintf(stderr, "can't recover: %s\n", status.message().c_str());
  return status.is_ok() ? 0 : 1;
}

}  // namespace rallypoint::server
