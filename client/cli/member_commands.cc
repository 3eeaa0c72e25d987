// member list, add, remove, update, promote, and the rows of the commands that work on a data directory.
#include <fmt/format.h>

#include "client/cli/command.h"
#include "client/cli/kv_requests.h"
#include "client/cli/member_choice.h"
#include "client/cli/options.h"
#include "client/cli/text.h"
#include "raft/base/shell_word.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kNameOrId = "The member is given by its name or id.";

Outcome needs_one_member(const char* command) {
  return Outcome::bad_arguments(fmt::format("member {} command needs member ID as argument", command), "Give one name or id. `rallypoint member list` shows them.");
}

void add_urls(google::protobuf::RepeatedPtrField<std::string>& urls, const std::string& text) {
  for (size_t from = 0; from <= text.size();) {
    const size_t comma = std::min(text.find(',', from), text.size());
    *urls.Add() = text.substr(from, comma - from);
    from = comma + 1;
  }
}

Run declare_member_list(CLI::App& app) {
  const auto consistency = std::make_shared<std::string>("l");
  add_consistency(app, *consistency);
  return [consistency](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("member list command takes no argument");
    const Result<bool> serializable = is_serializable(*consistency);
    if (!serializable.is_ok()) return {kExitBadFeature, serializable.status().message(), {}};
    etcdserverpb::MemberListRequest request;
    request.set_linearizable(!serializable.value());
    auto response = c.session().call(kMemberList, request);
    return response.is_ok() ? printed(c.printer.member_list(*response)) : c.failed(response.status());
  };
}

Run declare_add(CLI::App& app) {
  const auto urls = std::make_shared<std::string>();
  const auto learner = std::make_shared<bool>(false);
  add_text(app, "--peer-urls", *urls, "The URLs at which the other members reach it.", "URL,...");
  app.add_flag("--learner", *learner, "Add a member that does not vote until it is promoted.");
  return [urls, learner](Context& c) -> Outcome {
    if (c.arguments.empty()) return Outcome::bad_arguments("member name not provided", "e.g.: rallypoint member add n4 --peer-urls=http://10.0.0.4:2380");
    if (c.arguments.size() > 1) return Outcome::bad_arguments("too many arguments", "Several URLs are separated by commas, without blanks.");
    if (urls->empty()) return Outcome::bad_arguments("member peer urls not provided", "e.g.: rallypoint member add n4 --peer-urls=http://10.0.0.4:2380");
    etcdserverpb::MemberAddRequest request;
    add_urls(*request.mutable_peerurls(), *urls);
    request.set_islearner(*learner);
    auto response = c.session().call(kMemberAdd, request);
    if (!response.is_ok()) return c.failed(response.status());
    const Outcome outcome = printed(c.printer.member_add(*response));
    if (outcome.code != kExitOk || !c.printer.is_simple()) return outcome;
    std::string cluster;
    for (const etcdserverpb::Member& member : response->members())
      for (const std::string& url : member.peerurls())
        cluster += (cluster.empty() ? "" : ",") + (member.id() == response->member().id() ? c.arguments[0] : member.name()) + '=' + url;
    // Scripts cut etcdctl's double quotes off or evaluate the lines, so those stay wherever a shell reads them as text.
    const auto quoted = [](const std::string& text) {
      const std::string as_in_etcdctl = go_quoted(text);
      return as_in_etcdctl.find_first_of("$`\\!") == std::string::npos ? as_in_etcdctl : shell_word(text);
    };
    c.out << "\nETCD_NAME=" << quoted(c.arguments[0]) << "\nETCD_INITIAL_CLUSTER=" << quoted(cluster) << "\nETCD_INITIAL_ADVERTISE_PEER_URLS=" << quoted(*urls)
          << "\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n";
    return {};
  };
}

/// remove and promote: one member and nothing else.
template <class M>
Run with_id(const char* name, const M& method, Status (Printer::*print)(uint64_t, const typename M::Response&)) {
  return [=](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return needs_one_member(name);
    const MemberChoice member = choose_member(c, c.arguments[0]);
    if (member.outcome.code != kExitOk) return member.outcome;
    typename M::Request request;
    request.set_id(member.id);
    auto response = c.session().call(method, request);
    return response.is_ok() ? printed((c.printer.*print)(member.id, *response)) : member.failed(c, response.status());
  };
}
Run declare_remove(CLI::App&) {
  return with_id("remove", kMemberRemove, &Printer::member_remove);
}
Run declare_promote(CLI::App&) {
  return with_id("promote", kMemberPromote, &Printer::member_promote);
}

Run declare_update(CLI::App& app) {
  const auto urls = std::make_shared<std::string>();
  add_text(app, "--peer-urls", *urls, "The new URLs at which the other members reach it.", "URL,...");
  return [urls](Context& c) -> Outcome {
    if (c.arguments.size() != 1) return needs_one_member("update");
    if (urls->empty()) return Outcome::bad_arguments("member peer urls not provided", "e.g.: --peer-urls=http://10.0.0.4:2380");
    const MemberChoice member = choose_member(c, c.arguments[0]);
    if (member.outcome.code != kExitOk) return member.outcome;
    etcdserverpb::MemberUpdateRequest request;
    request.set_id(member.id);
    add_urls(*request.mutable_peerurls(), *urls);
    auto response = c.session().call(kMemberUpdate, request);
    return response.is_ok() ? printed(c.printer.member_update(member.id, *response)) : member.failed(c, response.status());
  };
}

}  // namespace

std::vector<Command> member_commands() {
  return {
      {"member list", "", "Lists the members.", "Columns: id, started or unstarted, name, peer URLs, client URLs, whether it is a learner.",
       "rallypoint member list\nrallypoint member list -w table\nrallypoint member list -w json --hex", declare_member_list, "Cluster"},
      {"member add", "<name>", "Adds a member to the cluster.", "Prints the environment variables with which to start the new member.",
       "rallypoint member add n4 --peer-urls=http://10.0.0.4:2380", declare_add, "Cluster"},
      {"member remove", "<member>", "Removes a member.", kNameOrId, "rallypoint member remove n3\nrallypoint member remove 8e9e05c52164694d", declare_remove, "Cluster"},
      {"member promote", "<member>", "Makes a learner a voter.", kNameOrId, "rallypoint member promote n4", declare_promote, "Cluster"},
      {"member update", "<member>", "Changes a member's peer URLs.", kNameOrId, "rallypoint member update n3 --peer-urls=http://10.0.0.5:2380", declare_update,
       "Cluster"},
      {"recover", "", "Makes this surviving member the start of a new cluster after the quorum is lost for good.",
       "--data-dir PATH is the survivor's data directory. The command names the members that it reached, the best survivor and what may be lost, and "
       "asks before it changes anything. With --yes, it does not ask. --drill makes the copy of a directory an unrelated cluster. "
       "--from FILE chooses the backup for members that wait without data.",
       "rallypoint recover --data-dir /var/lib/rallypoint", nullptr, "Cluster", Reach::kLocal},
      {"retire", "", "Makes this member leave its cluster and join another, when two exist.",
       "--data-dir PATH is the member's data directory. Its data is kept. With --cluster ID, a member of any other cluster stays as it is.",
       "rallypoint retire --cluster cdf818194e3a8c32 --data-dir /var/lib/rallypoint", nullptr, "Cluster", Reach::kLocal},
      {"revive", "", "Makes this member vote in its old cluster again after a recover or a retire.", "--data-dir PATH is the member's data directory.",
       "rallypoint revive --data-dir /var/lib/rallypoint", nullptr, "Cluster", Reach::kLocal},
      {"mark-directory", "", "Keeps etcd from starting on a data directory of an earlier release.",
       "--data-dir PATH is the member's data directory. The member may run. --undo removes the marker.",
       "rallypoint mark-directory --data-dir /var/lib/etcd", nullptr, "Cluster", Reach::kLocal},
      {"undo-import", "", "Gives etcd its old files back, without the writes since the import.",
       "--data-dir PATH is the data directory of a stopped member. Its data is kept. The command says which writes the files lack, and asks.",
       "rallypoint undo-import --data-dir /var/lib/etcd", nullptr, "Cluster", Reach::kLocal},
  };
}

}  // namespace rallypoint::client::cli
