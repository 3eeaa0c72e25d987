#include "rendezvous/run/roster.h"

#include "raft/base/check.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {

int64_t earliest_set(std::initializer_list<int64_t> times_us) {
  int64_t earliest = 0;
  for (const int64_t time : times_us)
    if (time != 0 && (earliest == 0 || time < earliest)) earliest = time;
  return earliest;
}

NodeRecord* Roster::find(std::string_view name) {
  const auto it = nodes_.find(name);
  return it == nodes_.end() ? nullptr : &it->second;
}

const NodeRecord* Roster::find(std::string_view name) const {
  return const_cast<Roster*>(this)->find(name);
}

NodeRecord& Roster::add(const std::string& name) {
  NodeRecord& record = nodes_[name];
  record.row.set_run(run_.id());
  record.row.mutable_node()->set_name(name);
  tally(record, 1, counts_);
  return record;
}

void Roster::erase_if(const std::function<bool(const NodeRecord&)>& predicate) {
  for (auto it = nodes_.begin(); it != nodes_.end();) {
    auto& [name, record] = *it;
    if (!predicate(record)) {
      ++it;
      continue;
    }
    if (record.deadline != 0) deadlines_.erase({record.deadline, name});
    tally(record, -1, counts_);
    if (record.changed) std::erase(changed_, &record);
    erased_.emplace_back(row_key(run_.id(), name), record.row_hash);
    it = nodes_.erase(it);
  }
}

void Roster::tally(const NodeRecord& record, int sign, Counts& counts) {
  const auto add = [sign](uint32_t& number) { number += static_cast<uint32_t>(sign); };
  counts.bytes += static_cast<uint64_t>(sign) * counted_bytes(record.row);
  if (record.row.hold_until_us() != 0) add(counts.holding);
  if (record.row.return_state() == v1::Member::AWAITED) add(counts.awaited);
  if (record.row.applies_until_us() != 0) add(counts.applying);
  switch (record.row.state()) {
    case v1::WAITING:
      add(record.is_parked() ? counts.parked : counts.ready);
      if (!record.is_parked() && record.row.survivor()) add(counts.survivors);
      if (!record.is_parked() && record.row.announce_us() != 0) add(counts.unannounced);
      break;
    case v1::SPARE:
      add(record.is_parked() ? counts.parked : counts.spares);
      break;
    case v1::SEATED:
      add(counts.seated);
      if (record.row.promise_until_us() != 0) add(counts.promised);
      if (record.row.drained()) add(counts.drained);
      if (!record.row.agrees_on_saves()) add(counts.without_saves);
      break;
    case v1::DONE:
      add(counts.done);
      break;
    default:
      return;
  }
  if (record.row.has_wanted() && !record.row.has_challenger()) add(counts.requesting_config);
}

void Roster::schedule(NodeRecord& record) {
  const int64_t deadline = deadline_of(record);
  if (deadline == record.deadline) return;
  if (record.deadline != 0) deadlines_.erase({record.deadline, record.row.node().name()});
  record.deadline = deadline;
  if (deadline == 0) return;
  // The key in the map outlives changes of the row.
  deadlines_.emplace(deadline, nodes_.find(record.row.node().name())->first);
}

void Roster::reschedule() {
  for (auto& [name, record] : nodes_) schedule(record);
}

int64_t Roster::join_deadline(const NodeRecord& record) const {
  if (run_.state() != v1::FORMING || record.row.state() != v1::WAITING || record.is_parked()) return 0;
  const int64_t waiting_since_us = record.row.joined_us();
  return waiting_since_us + run_.config().join_timeout_ms() * 1000;
}

int64_t Roster::deadline_of(const NodeRecord& record) const {
  const v1::Member& row = record.row;
  return earliest_set({join_deadline(record), row.unhealthy() ? row.health_until_us() : 0,
                       row.excluded_until_us(), row.promise_until_us(), row.challenge_until_us(),
                       row.announce_us(), row.hold_until_us(), row.applies_until_us()});
}

NodeRecord* Roster::first_due(int64_t now_us) {
  return deadlines_.empty() || now_us < next_deadline() ? nullptr : find(deadlines_.begin()->second);
}

std::string Roster::row_key(std::string_view run, std::string_view name) {
  std::string key = "rm" + std::string(run);
  key.push_back('\0');
  return key.append(name);
}

void Roster::load(v1::Member row, ClusterVersion version) {
  NodeRecord& record = nodes_[row.node().name()];
  record.row_hash = row_hash(row_key(run_.id(), row.node().name()), row.SerializeAsString(), version);
  record.row = std::move(row);
  tally(record, 1, counts_);
  schedule(record);
}

void Roster::collect_erased(storage::WriteBatch& batch, uint64_t& digest) {
  for (auto& [key, hash] : erased_) {
    digest -= hash;
    batch.erase(std::move(key));
  }
  erased_.clear();
}

void Roster::collect_changed(storage::WriteBatch& batch, uint64_t& digest, ClusterVersion version) {
  for (NodeRecord* record : changed_) {
    std::string key = row_key(run_.id(), record->row.node().name());
    std::string value = record->row.SerializeAsString();
    const uint64_t hash = row_hash(key, value, version);
    digest += hash - std::exchange(record->row_hash, hash);
    record->changed = false;
    batch.put(std::move(key), std::move(value));
  }
  changed_.clear();
}

void Roster::check_invariants() const {
  Counts counts;
  size_t deadlines = 0;
  for (const auto& [name, record] : nodes_) {
    RALLY_CHECK(record.row.node().name() == name, "node", name);
    RALLY_CHECK(record.deadline == deadline_of(record), "node", name, "scheduled", record.deadline, "due",
                deadline_of(record));
    deadlines += record.deadline != 0;
    tally(record, 1, counts);
  }
  RALLY_CHECK(deadlines == deadlines_.size(), "deadlines", deadlines, "scheduled", deadlines_.size());
  RALLY_CHECK(counts == counts_, "run", run_.id());
}

}  // namespace rallypoint::rendezvous
