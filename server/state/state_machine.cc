#include "server/state/state_machine.h"

#include <algorithm>
#include <utility>

#include "raft/base/crc32c.h"
#include "raft/base/damaged_data.h"
#include "raft/base/reason.h"
#include "server/state/command.pb.h"
#include "server/state/rows.h"
#include "server/state/space_rules.h"
#include "server/state/state_check.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/state/v2_command.h"

namespace rallypoint::server {
namespace {
/// A keyspace of this size is read in a few hundredths of a second.
constexpr int64_t kCheckedAtStartBytesMax = 8 << 20;
/// It is a replicated rule, and holds all 1,000 events if values are small.
constexpr int64_t kShortV2HistoryBytes = 4 << 20;

std::optional<Instant> earlier(std::optional<Instant> a, std::optional<Instant> b) { return a && b ? std::min(a, b) : a ? a : b; }
}

Result<std::unique_ptr<StateMachine>> StateMachine::open(std::shared_ptr<storage::Engine> engine,
                                                         const raft::Membership& bootstrap, const Settings& settings) {
  std::unique_ptr<StateMachine> machine(new StateMachine(std::move(engine), settings));
  const Status loaded = machine->load(bootstrap);
  if (loaded.is_ok()) return machine;
  const bool lacks_advice = loaded.code() == Code::kDataLoss && !loaded.message().ends_with(kDamagedDataAdvice);
  return lacks_advice ? Status::data_loss(loaded.message() + "; " + kDamagedDataAdvice) : loaded;
}

Status StateMachine::load(const raft::Membership& bootstrap) {
  tree_.set_meter([this](std::string_view path, const SpaceUse& change) { quotas_.count_path(path, change); });
  auto row = engine_->get(rows::kMeta);
  if (!row.is_ok()) return row.status();
  pb::StateMeta meta;
  if (row->has_value()) {
    if (!meta.ParseFromString(**row)) return Status::data_loss("the state's meta row is malformed");
    version_ = static_cast<ClusterVersion>(meta.version());
    if (version_ < ClusterVersion::k1 || version_ > settings_.newest)
      return Status::failed_precondition("the state has format " + std::to_string(meta.version()) + "; this build knows 1 to " +
                                         std::to_string(static_cast<uint32_t>(settings_.newest)) + ": use the release that wrote it");
  }
  auto v3 = V3State::open(engine_, settings_.v3, version_, stored_tally(meta));
  if (!v3.is_ok()) return v3.status();
  v3_ = std::move(*v3);
  RALLY_RETURN_IF_ERROR(compare_tally(meta, v3_->keyspace().tally()));
  const bool has_unread_rows = v3_->keyspace().has_unread_rows();
  is_unchecked_ = has_unread_rows && v3_->keyspace().live_bytes() > kCheckedAtStartBytesMax && !engine_->has_met_damage();
  if (!is_unchecked_) {
    if (has_unread_rows) RALLY_RETURN_IF_ERROR(checked_view(*engine_)->scan("", "", [](auto, auto) { return true; }));
    // Older data has no tally, and loading reads no filter block.
    RALLY_RETURN_IF_ERROR(engine_->verify_files([](uint64_t) { return true; }));
    engine_->forget_damage();
  }
  time_.cluster_time.us = meta.cluster_time_us();
  service_ = settings_.make_service({*this, auth_, quotas_, v3_->kept_answers()});
  if (!row->has_value()) {
    applied_ = {Term(), Index(), bootstrap};
    return Status::ok();
  }
  auto membership = raft::decode_membership(Bytes::copy_of(meta.membership()));
  if (!membership.is_ok()) return Status::data_loss("the state's membership is malformed: " + membership.status().message());
  applied_ = {Term(meta.term()), Index(meta.index()), std::move(*membership)};
  founding_ = meta.founding();
  if (meta.downgrade_to() != 0) downgrade_ = Downgrade{static_cast<ClusterVersion>(meta.downgrade_to()), Index(meta.downgrade_at())};
  RALLY_RETURN_IF_ERROR(tree_.load(*engine_));
  RALLY_RETURN_IF_ERROR(sessions_.load(*engine_));
  RALLY_RETURN_IF_ERROR(service_->load(*engine_));
  RALLY_RETURN_IF_ERROR(auth_.load(*engine_));
  RALLY_RETURN_IF_ERROR(quotas_.load(*engine_, {v3_->keyspace(), tree_, *service_}));
  Status damage;
  RALLY_RETURN_IF_ERROR(engine_->scan(rows::kMember, rows::end_of(rows::kMember), [&](auto key, auto value) {
    pb::MemberAttributes member;
    if (key.size() != rows::kMember.size() + 8 || !member.ParseFromArray(value.data(), static_cast<int>(value.size()))) {
      damage = Status::data_loss("a member row of the state is malformed");
      return false;
    }
    attributes_[NodeId(rows::number_of(key))] = {member.name(), {member.client_urls().begin(), member.client_urls().end()}, {}, {}};
    return true;
  }));
  return damage;
}

Status StateMachine::apply(const raft::Entry& entry, Effects& effects) {
  RALLY_CHECK(entry.index == applied_.index + 1, "entry", entry.index, "applied", applied_.index);
  if (downgrade_ && downgrade_->to < version_) RALLY_RETURN_IF_ERROR(change_version(downgrade_->to));
  if (entry.kind == raft::EntryKind::kCommand) {
    const size_t marks = effects.digest_marks.size();
    RALLY_RETURN_IF_ERROR(apply_commands(entry, effects));
    for (size_t i = marks; i < effects.digest_marks.size(); ++i) effects.digest_marks[i].digest = running_digest();
  } else if (entry.kind == raft::EntryKind::kMembership) {
    auto membership = raft::decode_membership(entry.payload);
    if (!membership.is_ok()) return Status::data_loss("membership entry is malformed: " + membership.status().message());
    if (entry.index == Index(1))
      for (const raft::Member& voter : membership->voters) founding_ = (founding_ ^ voter.directory.value()) * 0x100000001B3 | 1;
    applied_.membership = std::move(*membership);
    effects.members_changed = true;
  }
  applied_.index = entry.index;
  applied_.term = entry.term;
  dirty_ = true;
  return Status::ok();
}

Status StateMachine::apply_commands(const raft::Entry& entry, Effects& effects) {
  auto decoded = decode_entry(entry.payload, settings_.newest);
  if (!decoded.is_ok()) return decoded.status();
  // First, because the leases that a new version changes go on from now.
  time_.cluster_time = std::max(time_.cluster_time, decoded->time.cluster_time);
  if (decoded->version > version_) {
    downgrade_.reset();  // a member that ran an older release meanwhile has forgotten it
    RALLY_RETURN_IF_ERROR(change_version(decoded->version));
  }
  time_.wall_unix_ns = decoded->time.wall_unix_ns;
  const v2::Clock now{time_.cluster_time, time_.wall_unix_ns};
  if (version_ < since::kLeaseTimeInLog || decoded->commands.empty()) RALLY_RETURN_IF_ERROR(end_overdue(now, effects));
  v3_->set_wall_time(now.wall_unix_ns / 1000);
  v3_->expire(now.cluster_time);
  auth_.expire(now.cluster_time);
  const auto begin = [&](uint32_t step, std::string_view command) {
    if (guard_ == nullptr || guard_->begin(entry.index, step, command)) return true;
    effects.has_left_out = true;
    return false;
  };
  uint32_t step = ApplyGuard::kDeadlines;
  const bool has_crashed = !begin(step, {});
  service_->advance(moment(entry), has_crashed, effects);
  for (std::string_view command : decoded->commands) {
    const bool is_left_out = !begin(++step, command);
    RALLY_RETURN_IF_ERROR(apply_command(command, entry, now, is_left_out, effects));
  }
  if (guard_ != nullptr) guard_->end();
  if (version_ >= since::kShortV2History && v3_->has_alarm(etcdserverpb::NOSPACE)) tree_.limit_history(kShortV2HistoryBytes);
  return Status::ok();
}

Status StateMachine::end_overdue(const v2::Clock& now, Effects& effects) {
  for (v2::EventPtr& event : tree_.expire(now)) effects.events.push_back(std::move(event));
  const auto ended = v3_->end_leases(now.cluster_time);
  if (!ended.is_ok() || !*ended) return ended.status();
  effects.leases_changed = true;
  take_v3_events(effects);
  return Status::ok();
}

Status StateMachine::apply_command(std::string_view bytes, const raft::Entry& entry, const v2::Clock& now, bool is_left_out, Effects& effects) {
  // Whatever is wrong with a command is wrong with it on every node, so skipping it keeps them equal.
  pb::Command command;
  if (!command.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return Status::ok();
  const NodeId node(command.node());
  if (command.body_case() == pb::Command::kRegisterNode) {
    const pb::RegisterNode& registration = command.register_node();
    sessions_.register_node(node, registration.nonce(), entry.index);
    const auto knows = static_cast<ClusterVersion>(std::clamp(registration.cluster_version(), 1U, kClusterVersionsMax));
    attributes_[node] = {registration.name(), {registration.client_urls().begin(), registration.client_urls().end()}, knows, entry.term};
    if (knows < version_) effects.outdated.push_back(node);
    if (downgrade_ && knows <= downgrade_->to) downgrade_.reset();  // from now on this member is what keeps the version
    changed_attributes_.push_back(node);
    effects.members_changed = true;
    return Status::ok();
  }
  if (sessions_.admit(node, command.incarnation(), command.sequence(), command.low_water()) != Sessions::Verdict::kApply) return Status::ok();
  if (is_left_out) return Status::ok();  // nobody waits for an answer: the process that did has crashed
  if (command.has_refused_write()) {
    effects.answers.push_back(refusal_of(command));
    return Status::ok();
  }
  if (auth_.policy().enabled && !authorize(command, effects)) return Status::ok();
  if (command.body_case() == pb::Command::kRallyWrite) {
    effects.answers.push_back({node, command.incarnation(), command.sequence(), service_->apply(command, moment(entry), effects)});
    return Status::ok();
  }
  if (command.body_case() != pb::Command::kV2Write) return apply_v3(command, entry, effects);
  auto request = from_proto(command.v2_write());
  if (!request) return Status::ok();
  v2::Outcome outcome = execute_v2(*request, now, SpaceRules(*this, command));
  if (const auto* event = std::get_if<v2::EventPtr>(&outcome)) effects.events.push_back(*event);
  effects.answers.push_back({node, command.incarnation(), command.sequence(), std::move(outcome)});
  return Status::ok();
}

Status StateMachine::apply_v3(const pb::Command& command, const raft::Entry& entry, Effects& effects) {
  const NodeId node(command.node());
  mvcc::Outcome answer;
  if (command.body_case() == pb::Command::kV3Write) {
    const pb::V3Write& write = command.v3_write();
    const auto kind = static_cast<V3WriteKind>(write.kind());
    // At version 1 there may be members that do not know it. They keep an answer for a key.
    if (kind == V3WriteKind::kDowngrade && (version_ >= since::kDowngrades || write.idempotency_key().empty())) {
      effects.answers.push_back({node, command.incarnation(), command.sequence(), apply_downgrade(write, entry)});
      return Status::ok();
    }
    if (version_ >= since::kAuthentication && (kind == V3WriteKind::kAuth || kind == V3WriteKind::kRunToken)) {
      effects.answers.push_back({node, command.incarnation(), command.sequence(),
                                 kind == V3WriteKind::kAuth ? apply_auth(command, entry) : service_->apply(command, moment(entry), effects)});
      return Status::ok();
    }
    const bool wanted = local_ == std::pair(node, command.incarnation());
    const int64_t compacted = v3_->keyspace().compacted();
    const SpaceRules space(*this, command);
    auto outcome = v3_->apply(write, {settings_.cluster_id, node.value(), entry.term.value()}, wanted, time_.cluster_time, author_of(command), &space);
    if (!outcome.is_ok()) return outcome.status();
    answer = std::move(*outcome);
    if (v3_->keyspace().compacted() != compacted) quotas_.count_compaction(effects.compacted = v3_->keyspace().compacted());
    if (kind == V3WriteKind::kLeaseGrant || kind == V3WriteKind::kLeaseRevoke) effects.leases_changed = true;
  } else if (command.has_lease_expiry() && version_ >= since::kPartialExpiry) {
    if (command.lease_expiry().with_v2_keys())
      for (v2::EventPtr& event : tree_.expire({time_.cluster_time, time_.wall_unix_ns})) effects.events.push_back(std::move(event));
    RALLY_RETURN_IF_ERROR(v3_->end_leases(command.lease_expiry(), time_.cluster_time));
    effects.leases_changed = true;
  } else if (command.body_case() == pb::Command::kLeaseExpiry) {
    RALLY_RETURN_IF_ERROR(v3_->apply(command.lease_expiry(), entry.term.value()));
    effects.leases_changed = true;
  } else if (command.body_case() == pb::Command::kLeaseCheckpoints) {
    v3_->apply(command.lease_checkpoints(), entry.term.value());
    effects.leases_changed = true;
  } else if (command.body_case() == pb::Command::kLeaseRenewals) {
    v3_->apply(command.lease_renewals(), time_.cluster_time);
  } else if (command.body_case() == pb::Command::kDigestReport) {
    effects.digest_marks.push_back({entry.index, 0, command.digest_report().index(), command.digest_report().digest(), command.digest_report().versions()});
  } else {
    return Status::ok();
  }
  take_v3_events(effects);
  effects.answers.push_back({node, command.incarnation(), command.sequence(), std::move(answer)});
  return Status::ok();
}

mvcc::Outcome StateMachine::apply_downgrade(const pb::V3Write& write, const raft::Entry& entry) {
  etcdserverpb::DowngradeRequest request;
  if (!request.ParseFromString(write.request())) return {Status::invalid_argument("etcdserver: malformed request"), {}};
  if (request.action() == etcdserverpb::DowngradeRequest::ENABLE) {
    const auto to = cluster_version_of(request.version());
    const bool is_again = downgrade_ && to == downgrade_->to;
    if (downgrade_ && !is_again) return {Status::of(Reason::kDowngradeInProgress), {}};
    if (!is_again && (!to || *to >= version_)) return {Status::of(Reason::kInvalidDowngradeTarget), {}};
    if (auth_.policy().enabled && to < since::kAuthentication)
      return {Status::failed_precondition("rallypoint: cluster versions below 4.0 have no authentication; run 'auth disable' first"), {}};
    if (!is_again) downgrade_ = Downgrade{*to, entry.index};
  } else {
    if (!downgrade_) return {Status::failed_precondition("etcdserver: no inflight downgrade job"), {}};
    downgrade_.reset();
  }
  etcdserverpb::DowngradeResponse response;
  fill_header(*response.mutable_header(), {settings_.cluster_id, local_.first.value(), entry.term.value()}, v3_->keyspace().revision());
  response.set_version(text_of(version_));
  return {{}, response.SerializeAsString()};
}

service::Moment StateMachine::moment(const raft::Entry& entry) const {
  return {time_.cluster_time, time_.wall_unix_ns / 1000, entry.term.value(), version_};
}

/// What stands in the engine is read again, so that a state is the same whether its member was restarted since or not.
Status StateMachine::change_version(ClusterVersion version) {
  RALLY_RETURN_IF_ERROR(write_batch());
  // Only at version 6 do all members know suspended quotas. Others would apply this entry differently.
  const bool could_suspend = std::exchange(version_, version) >= since::kSuspendedQuotas;
  if (could_suspend && version < since::kQuotas) {
    quotas_.suspend();
    dirty_ = true;  // The same entry may raise the version again.
  }
  if (version < since::kQuotas) quotas_.clear();
  v3_->set_version(version, time_.cluster_time);
  RALLY_RETURN_IF_ERROR(service_->load(*engine_));
  if (could_suspend || version < since::kSuspendedQuotas) return Status::ok();
  return quotas_.resume(*engine_, {v3_->keyspace(), tree_, *service_});
}

ClusterVersion StateMachine::version_of(NodeId node) const {
  const auto it = attributes_.find(node);
  return it == attributes_.end() ? version_ : std::max(version_, it->second.knows);
}

bool StateMachine::has_registered(NodeId node, Term term) const {
  const auto it = attributes_.find(node);
  return it != attributes_.end() && it->second.registered_in == term;
}

ClusterVersion StateMachine::common_version(Term term) const {
  // A version that this build does not know is not agreed on before this build is replaced.
  ClusterVersion common = settings_.newest;
  for (const auto* members : {&applied_.membership.voters, &applied_.membership.learners})
    for (const raft::Member& member : *members)
      common = has_registered(member.id, term) ? std::min(common, attributes_.at(member.id).knows) : ClusterVersion::k1;
  return common;
}

std::optional<Instant> StateMachine::next_end() { return earlier(tree_.next_deadline(), v3_->lessor().next_end()); }
std::optional<Instant> StateMachine::next_deadline() { return earlier(next_end(), earlier(service_->next_deadline(), auth_.next_deadline())); }

Status StateMachine::write_batch() {
  if (!dirty_) return Status::ok();
  storage::WriteBatch batch;
  tree_.collect_changes(batch);
  sessions_.collect_changes(batch);
  for (NodeId node : changed_attributes_) {
    const MemberAttributes& attributes = attributes_[node];
    pb::MemberAttributes row;
    row.set_name(attributes.name);
    for (const std::string& url : attributes.client_urls) row.add_client_urls(url);
    batch.put(rows::numbered(rows::kMember, node.value()), row.SerializeAsString());
  }
  changed_attributes_.clear();
  pb::StateMeta meta;
  meta.set_version(static_cast<uint64_t>(version_));
  meta.set_index(applied_.index.value());
  meta.set_term(applied_.term.value());
  meta.set_membership(raft::encode_membership(applied_.membership).to_string());
  meta.set_cluster_time_us(time_.cluster_time.us);
  meta.set_founding(founding_);
  const mvcc::RowTally tally = v3_->keyspace().tally();
  meta.mutable_keyspace()->set_rows(tally.rows);
  meta.mutable_keyspace()->set_hash(tally.hash);
  if (downgrade_) {
    meta.set_downgrade_to(static_cast<uint32_t>(downgrade_->to));
    meta.set_downgrade_at(downgrade_->at.value());
  }
  batch.put(std::string(rows::kMeta), meta.SerializeAsString());
  v3_->collect_changes(batch);
  service_->collect_changes(batch);
  auth_.collect_changes(batch);
  quotas_.collect_changes(batch);
  dirty_ = false;
  RALLY_RETURN_IF_ERROR(engine_->write(batch));
  v3_->changes_written();
  return Status::ok();
}

Result<bool> StateMachine::compact_slice(size_t rows_max, uint64_t bytes_max) {
  auto more = v3_->keyspace().compact_slice(rows_max, bytes_max);
  if (!more.is_ok()) return more;
  if (!service_->remove_ended(rows_max, bytes_max) && !*more) return false;
  dirty_ = true;
  RALLY_RETURN_IF_ERROR(write_batch());
  return true;
}

bool StateMachine::has_client_data() const {
  const mvcc::Keyspace& keyspace = v3_->keyspace();
  return keyspace.gaps().without_jumps(keyspace.revision()) > 1 || v3_->lessor().size() != 0 || !tree_.history().events().empty() || service_->summary().has_data;
}

Result<Index> StateMachine::persisted_index() const {
  auto row = engine_->get_persisted(rows::kMeta);
  if (!row.is_ok()) return row.status();
  if (!row->has_value()) return Index();
  pb::StateMeta meta;
  if (!meta.ParseFromString(**row)) return Status::data_loss("the state's meta row is malformed");
  return Index(meta.index());
}

uint64_t StateMachine::digest() const { return tree_.digest() * 1000003 + running_digest(); }

uint64_t StateMachine::running_digest() const {
  uint64_t sum = (tree_.index() * 31 + sessions_.digest()) * 31 + v3_->digest();
  sum = sum * 31 + service_->digest() + quotas_.digest();
  if (version_ >= since::kAuthentication) sum += auth_.digest();
  for (const auto& [node, attributes] : attributes_) sum = sum * 1000003 + node.value() + crc32c(0, attributes.name);
  return sum;
}

}  // namespace rallypoint::server
