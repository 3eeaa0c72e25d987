#include "client/cli/member_choice.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

namespace rallypoint::client::cli {
namespace {

std::optional<uint64_t> parse_member_id(std::string_view text) {
  if (text.starts_with("0x") || text.starts_with("0X")) text.remove_prefix(2);
  return to_uint64(text, 16);
}

bool lists_member_id(const etcdserverpb::MemberListResponse& list, std::optional<uint64_t> id) {
  return std::any_of(list.members().begin(), list.members().end(),
                     [&](const etcdserverpb::Member& member) { return id == member.id(); });
}

std::string describe_members(const etcdserverpb::MemberListResponse& list) {
  std::string text = "The members are:";
  for (const etcdserverpb::Member& member : list.members())
    text += fmt::format("\n  {:<16}  {}  {}", member_id(member.id()),
                        member.name().empty() ? "(not started, so it has no name yet)" : member.name(),
                        fmt::join(member.peerurls(), ","));
  return printable(text);
}

}  // namespace

Outcome MemberChoice::failed(const Context& c, const Status& status) const {
  Outcome failure = c.failed(status);
  if (!hint.empty() && (status.code() == Code::kNotFound || status.code() == Code::kFailedPrecondition))
    failure.hint = hint;
  return failure;
}

MemberChoice choose_member(const etcdserverpb::MemberListResponse& list, const std::string& argument) {
  const std::optional<uint64_t> id = parse_member_id(argument);
  if (id && lists_member_id(list, id)) return {{}, *id};
  std::vector<uint64_t> named;
  for (const etcdserverpb::Member& member : list.members())
    if (!argument.empty() && member.name() == argument) named.push_back(member.id());
  if (named.size() == 1) return {{}, named.front()};
  if (named.size() > 1)
    return {Outcome::bad_arguments(
        fmt::format("{} members have the name {}; give the id of one", named.size(), go_quoted(argument)),
        describe_members(list))};
  if (id) return {{}, *id, describe_members(list)};
  return {Outcome::bad_arguments(
      fmt::format("no member has the name or the hexadecimal id {}", go_quoted(argument)),
      describe_members(list))};
}

MemberChoice choose_member(Context& c, const std::string& argument) {
  const std::optional<uint64_t> id = parse_member_id(argument);
  etcdserverpb::MemberListRequest request;
  if (id) {
    const auto local = c.session().call(kMemberList, request);
    if (local.is_ok() && lists_member_id(local.value(), id)) return {{}, *id};
    if (local.status().code() == Code::kUnavailable || local.status().code() == Code::kDeadlineExceeded)
      return {c.failed(local.status())};
  }
  // A member that is behind, or has no data, may list another id for a name.
  request.set_linearizable(true);
  const auto list = c.session().call(kMemberList, request);
  if (!list.is_ok()) return {c.failed(list.status())};
  return choose_member(list.value(), argument);
}

}  // namespace rallypoint::client::cli
