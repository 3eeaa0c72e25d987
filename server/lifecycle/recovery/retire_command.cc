#include "server/lifecycle/recovery/retire_command.h"

#include <cstdio>

#include "raft/base/cluster_id.h"
#include "raft/base/option_text.h"
#include "server/lifecycle/founding/hold.h"
#include "server/lifecycle/recovery/request_delivery.h"
#include "storage/fs/posix_file_system.h"

namespace rallypoint::server {
namespace {

constexpr const char* kRetireUsage =
    "usage: rallypoint retire [--cluster ID] [--data-dir PATH] [--yes]\n"
    "Makes a member leave its cluster and join another, when two clusters exist where one should. Run it on\n"
    "each machine of the cluster that you give up; the member may run. Its data moves to PATH/retired-N "
    "when\n"
    "the other cluster's leader takes it, and is never deleted. Until then 'rallypoint revive' undoes this.\n"
    "A member that votes needs --cluster, and nothing happens to a member of any other cluster.\n"
    "It asks, unless --yes is given.\n";
constexpr const char* kReviveUsage =
    "usage: rallypoint revive [--data-dir PATH] [--yes]\n"
    "Makes a member vote in its old cluster again, although 'rallypoint recover' has replaced that, or\n"
    "although the member was retired. Run it on the member's machine; the member may run. The others that\n"
    "wait for the recovered cluster follow it. It asks, unless --yes is given.\n";

struct Addressee {
  Identity identity;
  std::unique_ptr<DirectoryLock> lock;  ///< null if the member runs
};

Result<Addressee> find_addressee(storage::FileSystem& fs, const std::string& dir) {
  Result<Identity> identity = read_member_identity(fs, dir);
  if (!identity.is_ok())
    return Status::failed_precondition(identity.status().message() + "; give the --data-dir of the member");
  auto lock = DirectoryLock::acquire(dir);
  return Addressee{std::move(*identity), lock.is_ok() ? std::move(*lock) : nullptr};
}

/// Returns the cause of the member's hold, or UNKNOWN if it votes.
Result<pb::WayBack::Cause> cause_of_hold(storage::FileSystem& fs, const std::string& dir,
                                         const Identity& identity) {
  const auto hold = read_hold(fs, dir, identity, false);
  if (!hold.is_ok()) return hold.status();
  return *hold ? (*hold)->cause() : pb::WayBack::UNKNOWN;
}

Status retire_member(const MemberCommandLine& line, const std::string& dir,
                     const std::optional<std::string>& cluster) {
  const std::optional<uint64_t> named =
      option_text::parse_unsigned("0x" + option_text::to_lower(cluster.value_or("1")));
  if (!named)
    return Status::invalid_argument(
        "--cluster needs the id that 'rallypoint status' names, such as cdf818194e3a8c32");
  storage::PosixFileSystem fs;
  const Result<Addressee> member = find_addressee(fs, dir);
  if (!member.is_ok()) return member.status();
  const Identity& identity = member->identity;
  const std::string place = "Member " + identity.name + " is in cluster " + id_text(identity.cluster_id);
  if (cluster && *named != identity.cluster_id) {
    std::printf("%s, not in %s. Nothing was changed.\n", place.c_str(), id_text(*named).c_str());
    return Status::ok();
  }
  const auto held_for = cause_of_hold(fs, dir, identity);
  if (!held_for.is_ok()) return held_for.status();
  // On the wrong machine, it would take a voter from the cluster that the operator wants to keep.
  if (!cluster && *held_for == pb::WayBack::UNKNOWN)
    return Status::failed_precondition("this member votes in cluster " + id_text(identity.cluster_id) +
                                       ", which may be the one that serves. Name the cluster to give up with "
                                       "--cluster; 'rallypoint status' shows the ids");
  std::printf(
      "%s. It will stop voting there, and join another cluster when it reaches one that has a leader.\n"
      "Writes that only this cluster has are not carried over. The data stays in %s/retired-N.\n",
      place.c_str(), dir.c_str());
  RALLY_RETURN_IF_ERROR(line.confirm("Retire this member?"));
  const bool is_running = member->lock == nullptr;
  RALLY_RETURN_IF_ERROR(
      deliver_request(fs, dir, {OperatorRequest::Kind::kRetire, identity.cluster_id}, is_running));
  if (!is_running) {
    std::puts("Start this member within an hour, as usual. It then retires.");
    return Status::ok();
  }
  // An older release refuses without a word.
  const auto cause = cause_of_hold(fs, dir, identity);
  const Result<Identity> still = read_member_identity(fs, dir);
  if (still.is_ok() && still->cluster_id == identity.cluster_id && cause.is_ok() &&
      *cause == pb::WayBack::UNKNOWN)
    return Status::failed_precondition("the member has refused; its log says why");
  std::puts("This member is retired. Do the same on the other members of its cluster.");
  return Status::ok();
}

Status revive_member(const MemberCommandLine& line, const std::string& dir) {
  storage::PosixFileSystem fs;
  const Result<Addressee> member = find_addressee(fs, dir);
  if (!member.is_ok()) return member.status();
  const Identity& identity = member->identity;
  const auto cause = cause_of_hold(fs, dir, identity);
  if (!cause.is_ok()) return cause.status();
  if (*cause != pb::WayBack::UNKNOWN && *cause != pb::WayBack::SUPERSEDED && *cause != pb::WayBack::RETIRED)
    return Status::failed_precondition(
        "this member was removed, or its data is an older copy or differs, so it must "
        "not vote with that; its log says how it returns");
  std::printf(
      "Member %s will vote in cluster %s again. If another cluster has replaced that, both then take writes\n"
      "until you retire one.\n",
      identity.name.c_str(), id_text(identity.cluster_id).c_str());
  RALLY_RETURN_IF_ERROR(line.confirm("Revive the old cluster?"));
  const bool is_running = member->lock == nullptr;
  RALLY_RETURN_IF_ERROR(
      deliver_request(fs, dir, {OperatorRequest::Kind::kRevive, identity.cluster_id}, is_running));
  std::puts(is_running ? "This member votes again. 'rallypoint status' shows what is left to do."
                       : "Start this member within an hour, as usual. It then votes again.");
  return Status::ok();
}

}  // namespace

std::optional<int> run_retire_or_revive_command(const std::vector<std::string>& arguments) {
  if (arguments.empty() || (arguments[0] != "retire" && arguments[0] != "revive")) return std::nullopt;
  MemberCommandLine line(arguments);
  if (arguments[0] == "revive")
    return line.run(kReviveUsage,
                    [&](const Options& options) { return revive_member(line, options.data_dir); });
  const std::optional<std::string> cluster = line.take_value("--cluster");
  return line.run(kRetireUsage,
                  [&](const Options& options) { return retire_member(line, options.data_dir, cluster); });
}

}  // namespace rallypoint::server
