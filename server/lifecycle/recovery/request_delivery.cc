#include "server/lifecycle/recovery/request_delivery.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <ctime>
#include <iostream>
#include <thread>

#include "raft/base/option_text.h"
#include "server/clients/rpc/early_listen.h"
#include "server/common/system/checked_file.h"
#include "server/lifecycle/directory/directory_owner.h"
#include "server/lifecycle/directory/identity.h"
#include "server/lifecycle/migration/etcd_layout.h"

namespace rallypoint::server {
namespace {

constexpr auto kMemberPoll = std::chrono::milliseconds(100);
/// To recover, the member applies the rest of its log and opens its state twice.
constexpr int kMemberPollsMax = 1200;

/// Root acts as the owner. Others share the file with the group, through which a member reads its data after
/// its user id has changed, as on a volume with Kubernetes' fsGroup.
bool share_with_owner(const std::string& path, const struct stat& owner) {
  if (owner.st_uid == ::geteuid()) return true;
  return ::lchown(path.c_str(), ::geteuid(), owner.st_gid) == 0 && ::chmod(path.c_str(), 0640) == 0;
}

/// The member must be able to read the file as soon as it appears.
Status leave_request(storage::FileSystem& fs, const std::string& dir, const OperatorRequest& request) {
  const std::string name = std::string(kRecoverFile) + ".new";
  RALLY_RETURN_IF_ERROR(write_checked_file(fs, dir, name, request.text()));
  struct stat owner = {};
  const bool has_owner = ::stat((dir + "/" + kIdentityFile).c_str(), &owner) == 0 ||
                         ::stat((dir + "/" + kFirstStartFile).c_str(), &owner) == 0;
  if (!has_owner || !share_with_owner(dir + "/" + name, owner))
    return Status::failed_precondition("run the command as root, or as the owner of " + dir);
  RALLY_RETURN_IF_ERROR(fs.remove_all(dir + "/" + kRefusalFile));
  RALLY_RETURN_IF_ERROR(fs.rename(dir + "/" + name, dir + "/" + kRecoverFile));
  return fs.sync_directory(dir);
}

}  // namespace

bool MemberCommandLine::take_flag(const std::string& name) {
  return std::erase(words_, name) != 0;
}

std::optional<std::string> MemberCommandLine::take_value(const std::string& name) {
  const auto found = std::ranges::find_if(
      words_, [&](const std::string& word) { return word == name || word.starts_with(name + "="); });
  if (found == words_.end()) return std::nullopt;
  const bool is_apart = *found == name && found + 1 != words_.end() && !found[1].starts_with("--");
  std::string value = is_apart ? found[1] : found->substr(std::min(name.size() + 1, found->size()));
  words_.erase(found, found + (is_apart ? 2 : 1));
  return value;
}

int MemberCommandLine::run(const char* usage, const std::function<Status(const Options&)>& command) {
  close_early_listeners();
  if (take_flag("--help") || take_flag("-h")) {
    std::fputs(usage, stdout);
    return 0;
  }
  for (const char* flag : {"--yes", "-y"})
    if (take_flag(flag)) asks_ = false;
  const ParsedOptions parsed = parse_options(words_, process_environment(), OptionUse::kCommand);
  std::fputs(parsed.out.c_str(), stdout);
  std::fputs(parsed.error.c_str(), stderr);
  if (!parsed.options) return parsed.exit_code;
  Status status = act_as_owner_of(directories_of_etcd(*parsed.options), RootRights::kReading);
  if (status.is_ok()) status = command(*parsed.options);
  std::fflush(stdout);
  if (!status.is_ok()) std::fprintf(stderr, "can't %s: %s\n", name_.c_str(), status.message().c_str());
  return status.is_ok() ? 0 : 1;
}

Status MemberCommandLine::confirm(const std::string& question) const {
  if (!asks_) return Status::ok();
  std::printf("%s Type yes: ", question.c_str());
  std::fflush(stdout);
  char line[64] = {};  // The input may have no end, and a longer line is no consent.
  if (!std::cin.getline(line, sizeof line)) line[0] = '\0';
  const std::string word = option_text::to_lower(option_text::trim(line));
  if (word == "yes" || word == "y") return Status::ok();
  return {Code::kCancelled, "nothing was changed; type yes, or give --yes"};
}

Status await_member(const std::function<bool()>& is_done) {
  for (int i = 0; i < kMemberPollsMax; ++i, std::this_thread::sleep_for(kMemberPoll))
    if (is_done()) return Status::ok();
  return Status::unavailable("the member has not finished yet; see its log. It goes on at its next start");
}

Status deliver_request(storage::FileSystem& fs, const std::string& dir, OperatorRequest request,
                       bool is_running) {
  request.unix_time = std::time(nullptr);
  RALLY_RETURN_IF_ERROR(leave_request(fs, dir, request));
  if (!is_running) return Status::ok();
  std::puts("The member has the request, and goes on even if you interrupt this command.");
  std::fflush(stdout);
  RALLY_RETURN_IF_ERROR(await_member([&] {
    const Result<bool> is_pending = fs.exists(dir + "/" + kRecoverFile);
    return is_pending.is_ok() && !*is_pending;
  }));
  const Result<bool> is_refused = fs.exists(dir + "/" + kRefusalFile);
  if (!is_refused.is_ok() || !*is_refused) return is_refused.status();
  const Result<std::string> why = read_checked_file(fs, dir, kRefusalFile);
  return Status::failed_precondition(why.is_ok() ? *why : "the member has refused; its log says why");
}

}  // namespace rallypoint::server
