#include "tests/sim/node/history.h"

#include <algorithm>

namespace rallypoint::node_sim {

History::History(World& world) : world_(world), by_revision_(2), seen_(world.profile.nodes) {}

void History::started(size_t node) { seen_[node] = 0; }

void History::applied(size_t node, const server::StateMachine& machine, uint64_t digest) {
  const auto& [first_digest, first_node] = digests_.try_emplace(machine.applied().index.value(), digest, node).first->second;
  NODE_REQUIRE(first_digest == digest, property::kDigest, "index", machine.applied().index, "nodes", node + 1, "and", first_node + 1);
  const mvcc::Keyspace& keyspace = machine.v3().keyspace();
  const int64_t revision = keyspace.revision();
  if (revision > revisions_.rbegin()->second) revisions_[machine.applied().index] = revision;
  if (revision < seen_[node]) seen_[node] = 0;
  // What is at or below the compaction may lack its replaced versions; the first member to apply a revision has it all, as
  // clients never ask to compact what nobody has applied.
  const int64_t from = std::max({seen_[node] + 1, keyspace.compacted() + 1, int64_t{2}});
  seen_[node] = revision;
  compacted_ = std::max(compacted_, keyspace.compacted());
  if (keyspace.gaps().all().size() > gaps_.all().size()) gaps_ = keyspace.gaps();
  if (from > revision) return;
  const int64_t first = gaps_.next_written(from);
  const auto place_of = [&](int64_t main) { return static_cast<size_t>(gaps_.without_jumps(main) - gaps_.without_jumps(first)); };
  std::vector<std::vector<Change>> found(first > revision ? 0 : place_of(revision) + 1);
  auto end = keyspace.history({from, 0}, revision, SIZE_MAX, [&](mvcc::Event&& event) {
    Change change;
    change.is_delete = event.is_delete;
    change.key = event.key.to_string();
    change.encoded = event.kv.to_string();
    NODE_REQUIRE(event.revision.main <= last() || change.kv.ParseFromString(change.encoded), property::kOneHistory, "malformed pair at", event.revision.main);
    NODE_REQUIRE(event.revision.main >= from && event.revision.main <= revision, property::kOneHistory, "revision", event.revision.main);
    found.at(place_of(event.revision.main)).push_back(std::move(change));
  });
  NODE_REQUIRE(end.is_ok(), property::kOneHistory, "node", node + 1, "history", end.status());
  for (int64_t r = first; r <= revision; r = gaps_.next_written(r + 1)) {
    std::vector<Change>& theirs = found[place_of(r)];
    NODE_REQUIRE(!theirs.empty(), property::kOneHistory, "node", node + 1, "has nothing at revision", r);
    if (r == gaps_.next_written(last() + 1)) {
      append(r, std::move(theirs));
      continue;
    }
    NODE_REQUIRE(r <= last(), property::kOneHistory, "node", node + 1, "jumps to", r, "from", last());
    NODE_REQUIRE(theirs.size() == at(r).size(), property::kOneHistory, "node", node + 1, "revision", r);
    for (size_t i = 0; i < theirs.size(); ++i) check_equal(at(r)[i], theirs[i], node);
  }
  last_ = std::max(last_, revision);  // It may be the end of a gap.
}

void History::check_equal(const Change& ours, const Change& theirs, size_t node) const {
  if (ours.key == theirs.key && ours.is_delete == theirs.is_delete && ours.encoded == theirs.encoded) return;
  mvccpb::KeyValue pair;
  pair.ParseFromString(theirs.encoded);
  broken(property::kOneHistory, "node", node + 1, "has", pair.ShortDebugString(), "others have", ours.kv.ShortDebugString());
}

void History::append(int64_t revision, std::vector<Change> changes) {
  last_ = revision;
  for (const Change& change : changes) {
    NODE_REQUIRE(change.kv.mod_revision() == revision, property::kOneHistory, "revision", revision, "holds", change.kv.ShortDebugString());
    Versions& versions = versions_[change.key];
    const mvccpb::KeyValue* before = find_in(versions, revision);
    if (change.is_delete) {
      NODE_REQUIRE(before != nullptr, property::kOneHistory, "a delete of nothing at", revision);
    } else {
      NODE_REQUIRE(change.kv.version() == (before == nullptr ? 1 : before->version() + 1), property::kOneHistory, "version of", change.key, "at",
                  revision);
      NODE_REQUIRE(change.kv.create_revision() == (before == nullptr ? revision : before->create_revision()), property::kOneHistory,
                  "creation of", change.key, "at", revision);
      const auto [value, is_new] = values_.emplace(change.kv.value(), revision);
      NODE_REQUIRE(value->second == revision, property::kOnce, "value", change.kv.value(), "written at", value->second, "and", revision);
      NODE_REQUIRE(!refused_.contains(change.kv.value()), property::kRefused, "value", change.kv.value(), "at", revision);
    }
    versions.push_back({revision, change.is_delete ? nullptr : &change.kv});
  }
  by_revision_.push_back(std::move(changes));  // A move leaves the elements where they are.
  world_.counters.add("revisions");
}

const mvccpb::KeyValue* History::find_in(const Versions& versions, int64_t revision) {
  if (!versions.empty() && versions.back().revision <= revision) return versions.back().kv;
  const auto later = std::ranges::upper_bound(versions, revision, {}, &Version::revision);
  return later == versions.begin() ? nullptr : std::prev(later)->kv;
}

const mvccpb::KeyValue* History::find(const std::string& key, int64_t revision) const {
  const auto it = versions_.find(key);
  return it == versions_.end() ? nullptr : find_in(it->second, revision);
}

std::vector<const mvccpb::KeyValue*> History::range(const std::string& key, const std::string& end, int64_t revision) const {
  std::vector<const mvccpb::KeyValue*> found;
  for (auto it = versions_.lower_bound(key); it != versions_.end(); ++it) {
    if (end.empty() ? it->first != key : it->first >= end) break;
    if (const mvccpb::KeyValue* kv = find_in(it->second, revision)) found.push_back(kv);
  }
  return found;
}

void History::learned(int64_t revision) {
  NODE_REQUIRE(revision <= last(), property::kOneHistory, "a client was told revision", revision, "but nobody has applied more than", last());
  floor_ = std::max(floor_, revision);
}

void History::check_at_least(int64_t revision, int64_t floor, const char* what) const {
  NODE_REQUIRE(revision >= floor, property::kRealTime, what, revision, "but known before it began was", floor);
}

void History::check_range(const etcdserverpb::RangeRequest& request, const etcdserverpb::RangeResponse& response) const {
  const int64_t revision = request.revision() != 0 ? request.revision() : response.header().revision();
  NODE_REQUIRE(revision <= last(), property::kReads, "revision", revision, "is not there yet");
  const auto wanted = range(request.key(), request.range_end(), revision);
  NODE_REQUIRE(static_cast<size_t>(response.kvs_size()) == wanted.size() && static_cast<size_t>(response.count()) == wanted.size(),
              property::kReads, "range of", request.key(), "at", revision, "wanted", wanted.size(), "got", response.kvs_size());
  for (int i = 0; i < response.kvs_size(); ++i)
    NODE_REQUIRE(response.kvs(i).SerializeAsString() == wanted[static_cast<size_t>(i)]->SerializeAsString(), property::kReads, "at", revision,
                "wanted", wanted[static_cast<size_t>(i)]->ShortDebugString(), "got", response.kvs(i).ShortDebugString());
}

void History::check_copy(const server::StateMachine& machine) const {
  const auto digest = digests_.find(machine.applied().index.value());
  NODE_REQUIRE(digest == digests_.end() || digest->second.first == machine.running_digest(), property::kSavedSnapshot, "another digest at",
               machine.applied().index);
  etcdserverpb::RangeRequest request;
  request.set_key(std::string(1, '\0'));
  request.set_range_end("\x7f");
  etcdserverpb::RangeResponse response;
  const auto outcome = machine.v3().keyspace().range(request, {});
  NODE_REQUIRE(outcome.is_ok() && response.ParseFromString(outcome->response), property::kSavedSnapshot, "its keys can't be read");
  check_range(request, response);
}

void History::check_put(const std::string& key, const std::string& value, int64_t revision) const {
  NODE_REQUIRE(revision <= last(), property::kAcked, "revision", revision, "is not there");
  for (const Change& change : at(revision))
    if (change.key == key && !change.is_delete && change.kv.value() == value) return;
  NODE_REQUIRE(false, property::kAcked, "acknowledged", value, "of", key, "is not at revision", revision);
}

void History::check_refused(const std::string& value) const {
  auto it = values_.find(value);
  NODE_REQUIRE(it == values_.end(), property::kRefused, "value", value, "is at", it == values_.end() ? 0 : it->second);
}

}  // namespace rallypoint::node_sim
