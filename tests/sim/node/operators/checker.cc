#include "tests/sim/node/operators/checker.h"

#include <algorithm>

#include "server/coordination/cluster_info.h"
#include "tests/sim/node/operators/machine.h"

namespace rallypoint::node_sim::operators {
namespace {

raft::Member member_of(const Record& record) {
  return {record.identity.member, record.identity.directory};
}

bool has_forgotten(const Record& record) {
  return record.past.forgotten.contains(record.identity.directory);
}

raft::Membership membership_in(const raft::Entry& entry) {
  return raft::decode_membership(entry.payload).value();
}

std::string names_of(const raft::Membership& membership) {
  std::string text;
  const pb::ClusterInfo info = server::cluster_info_of(membership);
  for (const auto& member : info.members())
    text += " " + name_of(machine_of(member.peer_urls(0))) +
            (raft::is_voter(membership, NodeId(member.id())) ? "" : "(learner)");
  return text;
}

bool is_majority(const std::vector<raft::Member>& voters,
                 const std::function<bool(const raft::Member&)>& counts) {
  return voters.empty() || 2 * static_cast<size_t>(std::ranges::count_if(voters, counts)) > voters.size();
}

}  // namespace

Record::Record(size_t index, Past& volume, const server::Bootstrapped& booted, unsigned size)
    : machine(index), past(volume), identity(booted.identity), cluster(booted.cluster_id), wanted_size(size) {
  restart_at(booted.restored.snapshot);
  for (const raft::Entry& entry : booted.restored.entries) append(entry);
}

void Record::append(const raft::Entry& entry) {
  if (entry.index <= last.index) memberships.truncate_from(entry.index);
  if (entry.kind == raft::EntryKind::kMembership) memberships.append(entry.index, membership_in(entry));
  last = {entry.term, entry.index};
}

void Record::restart_at(const raft::SnapshotMeta& meta) {
  last = {meta.term, meta.index};
  memberships.reset(meta.index, meta.membership);
}

// ---- Identities

void Checker::on_identity(Record& record, const server::StateMachine& state) {
  Past& past = record.past;
  const DirectoryId directory = record.identity.directory;
  if (past.is_copy && past.writes[directory] < extent_of(record).writes)
    past.forgotten[directory] = extent_of(record);
  site_.say(record.machine, "runs in cluster ", id_text(record.cluster), " with directory ",
            id_text(directory.value()), ", a log to ", record.last.term, "/", record.last.index, " and",
            names_of(record.membership()), has_forgotten(record) ? "; it has forgotten something" : "");
  const auto [cluster, is_new] = clusters_.try_emplace(record.cluster, world_);
  if (is_new) check_founding(record, state, cluster->second);
  cluster->second.history.started(record.machine);
  if (past.member != member_of(record)) {
    past.revision = 0;
    past.had_data = false;
  }
  past.cluster = record.cluster;
  past.member = member_of(record);
  past.name = record.identity.name;
}

void Checker::check_founding(const Record& record, const server::StateMachine& state, Cluster& cluster) {
  const pb::ClusterInfo info = server::cluster_info_of(record.membership());
  const mvcc::Keyspace& keyspace = state.v3().keyspace();
  const auto gaps = keyspace.gaps().all();
  cluster.first_revision =
      info.has_jump_unix_us() && !gaps.empty() ? gaps.back().before : keyspace.revision();
  if (record.past.is_drill) return world_.counters.add("drills");
  if (!info.predecessors().empty()) return check_recovery(record, info);
  world_.counters.add(record.last.index.is_zero() ? "clusters founded" : "clusters restored");
  NODE_REQUIRE(static_cast<size_t>(info.members_size()) >= record.past.founders_min, rule::kFounders,
               name_of(record.machine), "founds one with", names_of(record.membership()));
}

// ---- Logs and elections

void Checker::on_write(Record& record, const raft::Write& write) {
  on_persisted(record);
  Extent& extent = extent_of(record);
  if (write.hard_state) extent.term = std::max(extent.term, write.hard_state->term);
  for (const raft::Entry& entry : write.entries) {
    const bool is_own = record.followed < entry.term;
    if (is_own && std::exchange(record.led, entry.term) != entry.term) check_election(record, entry.term);
    if (entry.kind == raft::EntryKind::kMembership) {
      if (is_own) check_change(record, membership_in(entry));
      Cluster& cluster = clusters_.at(record.cluster);
      if (cluster.applied < raft::EntryId{entry.term, entry.index})
        cluster.memberships[{entry.term, entry.index}] = membership_in(entry);
    }
    record.append(entry);
  }
  if (write.chunk && write.chunk->last &&
      record.last < raft::EntryId{write.chunk->meta.term, write.chunk->meta.index})
    record.restart_at(write.chunk->meta);
  extent.index = std::max(extent.index, record.last.index);
}

void Checker::on_vote(const Record& record, const raft::Message& message) {
  if (has_forgotten(record))
    clusters_.at(record.cluster)
        .forgetful_votes.push_back({message.term, message.to, member_of(record), record.last});
}

void Checker::on_received(Record& record, const raft::Message& message) {
  record.heard_at[message.from] = world_.now();
  if (std::holds_alternative<raft::AppendRequest>(message.body))
    record.followed = std::max(record.followed, message.term);
  for (const raft::Receipt& receipt : message.receipts) {
    raft::EntryId& newest = record.receipts[receipt.member];
    newest = std::max(newest, receipt.entry);
  }
}

void Checker::check_election(Record& record, Term term) {
  record.elected_at = world_.now();
  record.size_before_removal = 0;
  site_.say(record.machine, "leads in term ", term);
  Cluster& cluster = clusters_.at(record.cluster);
  const auto is_unproven = [&](const ForgetfulVote& vote) {
    const auto receipt = record.receipts.find(vote.voter);
    return vote.term == term && vote.candidate == record.identity.member &&
           (receipt == record.receipts.end() || receipt->second <= vote.last);
  };
  const bool is_lone_clone = record.machine == kCloneMachine && record.membership().voters.size() == 1;
  if (has_forgotten(record))
    cluster.forgetful_votes.push_back({term, record.identity.member, member_of(record), record.last});
  if (is_lone_clone || std::ranges::any_of(cluster.forgetful_votes, is_unproven)) {
    world_.counters.add("elections with an unproven copy");
    cluster.exemption = {record.membership().voters.size()};
  }
  check_history(record, [&](Cluster&) {
    NODE_REQUIRE(term < cluster.applied.term || cluster.applied <= record.last, property::kAcked,
                 name_of(record.machine), "leads without the applied entry", cluster.applied.index);
  });
}

void Checker::on_rollback_noticed(Record& record) {
  site_.say(record.machine, "notices that it is an older copy");
  world_.counters.add("rollbacks proved");
  record.has_noticed_rollback = true;
  check_history(record, [&](Cluster&) {
    NODE_REQUIRE(record.past.is_copy, rule::kProvenCopy, name_of(record.machine), "is no copy");
  });
}

// ---- Changes of the membership

void Checker::on_join_request(Record& record, const pb::JoinRequest& request) {
  Instant& since = record.asking_since[request.member().name()];  // A clone has the same name.
  since = std::max(since, world_.now() - Duration::millis(static_cast<int64_t>(request.waited_ms())));
}

void Checker::check_change(Record& record, const raft::Membership& after) {
  const raft::Membership& before = record.membership();
  site_.say(record.machine, "changes the members to", names_of(after));
  const pb::ClusterInfo listed_before = server::cluster_info_of(before);
  const pb::ClusterInfo listed_after = server::cluster_info_of(after);
  for (const auto& member : listed_before.members()) {
    const NodeId id(member.id());
    const raft::Member* now = raft::find_member(after, id);
    if (now != nullptr) {
      NODE_REQUIRE(
          !raft::is_voter(before, id) || raft::is_voter(after, id) || *now != *raft::find_member(before, id),
          rule::kChanges, member.peer_urls(0), "loses its vote");
      continue;
    }
    const bool is_requested = requested_removals_.contains(id);
    if (is_requested)
      record.size_before_removal =
          std::max<unsigned>(record.size_before_removal, listed_before.members_size());
    world_.counters.add(is_requested ? "members removed on request" : "members removed for the wanted size");
    NODE_REQUIRE(is_requested || (record.wanted_size != 0 &&
                                  std::cmp_greater(listed_before.members_size(), record.wanted_size)),
                 rule::kChanges, member.peer_urls(0), "is removed");
  }
  for (const auto& member : listed_after.members())
    if (raft::find_member(before, NodeId(member.id())) == nullptr) check_addition(record, member.name());
  if (before.voters == after.voters) return;
  // A leader steps down within two election timeouts after it has last heard a majority.
  const auto answers = [&](const raft::Member& voter) {
    const auto heard = record.heard_at.find(voter.id);
    return voter.id == record.identity.member ||
           (heard != record.heard_at.end() && world_.now() - heard->second <= election_timeouts(3));
  };
  NODE_REQUIRE(is_majority(after.voters, answers), rule::kQuorum, "too few answer of", names_of(after));
}

/// A full cluster takes only a process that the operator has started for a silent member, as far as its
/// leader can tell. SizeKeeper names the exception for the last member by name.
void Checker::check_addition(const Record& record, const std::string& name) {
  world_.counters.add("members joined");
  NODE_REQUIRE(record.asking_since.contains(name), rule::kChanges, name, "is added, but has not asked");
  const pb::ClusterInfo listed = server::cluster_info_of(record.membership());
  if (record.wanted_size == 0 || std::cmp_less(listed.members_size(), record.wanted_size)) return;
  if (std::cmp_less(listed.members_size(), record.size_before_removal)) return;
  if (std::ranges::count(listed.displaced(), name) != 0)
    return;  // A shrink had removed it while it was down.
  world_.counters.add("members replaced");
  size_t last = 0;
  for (const auto& member : listed.members()) last = std::max(last, machine_of(member.peer_urls(0)));
  const auto gives_way = [&](const pb::ClusterInfo::Member& member) {
    const auto heard = record.heard_at.find(NodeId(member.id()));
    const Instant silent_since =
        std::max(record.elected_at, heard == record.heard_at.end() ? Instant() : heard->second);
    const Duration waited = silent_since - record.asking_since.at(name);
    const bool is_exception = machine_of(name) < last && machine_of(member.peer_urls(0)) == last;
    return member.id() != record.identity.member.value() &&
           world_.now() - silent_since >= election_timeouts(1) &&
           (is_exception ||
            waited <= election_timeouts(silent_since == record.elected_at ? 10 : 0) + Duration::millis(1));
  };
  NODE_REQUIRE(std::ranges::any_of(listed.members(), gives_way), rule::kChanges, name, "is added to",
               names_of(record.membership()));
}

// ---- Histories

void Checker::check_history(const Record& record, const std::function<void(Cluster&)>& checks) {
  Cluster& cluster = clusters_.at(record.cluster);
  try {
    checks(cluster);
  } catch (const sim::Violation& violation) {
    if (!cluster.exemption) throw;
    site_.say(record.machine, "is exempt from: ", violation.what());
    throw Exemption(*cluster.exemption);
  }
}

void Checker::on_diverged(const Record& record, const Status& status) {
  check_history(record,
                [&](Cluster&) { broken(property::kDigest, name_of(record.machine), "says", status); });
}

void Checker::after_turn(Record& record, const server::StateMachine& state, bool is_leader) {
  if (record.cluster == 0) return;
  if (is_leader) clusters_.at(record.cluster).led_at = world_.now();
  const auto receipt = record.receipts.find(member_of(record));
  NODE_REQUIRE(
      record.has_noticed_rollback || receipt == record.receipts.end() || receipt->second <= record.last,
      rule::kProvenCopy, name_of(record.machine), "goes on without entry", receipt->second.index);
  const raft::EntryId applied{state.applied().term, state.applied().index};
  if (std::exchange(record.applied, applied.index) == applied.index) return;
  world_.trace.mix(record.machine, record.cluster, applied.index.value(), state.running_digest(),
                   world_.now().us);
  record.past.revision = state.v3().keyspace().revision();
  record.past.had_data = std::ranges::count(state.applied().membership.voters, member_of(record)) != 0;
  std::erase_if(record.past.forgotten, [&](const auto& one) {
    return one.first == record.identity.directory && one.second.term <= applied.term &&
           one.second.index <= applied.index;
  });
  check_history(record, [&](Cluster& cluster) {
    cluster.history.applied(record.machine, state, state.running_digest());
    if (applied <= cluster.applied) return;
    cluster.applied = applied;
    cluster.memberships.erase(cluster.memberships.begin(), cluster.memberships.lower_bound(applied));
    cluster.memberships[applied] = state.applied().membership;
  });
}

void Checker::on_acknowledged(const Record& record, const Put& put) {
  world_.counters.add("writes answered");
  check_history(record, [&](Cluster& cluster) {
    cluster.history.check_put(put.key, put.value, put.revision);
    cluster.history.check_at_least(put.revision, put.known_revision + 1, "a put at");
    cluster.history.learned(put.revision);
    cluster.acknowledged.push_back(put);
  });
}

int64_t Checker::acknowledged_revision(uint64_t cluster) const {
  return cluster == 0 ? 0 : clusters_.at(cluster).history.floor();
}

bool Checker::must_survive(uint64_t id, std::optional<size_t> without_machine) const {
  const auto is_in_place = [&](const raft::Member& voter) {
    for (size_t i = 0; i < kServers; ++i) {
      Past& past = site_.machines[i]->volume().past();
      if (i == without_machine || past.cluster != id || past.member != voter || past.name != name_of(i))
        continue;
      const auto extent = extents_.find(voter.directory);
      const bool is_behind = extent != extents_.end() && past.writes[voter.directory] < extent->second.writes;
      return !(past.is_copy && is_behind) && !past.forgotten.contains(voter.directory);
    }
    return false;
  };
  const Cluster& cluster = clusters_.at(id);
  return !cluster.is_replaced && !cluster.applied.index.is_zero() &&
         std::ranges::all_of(cluster.memberships, [&](const auto& one) {
           return is_majority(one.second.voters, is_in_place) &&
                  is_majority(one.second.outgoing, is_in_place);
         });
}

std::vector<uint64_t> Checker::cluster_ids() const {
  std::vector<uint64_t> ids;
  ids.reserve(clusters_.size());
  for (const auto& [id, cluster] : clusters_) ids.push_back(id);
  return ids;
}

void Checker::count_losses(uint64_t remaining) {
  const History& history = clusters_.at(remaining).history;
  for (const auto& [id, cluster] : clusters_) {
    for (const Put& put : cluster.acknowledged) {
      const auto is_the_put = [&](const Change& change) { return change.kv.value() == put.value; };
      if (put.revision <= history.last() && std::ranges::any_of(history.at(put.revision), is_the_put))
        continue;
      world_.counters.add(cluster.is_replaced ? "writes lost in a cluster that was recovered"
                                              : "writes lost in a cluster that the operator gave up");
    }
  }
}

}  // namespace rallypoint::node_sim::operators
