#include "tests/sim/node/member_changes.h"

#include "tests/sim/node/client_port.h"
#include "tests/sim/node/node.h"

namespace rallypoint::node_sim {
namespace {

/// With so many requests open, the administrator waits.
constexpr size_t kOpenChangesMax = 3;

std::string peer_url_of(size_t machine) {
  return "http://n" + std::to_string(machine + 1) + ":2380";
}

}  // namespace

raft::Membership founders(size_t count) {
  raft::Membership membership;
  pb::ClusterInfo info;
  for (uint64_t id = 1; id <= count; ++id) {
    raft::put_in(membership.voters, {NodeId(id), {}});
    auto* member = info.add_members();
    member->set_id(id);
    member->set_name("n" + std::to_string(id));
    member->add_peer_urls(peer_url_of(id - 1));
  }
  membership.context = server::encode(info);
  return membership;
}

void MemberChanges::start() {
  world_.scheduler.after(world_.between(Duration::millis(10), Duration::millis(1500)), [this] {
    for (size_t i = 0; i < world_.size() && !newest_.is_zero(); ++i) advance(world_.node(i));
    start();
  });
}

NodeId MemberChanges::listed_id(const SimNode& node) const {
  const std::string url = peer_url_of(node.index());
  for (const auto& member : info_.members())
    if (member.peer_urls(0) == url) return NodeId(member.id());
  return {};
}

void MemberChanges::advance(SimNode& node) {
  if (raft::is_voter(membership_, node.id()) || (!world_.calm && world_.random.chance(1, 3))) return;
  const NodeId id = listed_id(node);
  if (!id.is_zero() && id != node.id()) return node.join_as(id, membership_.context);
  if (open_calls_ >= kOpenChangesMax) return;
  if (id.is_zero()) {
    const std::string unique_url = "http://addition" + std::to_string(additions_.size()) + ":2380";
    const bool as_learner = world_.random.chance(1, 2);
    additions_[unique_url].as_learner = as_learner;
    ask({.kind = Kind::kAdd, .peer_urls = {peer_url_of(node.index()), unique_url}, .learner = as_learner});
  } else if (server::is_learner_by_choice(membership_, id)) {
    ask({.kind = Kind::kPromote, .id = id.value()});
  }
}

void MemberChanges::remove(const SimNode& node) {
  if (open_calls_ < kOpenChangesMax) ask({.kind = Kind::kRemove, .id = node.id().value()});
}

void MemberChanges::ask(const server::ChangeMember& change) {
  const SimNode& through = world_.node(world_.random.below(world_.size()));
  if (!through.is_up()) return;
  const std::string name = "member change " + std::to_string(static_cast<int>(change.kind)) + " of " +
                           (change.kind == Kind::kAdd ? change.peer_urls[1] : std::to_string(change.id));
  world_.trace.say(through.id(), "is asked for ", name);
  ++open_calls_;
  ++not_refused_[{change.kind, change.id}];
  const auto make = [&](server::Call call) {
    server::ChangeMember request = change;
    request.call = call;
    request.call.caller = auth::Caller::kMember;  // has the rights of root
    return request;
  };
  world_.port->call(through.index(), make,
                    [this, change, name, id = through.id()](const server::Reply* reply) {
                      --open_calls_;
                      if (judge(reply) == Result3::kUnknown)
                        return world_.counters.add("member changes unknown");
                      const auto* status = std::get_if<Status>(&reply->body);
                      if (status == nullptr || status->is_ok()) return check_done(change, id, *reply);
                      world_.trace.say(id, "refuses ", name, ": ", *status);
                      world_.counters.add("member changes refused");
                      --not_refused_[{change.kind, change.id}];
                      if (change.kind == Kind::kAdd) additions_[change.peer_urls[1]].is_refused = true;
                      check_only_requested_changes();
                    });
}

void MemberChanges::check_done(const server::ChangeMember& change, NodeId through,
                               const server::Reply& reply) {
  const NodeId id(change.kind == Kind::kAdd ? std::get<server::Member>(reply.body).id : change.id);
  bool is_done = server::was_removed(info_, id);
  if (change.kind == Kind::kAdd) {
    world_.counters.add(change.learner ? "members added as learners" : "members added as voters");
    is_done |= additions_[change.peer_urls[1]].id == id;
  } else if (change.kind == Kind::kPromote) {
    world_.counters.add("members promoted");
    is_done |= raft::is_voter(membership_, id);
  } else {
    world_.counters.add("members removed");
    // A member answers its own removal when that is committed, which may be before anybody has applied it.
    promised_removals_.insert(change.id);
    is_done |= id == through;
  }
  NODE_REQUIRE(is_done, property::kMembers, "change", static_cast<int>(change.kind), "of member", id,
               "is confirmed, but not made");
}

void MemberChanges::applied(const server::StateMachine& machine) {
  if (machine.applied().index <= newest_) return;
  newest_ = machine.applied().index;
  membership_ = machine.applied().membership;
  info_ = server::cluster_info_of(membership_);
  for (const auto& member : info_.members()) {
    const NodeId id(member.id());
    NODE_REQUIRE(raft::find_member(membership_, id) != nullptr && !server::was_removed(info_, id),
                 property::kMembers, "member", id, "is listed, but takes no part");
    if (member.peer_urls_size() == 1) continue;
    const NodeId before = std::exchange(additions_.at(member.peer_urls(1)).id, id);
    NODE_REQUIRE(before.is_zero() || before == id, property::kMembers, member.peer_urls(1), "is added twice");
  }
  check_only_requested_changes();
}

void MemberChanges::check_only_requested_changes() {
  const auto is_requested = [this](Kind kind, uint64_t id) { return not_refused_[{kind, id}] > 0; };
  for (const uint64_t id : info_.removed())
    NODE_REQUIRE(is_requested(Kind::kRemove, id), property::kRefused, "member", id, "is removed");
  for (const auto& [url, addition] : additions_) {
    if (addition.id.is_zero()) continue;
    NODE_REQUIRE(!addition.is_refused, property::kRefused, url, "is added");
    if (addition.as_learner && raft::is_voter(membership_, addition.id))
      NODE_REQUIRE(is_requested(Kind::kPromote, addition.id.value()), property::kMembers, "learner",
                   addition.id, "votes without a promotion");
  }
}

void MemberChanges::check_removed(NodeId id) const {
  NODE_REQUIRE(server::was_removed(info_, id), property::kStops, "member", id, "stops, but was not removed");
}

bool MemberChanges::is_complete() const {
  for (size_t i = 0; i < world_.size(); ++i) {
    const SimNode& node = world_.node(i);
    const raft::Member* voter = raft::find_in(membership_.voters, node.id());
    if (voter == nullptr || voter->directory != node.directory() ||
        promised_removals_.contains(node.id().value()))
      return false;
  }
  return open_calls_ == 0;
}

}  // namespace rallypoint::node_sim
