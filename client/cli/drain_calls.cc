#include "client/cli/drain_calls.h"

#include <fmt/format.h>

#include <set>

#include "raft/base/known_texts.h"
#include "raft/base/reason.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {

Result<DrainsByNode> list_drains(Session& session) {
  DrainsByNode drains;
  v1::ListDrainsRequest request;
  while (true) {
    const auto page = session.call(kListDrains, request);
    if (!page.is_ok()) return page.status();
    for (const v1::Drain& drain : page->drains()) drains[drain.node()] = drain;
    if (!page->more() || page->drains().empty()) return drains;
    request.set_after(page->drains().rbegin()->node());
  }
}

Outcome take_node_names(Context& c, std::string_view command) {
  if (c.arguments.empty())
    return Outcome::bad_arguments(fmt::format("{} takes the names of one or more nodes", command),
                                  kShowNodeNames);
  for (const std::string& name : c.arguments)
    if (name.empty() || !is_utf8(name))
      return Outcome::bad_arguments(go_quoted(name) + " is not the name of a node", kShowNodeNames);
  std::set<std::string> seen;
  std::erase_if(c.arguments, [&](const std::string& name) { return !seen.insert(name).second; });
  return {};
}

Outcome failed_or_too_old(const Context& c, const Status& status, std::string_view command) {
  constexpr const char* kUpgrade =
      "Upgrade all members, or end a downgrade with `rallypoint downgrade cancel`.";
  if (status.code() == Code::kUnimplemented)
    return {kExitError,
            fmt::format("{} needs cluster version 6.0, and this member does not know it", command),
            "It runs an older release, or it is etcd. Upgrade all members."};
  if (status.reason() != Reason::kClusterVersionTooLow) return c.failed(status);
  // The member names the RPC, which the user has not typed.
  const std::string_view needs = known_texts::version_needed_by_rpc(status.message());
  return {kExitError, needs.empty() ? status.message() : fmt::format("{}{}", command, needs), kUpgrade};
}

}  // namespace rallypoint::client::cli
