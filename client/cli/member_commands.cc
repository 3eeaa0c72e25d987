// member list, add, remove, update, promote.
#include <fmt/format.h>

#include "client/cli/command.h"
#include "client/cli/options.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

constexpr const char* kShowIds = "`rallypoint member list` shows the ids.";

std::optional<uint64_t> one_member(const Context& c, const char* command, Outcome& wrong) {
  if (c.arguments.size() != 1) {
    wrong = Outcome::bad_arguments(fmt::format("member {} command needs member ID as argument", command), kShowIds);
    return std::nullopt;
  }
  std::string text = c.arguments[0].starts_with("0x") ? c.arguments[0].substr(2) : c.arguments[0];
  const auto id = to_uint64(text, 16);
  if (!id) wrong = Outcome::bad_arguments("bad member ID arg (\"" + c.arguments[0] + "\"), expecting ID in Hex", kShowIds);
  return id;
}

void add_urls(google::protobuf::RepeatedPtrField<std::string>& urls, const std::string& text) {
  for (size_t from = 0; from <= text.size();) {
    const size_t comma = std::min(text.find(',', from), text.size());
    *urls.Add() = text.substr(from, comma - from);
    from = comma + 1;
  }
}

Run declare_member_list(CLI::App&) {
  return [](Context& c) -> Outcome {
    if (!c.arguments.empty()) return Outcome::bad_arguments("member list command takes no argument");
    etcdserverpb::MemberListRequest request;
    request.set_linearizable(true);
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
    c.out << "\nETCD_NAME=" << go_quoted(c.arguments[0]) << "\nETCD_INITIAL_CLUSTER=" << go_quoted(cluster) << "\nETCD_INITIAL_ADVERTISE_PEER_URLS=" << go_quoted(*urls)
          << "\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n";
    return {};
  };
}

/// remove and promote: one id and nothing else.
template <class M>
Run with_id(const char* name, const M& method, Status (Printer::*print)(uint64_t, const typename M::Response&)) {
  return [=](Context& c) -> Outcome {
    Outcome wrong;
    const auto id = one_member(c, name, wrong);
    if (!id) return wrong;
    typename M::Request request;
    request.set_id(*id);
    auto response = c.session().call(method, request);
    return response.is_ok() ? printed((c.printer.*print)(*id, *response)) : c.failed(response.status());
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
    Outcome wrong;
    const auto id = one_member(c, "update", wrong);
    if (!id) return wrong;
    if (urls->empty()) return Outcome::bad_arguments("member peer urls not provided", "e.g.: --peer-urls=http://10.0.0.4:2380");
    etcdserverpb::MemberUpdateRequest request;
    request.set_id(*id);
    add_urls(*request.mutable_peerurls(), *urls);
    auto response = c.session().call(kMemberUpdate, request);
    return response.is_ok() ? printed(c.printer.member_update(*id, *response)) : c.failed(response.status());
  };
}

}  // namespace

std::vector<Command> member_commands() {
  return {
      {"member list", "", "Lists the members.", "Columns: id, started or unstarted, name, peer URLs, client URLs, whether it is a learner.",
       "rallypoint member list\nrallypoint member list -w table", declare_member_list, "Cluster"},
      {"member add", "<name>", "Adds a member to the cluster.", "Prints the environment variables with which to start the new member.",
       "rallypoint member add n4 --peer-urls=http://10.0.0.4:2380", declare_add, "Cluster"},
      {"member remove", "<id>", "Removes a member.", "", "rallypoint member remove 8e9e05c52164694d", declare_remove, "Cluster"},
      {"member promote", "<id>", "Makes a learner a voter.", "", "rallypoint member promote 8e9e05c52164694d", declare_promote, "Cluster"},
      {"member update", "<id>", "Changes a member's peer URLs.", "", "rallypoint member update 8e9e05c52164694d --peer-urls=http://10.0.0.5:2380", declare_update,
       "Cluster"},
  };
}

}  // namespace rallypoint::client::cli
