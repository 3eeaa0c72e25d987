#include "rendezvous/run/run.h"

#include <algorithm>
#include <cstdio>

#include "raft/base/check.h"
#include "raft/base/yield.h"
#include "rendezvous/counted_bytes.h"
#include "rendezvous/row_hash.h"

namespace rallypoint::rendezvous {
namespace {

/// Bounds the nodes that a run remembers. At the bound it forgets those that never had a seat, or refuses new
/// names.
uint64_t known_nodes_max(const v1::RunConfig& config) {
  return uint64_t{4} * config.max_nodes() + 1000;
}
/// A node that had no seat in this many rounds is forgotten, with its rank.
constexpr uint64_t kRoundsRemembered = 8;
/// A round has all its nodes in one row, and a snapshot takes rows of up to 1 GiB. So from cluster version 6
/// on, a run refuses new names when its nodes have the first size, and known ones at the second.
constexpr uint64_t kNewNodeBytesMax = 512 << 20;
constexpr uint64_t kKnownNodeBytesMax = 768 << 20;

bool has_unknown_fields(const google::protobuf::Message& message) {
  return !message.GetReflection()->GetUnknownFields(message).empty();
}

}  // namespace

std::string seconds_text(int64_t us) {
  char text[32];
  std::snprintf(text, sizeof text, "%.1f s", static_cast<double>(us) / 1e6);
  return text;
}

Run::Run(v1::Run row, RunWorld& world) : row_(std::move(row)), world_(world), roster_(row_) {}

// ---- Nodes

void Run::wake(const NodeRecord& record) {
  world_.touched->push_back(node_key(row_.id(), record.row.node().name()));
}

void Run::wake_all() {
  world_.touched->push_back(row_key(row_.id()));
  for (const auto& [name, record] : roster_)
    if (record.is_present() || record.row.has_challenger()) wake(record);
}

Result<NodeRecord*> Run::find_or_add(const std::string& node) {
  NodeRecord* const known = roster_.find(node);
  if (world_.version >= since::kRunBytesLimit &&
      counts().bytes >= (known != nullptr ? kKnownNodeBytesMax : kNewNodeBytesMax))
    return Status::resource_exhausted("the nodes of run \"" + row_.id() + "\" take " +
                                      std::to_string(counts().bytes) + " of " + std::to_string(kNewNodeBytesMax) +
                                      " bytes; give them a shorter address, topology and data, and another run id");
  if (known != nullptr) return known;
  if (roster_.size() >= known_nodes_max(row_.config())) {
    forget_absent_nodes(/*also_never_seated=*/true);
    if (roster_.size() >= known_nodes_max(row_.config()))
      return Status::resource_exhausted(
          "run \"" + row_.id() + "\" knows " + std::to_string(roster_.size()) + " nodes, " +
          std::to_string(counts().ready + counts().spares + counts().parked) +
          " of them wait: no more are taken; its max_nodes is " + std::to_string(row_.config().max_nodes()));
  }
  return &roster_.add(node);
}

Result<NodeRecord*> Run::find_agent(std::string_view node, uint64_t incarnation) {
  NodeRecord* record = roster_.find(node);
  if (record == nullptr || !record->is_present())
    return Status::not_found(
        "node \"" + std::string(node) + "\" is not in run \"" + row_.id() + "\"" +
        (record != nullptr && !record->row.gone_reason().empty() ? ": it " + record->row.gone_reason() : ""));
  if (incarnation != 0 && record->row.node().incarnation() != incarnation)
    return Status::failed_precondition("node \"" + std::string(node) + "\" of run \"" + row_.id() +
                                       "\" is another agent by now, at " + record->row.node().address());
  return record;
}

std::optional<SeatInRound> Run::find_seat(std::string_view node, uint64_t round) const {
  const NodeRecord* record = roster_.find(node);
  if (record == nullptr || round_ == nullptr || round_->number() != round || record->row.last_round() != round ||
      record->row.last_rank() >= static_cast<uint32_t>(round_->seats_size()))
    return std::nullopt;
  return SeatInRound{*round_, round_->seats(static_cast<int>(record->row.last_rank()))};
}

/// Nodes with a health report, a cool-down or a recent failure are kept, so that these still count.
void Run::forget_absent_nodes(bool also_never_seated) {
  const int64_t window_start_us = now_us() - row_.config().flap_window_ms() * 1000;
  roster_.erase_if([&](const NodeRecord& record) {
    const v1::Member& row = record.row;
    const bool is_old = row.last_round() + kRoundsRemembered <= row_.last_round() ||
                        (also_never_seated && row.last_round() == 0);
    const bool failed_recently = !row.failures_us().empty() && *row.failures_us().rbegin() > window_start_us;
    return is_old && !record.is_present() && !row.has_challenger() && !record.is_parked() && !failed_recently;
  });
}

int64_t Run::next_deadline() const {
  return earliest_set({roster_.next_deadline(), row_.check_us()});
}

// ---- Rows

uint64_t Run::bytes() const {
  // A failure is never refused, so an open run pays in advance for its two causes and that of its job. The
  // limit for the number of ended jobs bounds those of closed runs.
  constexpr uint64_t kCausesBytes = 3 * 4096;
  const uint64_t causes = row_.state() == v1::CLOSED ? 0 : kCausesBytes;
  return counted_bytes(row_) + causes + round_bytes_ + counts().bytes;
}

std::string Run::row_key(std::string_view id) {
  return "rr" + std::string(id);
}
std::string Run::round_key(std::string_view id) {
  return "ro" + std::string(id);
}
std::string Run::node_key(std::string_view id, std::string_view node) {
  return Roster::row_key(id, node);
}

Status Run::load_member(v1::Member row) {
  if (row.node().name().empty() || roster_.find(row.node().name()) != nullptr)
    return Status::data_loss("a member row of run \"" + row_.id() + "\" is malformed");
  roster_.load(std::move(row), world_.version);
  return Status::ok();
}

Status Run::load_round(v1::Round round) {
  round_hash_ = row_hash(round_key(row_.id()), round.SerializeAsString(), world_.version);
  round_ = std::make_shared<const v1::Round>(std::move(round));
  return Status::ok();
}

Status Run::loaded() {
  row_changed_ = false;
  row_hash_ = row_hash(row_key(row_.id()), row_.SerializeAsString(), world_.version);
  if (row_.last_round() != 0 && (round_ == nullptr || round_->number() != row_.last_round()))
    return Status::data_loss("the newest round of run \"" + row_.id() + "\" is missing from the state");
  encode_round();
  return Status::ok();
}

bool Run::drop_version_5_fields() {
  if (world_.version >= since::kVerdicts) return false;
  const size_t bytes = row_.ByteSizeLong();
  clear_verdict();
  bool has_changed = row_.ByteSizeLong() != bytes;
  if (has_changed) row_changed_ = true;
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!node.has_facts() && !node.has_challenger_facts() && !has_blame(node)) continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) {
      row.clear_facts();
      row.clear_challenger_facts();
      clear_blame(row);
    });
  }
  compared_facts_.reset();
  return has_changed;
}

bool Run::drop_unknown_fields() {
  if (world_.version < since::kNoUnknownFields) return false;
  bool has_changed = has_unknown_fields(row_.config());
  if (has_changed) {
    row_.mutable_config()->DiscardUnknownFields();
    row_changed_ = true;
  }
  for (auto& [name, record] : roster_) {
    const v1::Member& node = record.row;
    if (!has_unknown_fields(node.node()) && !has_unknown_fields(node.challenger()) &&
        !has_unknown_fields(node.wanted()))
      continue;
    has_changed = true;
    roster_.edit(record, [](v1::Member& row) { row.DiscardUnknownFields(); });
  }
  const auto has_unknown_node = [](const v1::Seat& seat) { return has_unknown_fields(seat.node()); };
  if (round_ == nullptr || std::ranges::none_of(round_->seats(), has_unknown_node)) return has_changed;
  const auto round = std::make_shared<v1::Round>(*round_);
  round->DiscardUnknownFields();
  round_ = round;
  round_changed_ = true;
  encode_round();
  return true;
}

bool Run::drop_newer_fields() {
  const bool had_version_6_fields = drop_version_6_fields();
  const bool had_later_fields = drop_version_5_fields() || had_version_6_fields;
  if (has(since::kProvisionalCauses)) return had_later_fields;
  const size_t bytes = row_.ByteSizeLong();
  clear_end();
  row_.clear_cause_final_us();
  row_.clear_over_budget();
  row_.clear_short_call_us();
  row_.clear_resize_until_us();
  row_.clear_refill_us();
  row_changed_ = row_changed_ || row_.ByteSizeLong() != bytes;
  for (auto& [name, record] : roster_) {
    const int64_t announce_us = record.row.announce_us();
    if (announce_us == 0 && !record.row.survivor()) continue;
    // The newcomer still has to be announced. The older rules do that when the run settles next.
    if (announce_us != 0) row_.set_check_us(announce_us);
    row_changed_ = true;
    roster_.edit(record, [](v1::Member& row) {
      row.clear_announce_us();
      row.clear_survivor();
    });
  }
  return row_changed_ || had_later_fields;
}

void Run::erase_rows(storage::WriteBatch& batch, uint64_t& digest) const {
  const auto erase = [&](std::string key, uint64_t hash) {
    yield_point();
    digest -= hash;
    batch.erase(std::move(key));
  };
  erase(row_key(row_.id()), row_hash_);
  if (round_ != nullptr) erase(round_key(row_.id()), round_hash_);
  for (const auto& [name, record] : roster_) erase(node_key(row_.id(), name), record.row_hash);
}

void Run::collect(storage::WriteBatch& batch, uint64_t& digest) {
  const auto put = [&](std::string key, std::string value, uint64_t& hash) {
    digest -= hash;
    digest += hash = row_hash(key, value, world_.version);
    batch.put(std::move(key), std::move(value));
  };
  // Deletions come first, because a forgotten node may have joined again.
  roster_.collect_erased(batch, digest);
  if (std::exchange(row_changed_, false)) put(row_key(row_.id()), row_.SerializeAsString(), row_hash_);
  if (std::exchange(round_changed_, false))
    put(round_key(row_.id()), round_->SerializeAsString(), round_hash_);
  roster_.collect_changed(batch, digest, world_.version);
}

// ---- Invariants

void Run::check_nodes() const {
  std::set<uint32_t> ranks;
  for (const auto& [name, record] : roster_) {
    const v1::Member& row = record.row;
    RALLY_CHECK(row.has_challenger() == (row.challenge_until_us() != 0), "node", name);
    RALLY_CHECK(!row.survivor() || (row.state() == v1::WAITING && row_.state() == v1::FORMING), "node", name);
    RALLY_CHECK(row.announce_us() == 0 || (record.is_present() && row_.state() == v1::RUNNING), "node", name);
    RALLY_CHECK(record.is_present() || row.promise_until_us() == 0, "an absent node has a promise", name);
    RALLY_CHECK(row.drained() == (record.is_present() && world_.drains.covers(row.node())), "node", name);
    if (row.state() != v1::SEATED && row.state() != v1::DONE) continue;
    RALLY_CHECK(row.last_round() == row_.last_round() && row_.last_round() != 0,
                "a seat in another round than the newest", name);
    RALLY_CHECK(ranks.insert(row.last_rank()).second, "two nodes with rank", row.last_rank());
    RALLY_CHECK(row.last_rank() < round_->nodes() &&
                    round_->seats(static_cast<int>(row.last_rank())).node().name() == name,
                "the round does not have the seat of node", name);
  }
}

void Run::check_invariants() const {
  roster_.check_invariants();
  check_nodes();
  RALLY_CHECK(row_.cause_final_us() == 0 ||
                  (row_.state() == v1::FORMING && counts().seated != 0 && row_.failures() != 0),
              "run", row_.id());
  RALLY_CHECK(!row_.over_budget() || row_.cause_final_us() != 0, "run", row_.id());
  RALLY_CHECK(!is_saving() || (row_.state() == v1::RUNNING && row_.save().answers() < round_->nodes()), "run",
              row_.id());
  switch (row_.state()) {
    case v1::FORMING:
      RALLY_CHECK(row_.attempt() == 0 && (row_.broken() || row_.last_round() == 0) && counts().done == 0 &&
                      counts().spares == 0,
                  "run", row_.id());
      RALLY_CHECK((row_.last_call_us() != 0) == (candidates() >= row_.config().min_nodes()), "run",
                  row_.id());
      break;
    case v1::RUNNING:
      RALLY_CHECK(row_.attempt() != 0 && !row_.broken() && row_.attempt() == round_->attempt() &&
                      counts().seated != 0,
                  "run", row_.id(), "attempt", row_.attempt(), "seated", counts().seated, "done",
                  counts().done);
      break;
    default:
      RALLY_CHECK(row_.attempt() == 0 && nodes_present() == 0, "run", row_.id());
      break;
  }
}

}  // namespace rallypoint::rendezvous
