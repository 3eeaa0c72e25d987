#include "server/lifecycle/recovery/leave_out_command.h"

#include <algorithm>
#include <cstdio>
#include <thread>

#include "server/clients/rpc/early_listen.h"
#include "server/common/config/options.h"
#include "server/common/config/options_table.h"
#include "server/common/tls/member_tls.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/bootstrap.h"
#include "server/lifecycle/directory/crash_notes.h"
#include "server/lifecycle/directory/directory_owner.h"
#include "server/lifecycle/founding/peer_questions.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kLeaveOutUsage =
    "usage: rallypoint leave-out ENTRY.STEP [--data-dir PATH] [the member's other options]\n"
    "Makes a stopped member leave out a step of the log in which it has crashed. The write of that step is\n"
    "lost. Use it only if all members crash there, and run it on each. The member's log names the step.\n";

/// A member that crashes at each start runs for a moment, so one that gives no clear answer is asked again.
constexpr int kQuestionsMax = 3;
constexpr Duration kAnswerTimeout = Duration::seconds(2);
constexpr auto kQuestionPause = std::chrono::milliseconds(500);

/// OK if the member has not applied the step, AlreadyExists if it has, and FailedPrecondition if that is
/// unclear.
Status judge_answer(const pb::ClusterAnswer& answer, uint64_t cluster_id, LogStep step) {
  if (answer.stage() == pb::ClusterAnswer::WAITING) return Status::unavailable("it has no data");
  if (answer.cluster_id() != cluster_id) return Status::unavailable("its address belongs to another cluster");
  if (!answer.has_progress())
    return Status::failed_precondition(
        "runs an older release, which does not say whether it has applied the step; upgrade it first");
  const pb::ClusterAnswer::Progress& progress = answer.progress();
  if (std::ranges::count(progress.left_out(), step.text()) != 0) return Status::ok();
  if (progress.applied() >= step.entry)
    return Status::already_exists(
        "has applied the step, so its write may have been acknowledged, and the fault lies with this member. "
        "Check this machine, and start this member again. If it still crashes, replace it");
  if (progress.committed() >= step.entry)
    return Status::failed_precondition("is about to apply the step; see whether it crashes, and try again");
  if (progress.logged_at_start() >= step.entry && progress.last_crash() != step.text())
    return Status::failed_precondition(
        "may have applied the step before it was restarted. Stop it, and give its data directory to "
        "'rallypoint "
        "snapshot restore'. That keeps the write. If it crashes too, try this command again");
  return Status::ok();
}

/// Unavailable if the member cannot be reached. Otherwise like judge_answer().
Status ask_member(const pb::ClusterInfo::Member& member, uint64_t cluster_id, LogStep step,
                  const MemberTls& tls) {
  Status result = Status::unavailable("it has no peer URL");
  const std::vector<std::string> urls(member.peer_urls().begin(), member.peer_urls().end());
  for (const PeerAnswer& one : take_survey({urls, {}, kAnswerTimeout}, tls)) {
    if (one.status.is_ok()) return judge_answer(one.answer, cluster_id, step);
    if (one.status.code() != Code::kUnavailable)
      return Status::failed_precondition("may be running, but gave no answer (" + one.status.message() +
                                         "); give this command all options of this member");
    result = one.status;
  }
  return result;
}

Status ask_other_members(const Options& options, const Identity& identity, const pb::ClusterInfo& cluster,
                         LogStep step) {
  const Result<MemberTls> tls = load_member_tls(options);
  if (!tls.is_ok()) return tls.status();
  for (const pb::ClusterInfo::Member& member : cluster.members()) {
    if (member.id() == identity.member.value()) continue;
    Status status = ask_member(member, identity.cluster_id, step, *tls);
    for (int i = 1; i < kQuestionsMax && status.code() == Code::kFailedPrecondition; ++i) {
      std::this_thread::sleep_for(kQuestionPause);
      status = ask_member(member, identity.cluster_id, step, *tls);
    }
    const std::string name = "the member at " + (member.peer_urls().empty() ? "" : member.peer_urls(0));
    if (!status.is_ok() && status.code() != Code::kUnavailable)
      return Status::failed_precondition(name + " " + status.message());
    if (status.is_ok())
      std::printf("%s has not applied the step\n", name.c_str());
    else
      std::printf("%s was not reached (%s); if it has applied the step, the cluster loses that write\n",
                  name.c_str(), status.message().c_str());
  }
  return Status::ok();
}

Status leave_out(const Options& options, LogStep step) {
  storage::PosixFileSystem fs;
  const std::string& dir = options.data_dir;
  RALLY_RETURN_IF_ERROR(act_as_owner_of({dir}, RootRights::kReading));
  const auto member = open_stopped_member(fs, dir);
  if (!member.is_ok()) return member.status();
  const auto notes = read_crash_notes(fs, dir);
  if (!notes.is_ok()) return notes.status();
  if (notes->left_out.contains(step)) return Status::ok();
  if (!notes->last_crash)
    return Status::failed_precondition(
        "the member of " + dir +
        " has not crashed in a step of the log, or has applied it since. A lack of memory, disk space or "
        "file "
        "descriptors does not count: raise the limit, and start the member again");
  if (notes->last_crash->at != step)
    return Status::failed_precondition("the member of " + dir + " has crashed in step " +
                                       notes->last_crash->at.text() + ", not in this one");
  const auto own = describe_stopped_member(fs, dir, member->identity);
  if (!own.is_ok()) return own.status();
  RALLY_RETURN_IF_ERROR(ask_other_members(options, member->identity, own->info(), step));
  return add_left_out_step(fs, dir, *notes->last_crash);
}

/// Removes the first word that is a step and not the value of an option.
std::optional<LogStep> take_step_argument(std::vector<std::string>& words) {
  bool is_value = false;
  for (auto word = words.begin(); word != words.end(); ++word) {
    if (const auto step = is_value ? std::nullopt : LogStep::parse(*word)) {
      words.erase(word);
      return step;
    }
    const size_t dashes = std::min(word->find_first_not_of('-'), word->size());
    const OptionRow* option = dashes == 0 ? nullptr : find_option(word->substr(dashes));
    is_value = option != nullptr && !option->is_flag;
  }
  return std::nullopt;
}

}  // namespace

std::optional<int> run_leave_out_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || arguments[0] != "leave-out") return std::nullopt;
  close_early_listeners();
  std::vector<std::string> member_options(arguments.begin() + 1, arguments.end());
  if (std::ranges::any_of(member_options,
                          [](const auto& word) { return word == "--help" || word == "-h"; })) {
    std::fputs(kLeaveOutUsage, stdout);
    return 0;
  }
  const std::optional<LogStep> step = take_step_argument(member_options);
  if (!step) {
    std::fputs(kLeaveOutUsage, stderr);
    return 2;
  }
  const ParsedOptions parsed = parse_options(member_options, process_environment(), OptionUse::kCommand);
  std::fputs(parsed.out.c_str(), stdout);
  std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  if (const Status status = leave_out(*parsed.options, *step); !status.is_ok()) {
    std::fflush(stdout);
    std::fprintf(stderr, "can't leave out step %s: %s\n", step->text().c_str(), status.message().c_str());
    return 1;
  }
  std::printf(
      "This member now leaves out step %s. Do the same on each member that crashes there, and start them.\n",
      step->text().c_str());
  return 0;
}

}  // namespace rallypoint::server
