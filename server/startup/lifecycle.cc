#include "server/startup/lifecycle.h"

#include <algorithm>
#include <set>
#include <utility>

#include "raft/base/server_bug.h"
#include "server/coordination/cluster_info.h"
#include "server/coordination/size_keeper.h"
#include "server/obs/logging.h"
#include "server/startup/data_directory.h"
#include "server/startup/quarantine.h"
#include "server/startup/refounding.h"
#include "server/startup/restore.h"
#include "server/system/checked_file.h"

namespace rallypoint::server {
namespace {

using Verdict = Lifecycle::Verdict;

constexpr const char* kWaitingDirectory = "/waiting-member";
/// A process that joins usually gets its identity in this time, and then opens its ports only once.
constexpr Duration kAskFirstFor = Duration::seconds(1);
/// The start waits for the first answers. Later, every second survey gives slow peers and DNS more time.
constexpr Duration kQuickTimeout = Duration::millis(300);
constexpr Duration kPatientTimeout = Duration::seconds(2);
/// A waiting process asks often at first, because the members of a cluster usually start together.
constexpr Duration kEagerFor = Duration::seconds(3);
constexpr Duration kEagerPause = Duration::millis(25);
constexpr Duration kWaitingPause = Duration::millis(250);
/// A member asks at this interval while it has no leader or has seen another cluster.
constexpr Duration kDoubtPeriod = Duration::millis(500);
constexpr Duration kCheckPeriod = Duration::seconds(10);
constexpr Duration kIdlePause = Duration::seconds(1);
/// Further callers are asked when they call again.
constexpr size_t kCallerUrlsMax = 16;

Verdict failure(Status error) {
  return {Verdict::Kind::kFail, std::move(error)};
}

}  // namespace

Lifecycle::Lifecycle(const Options& options, storage::FileSystem& fs, Tools tools)
    : options_(options),
      dir_(options.data_dir),
      fs_(fs),
      tools_(std::move(tools)),
      process_(tools_.random()) {}

void Lifecycle::set_wanted_size(unsigned size) {
  wanted_ = size;
  if (enrollment_) enrollment_->set_wanted_size(size);
}

// ---- Reading the directory

/// Leaves `file_` empty, or with a member's identity, or with restored data that waits for one.
Status Lifecycle::complete_changes() {
  RALLY_RETURN_IF_ERROR(put_aside_if_noted(fs_, dir_));
  const auto file = read_identity(fs_, dir_);
  if (!file.is_ok()) return file.status();
  if (file->has_value()) RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + kWaitingDirectory));
  file_ = file->value_or(pb::Identity());
  if (file_.is_recovering()) {
    auto guard = tools_.open_guard ? tools_.open_guard() : std::unique_ptr<ApplyGuard>();
    if (!guard.is_ok()) return guard.status();
    auto survivor = open_member(fs_, dir_, identity_of(file_), tools_.storage);
    if (!survivor.is_ok()) return survivor.status();
    survivor->machine->set_guard(guard->get());
    const uint64_t cluster_id = tools_.random();
    auto recovered = recover_state(std::move(*survivor), cluster_id, DirectoryId(tools_.random()));
    if (!recovered.is_ok()) return recovered.status();
    file_ = std::move(*recovered);
    RALLY_RETURN_IF_ERROR(write_identity(fs_, dir_, file_));
  }
  if (file_.has_restored() && file_.cluster_id() != 0) {
    RALLY_RETURN_IF_ERROR(begin_log(fs_, dir_, file_, tools_.storage));
    file_.clear_restored();
  }
  return Status::ok();
}

Status Lifecycle::load(Instant now) {
  enrollment_.reset();
  expected_.reset();
  callers_.clear();
  advice_.clear();
  own_.Clear();
  is_running_ = is_in_doubt_ = false;
  surveys_ = 0;
  leader_seen_at_ = surveyed_at_ = now;
  if (node_) return load_member(now);  // finish() has just made it.
  RALLY_RETURN_IF_ERROR(complete_changes());
  has_other_data_ = file_.has_restored() || is_members(file_);
  if (!has_other_data_) {
    RALLY_RETURN_IF_ERROR(check_nothing_to_lose(fs_, dir_));
    RALLY_RETURN_IF_ERROR(check_no_failed_restore(fs_, dir_));
    if (dir_ == default_data_dir(options_.name))
      RALLY_RETURN_IF_ERROR(check_etcds_default(fs_, options_.name));
    RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + "/" + kStoppedFile));
  }
  auto way = is_members(file_) ? way_back(fs_, dir_, kStoppedFile) : way_back(fs_, dir_);
  if (!way.is_ok()) return way.status();
  if (!is_members(file_)) return begin_waiting(std::move(*way), now);
  if (*way && !(*way)->may_return()) return Status::failed_precondition((*way)->reason());
  if (*way) return begin_waiting(std::move(*way), now);
  auto node = open_member(fs_, dir_, identity_of(file_), tools_.storage);
  if (!node.is_ok()) return node.status();
  node_.emplace(std::move(*node));
  return load_member(now);
}

Status Lifecycle::load_member(Instant now) {
  raft::RestoredState& log = node_->restored;
  const auto own =
      describe_log(node_->identity, log.snapshot, log.entries, std::max(log.hard_state.commit, log.applied));
  if (!own.is_ok()) return own.status();
  own_ = *own;
  own_.MergeFrom(description());
  is_restored_ = node_->machine->founding() == founding_of_restored(node_->identity.directory);
  if (was_removed(own_.info(), node_->identity.member)) {
    node_.reset();
    RALLY_RETURN_IF_ERROR(act_on({Finding::Kind::kRemoved, "its removal was committed"}).error);
    return load(now);
  }
  RALLY_RETURN_IF_ERROR(check_options(options_, node_->identity, own_.info()));
  if (const auto stored = read_peers_file(fs_, dir_); stored && stored->cluster_id() == file_.cluster_id())
    for (const auto& receipt : stored->receipts()) log.receipts.push_back(receipt_of(receipt));
  RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + "/" + kFirstStartFile));
  return forget_way_back(fs_, dir_);
}

Status Lifecycle::begin_waiting(std::optional<pb::WayBack> way, Instant now) {
  // A directory that waits beside the data of its former member must not be taken for that one.
  if (!file_.has_restored()) {
    file_.Clear();
    file_.set_directory_id(tools_.random());
  }
  Enrollment::Inputs inputs{.process = process_,
                            .directory = DirectoryId(file_.directory_id()),
                            .drawn_id = tools_.random(),
                            .way_back = std::move(way),
                            .same_port = tools_.same_port};
  if (file_.has_restored()) inputs.restored = file_.restored();
  enrollment_.emplace(options_, std::move(inputs), now);
  enrollment_->set_wanted_size(wanted_);
  return Status::ok();
}

bool Lifecycle::asks_first(Instant now) const {
  if (!enrollment_) return surveys_ == 0 && !node_->fresh;
  return surveys_ == 0 || (!enrollment_->is_founder() && enrollment_->waited(now) < kAskFirstFor);
}

Result<Bootstrapped> Lifecycle::take_node() {
  is_running_ = true;
  if (enrollment_) {
    expected_ = enrollment_->expected_founding();
    const NodeId id = member_id_of(enrollment_->self(), options_.initial_cluster_token);
    pb::ClusterInfo alone;
    *alone.add_members() = enrollment_->self();
    alone.mutable_members(0)->set_id(id.value());
    raft::Membership first;
    first.context = encode(alone);
    if (!has_other_data_) RALLY_RETURN_IF_ERROR(write_checked_file(fs_, dir_, kFirstStartFile, "\n"));
    const std::string where = has_other_data_ ? dir_ + kWaitingDirectory : dir_;
    return create_member(fs_, where, {0, id, DirectoryId(file_.directory_id()), options_.name},
                         expected_ ? expected_->membership : first, tools_.storage);
  }
  Bootstrapped node = std::move(*std::exchange(node_, std::nullopt));
  if (file_.name() != options_.name) {
    log_info("this member has a new name", {{"old_name", file_.name()}});
    file_.set_name(node.identity.name = options_.name);
    RALLY_RETURN_IF_ERROR(write_identity(fs_, dir_, file_));
  }
  return node;
}

// ---- Asking the others

pb::ClusterAnswer Lifecycle::description() const {
  pb::ClusterAnswer description;
  description.set_process(process_);
  description.set_directory(file_.directory_id());
  description.set_token(hash_of(options_.initial_cluster_token));
  description.set_first_membership(file_.first_membership());
  description.set_token_secret(file_.token_secret());
  if (enrollment_) {
    *description.mutable_self() = enrollment_->self();
    *description.mutable_plan() = enrollment_->plan();
  }
  return description;
}

Duration Lifecycle::pause(Instant now) const {
  if (enrollment_) return enrollment_->waited(now) < kEagerFor ? kEagerPause : kWaitingPause;
  return own_.leader() == 0 || is_in_doubt_ ? kWaitingPause : kIdlePause;
}

std::vector<std::string> Lifecycle::urls_to_check() const {
  std::set<std::string> urls(callers_.begin(), callers_.end());
  const auto add = [&](const pb::ClusterInfo::Member& one) {
    urls.insert(one.peer_urls().begin(), one.peer_urls().end());
  };
  // The only voter elects itself at once, so the others get no chance to object unless they are asked.
  const bool is_only_voter = own_.voters_size() == 1 && own_.voters(0).member() == own_.self().id();
  if (is_running_ || is_only_voter || is_asked_to_recover() || own_.progress().last_index() == 0)
    for (const pb::ClusterInfo::Member& member : own_.info().members())
      if (member.id() != own_.self().id()) add(member);
  // All peers that the log names may have been replaced while this member was stopped.
  const bool lacks_peers = own_.info().members_size() == 1 || own_.leader() == 0;
  if (is_running_ ? lacks_peers : is_only_voter || is_asked_to_recover()) {
    for (const Url& url : options_.join) urls.insert(url.to_string());
    for (const InitialMember& member : options_.initial_cluster)
      if (member.name != options_.name) add(listed_as(member.name, member.peer_urls));
  }
  if (own_.info().members_size() > 1) add(own_.self());
  return {urls.begin(), urls.end()};
}

std::optional<Questions> Lifecycle::questions(Instant now) {
  const Duration timeout = is_running_ && surveys_ % 2 == 0 ? kPatientTimeout : kQuickTimeout;
  if (!enrollment_) {
    const bool is_leaderless = now - leader_seen_at_ >= kDoubtPeriod;
    if (is_running_ && now - surveyed_at_ < (is_leaderless || is_in_doubt_ ? kDoubtPeriod : kCheckPeriod))
      return std::nullopt;
    is_in_doubt_ = false;
    // A short timeout would report a slow member as silent.
    return Questions{
        urls_to_check(), {}, is_running_ || is_asked_to_recover() ? kPatientTimeout : kQuickTimeout};
  }
  if (surveys_ != 0 && now - surveyed_at_ < kEagerPause) return std::nullopt;
  pb::JoinRequest request;
  if (options_.asks_to_join() && !file_.has_restored()) {
    request.set_process(process_);
    *request.mutable_member() = enrollment_->self();
    request.set_waited_ms(static_cast<uint64_t>(enrollment_->waited(now).us / 1000));
    if (!tools_.join_secret.empty()) request.set_proof(join_proof(tools_.join_secret, request.member()));
  }
  return Questions{enrollment_->urls_to_ask(), request.SerializeAsString(), timeout};
}

Verdict Lifecycle::judge(const Survey& survey, Instant now) {
  ++surveys_;
  surveyed_at_ = now;
  if (enrollment_ && !options_.restore_from.empty())
    enrollment_->set_has_backup(has_backup_at(fs_, options_.restore_from));
  if (enrollment_) return enroll(enrollment_->decide(survey, now));
  callers_.clear();
  for (const PeerAnswer& one : survey)
    if (node_ && one.answer.cluster_id() == file_.cluster_id())
      for (const auto& receipt : one.answer.receipts())
        node_->restored.receipts.push_back(receipt_of(receipt));
  const Finding finding = check_self(own_, founded_alone(), survey);
  if (finding.kind != Finding::Kind::kNone) return act_on(finding);
  if (is_asked_to_recover()) return recover(survey);
  if (is_running_) set_advice(finding.text);
  is_in_doubt_ |= !advice_.empty();
  return {};
}

void Lifecycle::set_advice(std::string advice) {
  advice_ = std::move(advice);
  // The members of a new cluster do not start at the same moment, which is not worth a warning.
  const bool is_early = enrollment_ ? enrollment_->waited(surveyed_at_) < kAskFirstFor : !is_running_;
  if (is_early || advice_ == logged_advice_) return;
  logged_advice_ = advice_;
  if (!advice_.empty()) log_warning(advice_);
}

Verdict Lifecycle::restart_after(Change change) {
  change_ = std::move(change);
  return {Verdict::Kind::kRestart};
}

Status Lifecycle::finish() {
  node_.reset();
  return change_ ? std::exchange(change_, nullptr)() : Status::ok();
}

// ---- WAITING

Verdict Lifecycle::enroll(Enrollment::Decision decision) {
  using Kind = Enrollment::Decision::Kind;
  if (decision.kind == Kind::kRefuse) return failure(Status::failed_precondition(std::move(decision.text)));
  if (decision.kind == Kind::kRestore)
    return restart_after([this] { return restore_at_start(options_, fs_); });
  if (decision.kind == Kind::kWait) {
    set_advice(std::move(decision.text));
    return {};
  }
  log_info(decision.kind == Kind::kJoin
               ? "this member joins a running cluster and gets the data from the leader"
               : "this member founds a cluster",
           {{"cluster", id_text(decision.cluster_id)}, {"member", id_text(decision.member)}});
  file_.set_cluster_id(decision.cluster_id);
  file_.set_member_id(decision.member.value());
  file_.set_name(options_.name);
  // Clients that already wait at this founder keep their connections.
  if (expected_ && expected_->member == decision.member && expected_->membership == decision.membership) {
    Status written = write_identity(fs_, dir_, file_);
    if (written.is_ok()) written = fs_.remove_all(dir_ + "/" + kFirstStartFile);
    if (!written.is_ok()) return failure(std::move(written));
    enrollment_.reset();
    advice_.clear();
    is_restored_ = false;
    leader_seen_at_ = surveyed_at_;
    return {};
  }
  return restart_after([this, decision = std::move(decision)] { return take_identity(decision); });
}

Status Lifecycle::take_identity(const Enrollment::Decision& decision) {
  if (file_.has_restored()) {
    file_.set_first_membership(raft::encode_membership(decision.membership).to_string());
    std::string secret = decision.token_secret;
    while (secret.size() < auth::kSecretBytes) {
      const uint64_t drawn = tools_.random();
      secret.append(reinterpret_cast<const char*>(&drawn), sizeof drawn);
    }
    file_.set_token_secret(secret);
    return write_identity(fs_, dir_, file_);
  }
  RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + kWaitingDirectory));
  if (has_other_data_) {
    pb::WayBack way;
    way.set_cluster_id(decision.cluster_id);
    *way.mutable_info() = cluster_info_of(decision.membership);
    RALLY_RETURN_IF_ERROR(leave_quarantine_note(fs_, dir_, kJoinsAnewReason, way));
    RALLY_RETURN_IF_ERROR(put_aside_if_noted(fs_, dir_));
  }
  auto node = create_member(fs_, dir_, identity_of(file_), decision.membership, tools_.storage);
  if (!node.is_ok()) return node.status();
  RALLY_RETURN_IF_ERROR(write_identity(fs_, dir_, file_));
  node_.emplace(std::move(*node));
  return Status::ok();
}

// ---- MEMBER

bool Lifecycle::founded_alone() const {
  if (RALLY_SERVER_BUG(kSecondFoundingGoesOn)) return false;
  // An operator who restores means to begin another cluster. --restore-from does that after any loss of the
  // disk.
  const bool is_meant_to_be_new = is_restored_ && options_.restore_from.empty();
  return own_.info().members_size() == 1 && own_.info().removed().empty() && !is_meant_to_be_new;
}

pb::WayBack Lifecycle::way_back_from_here() const {
  pb::WayBack way;
  way.set_cluster_id(file_.cluster_id());
  way.set_member_id(file_.member_id());
  *way.mutable_info() = own_.info();
  return way;
}

Verdict Lifecycle::update(const pb::ClusterAnswer& report, const NodeNews& news, Instant now) {
  for (const NodeNews::Caller& caller : news.callers) {
    for (const std::string& url : caller.urls) {
      if (enrollment_) enrollment_->add_caller(url);
      if (!enrollment_ && callers_.size() < kCallerUrlsMax) callers_.push_back(url);
    }
  }
  if (enrollment_) return {};
  own_ = report;
  own_.MergeFrom(description());
  if (own_.leader() != 0) leader_seen_at_ = now;
  if (own_.leader() != 0 && advice_.starts_with(kNoLeaderAdvice)) set_advice({});
  is_in_doubt_ |= news.was_refused || !news.callers.empty() || is_asked_to_recover();

  if (news.removal) return act_on({Finding::Kind::kRemoved, *news.removal});
  if (news.is_rolled_back) {
    const std::string reason = kOlderCopyReason;
    log_error(reason + "; this member sets it aside and returns as a learner");
    const Status noted = leave_quarantine_note(fs_, dir_, reason, way_back_from_here());
    return noted.is_ok() ? restart_after(nullptr) : failure(noted);
  }
  for (const NodeNews::Caller& caller : news.callers)
    if (caller.knows_this_member && founded_alone())
      return act_on({Finding::Kind::kFoundedTwice,
                     "the member at " + list_in_words(caller.urls) + " is in another cluster"});

  pb::ClusterAnswer stored = own_;
  stored.clear_refusals();
  if (std::string bytes = stored.SerializeAsString();
      own_.info().members_size() > 1 && bytes != stored_peers_) {
    write_peers_file(fs_, dir_, stored);
    stored_peers_ = std::move(bytes);
  }
  return {};
}

Status Lifecycle::write_stopped(pb::WayBack way, std::string reason, bool may_return) {
  way.set_reason(std::move(reason));
  way.set_may_return(may_return);
  return write_checked_file(fs_, dir_, kStoppedFile, way.SerializeAsString());
}

Verdict Lifecycle::stop_for_good(const pb::WayBack& way, const std::string& reason) {
  const std::string text = reason + " and delete " + dir_ + "/" + kStoppedFile;
  const Status noted = write_stopped(way, text, false);
  return failure(noted.is_ok() ? Status::failed_precondition(text) : noted);
}

Verdict Lifecycle::act_on(const Finding& finding) {
  const auto restart_unless = [&](const Status& status) {
    return status.is_ok() ? restart_after(nullptr) : failure(status);
  };
  const std::string how_to_return =
      "To run it again, add it (member add) or give it --join; it then sets its data aside";
  pb::WayBack way = way_back_from_here();
  switch (finding.kind) {
    case Finding::Kind::kNone:
      return {};
    case Finding::Kind::kClone:
      return failure(Status::failed_precondition(
          finding.text +
          ", so this one runs on a copy of its data directory, or was replaced. To make it a member of "
          "its own, empty " +
          dir_ + " and give it another --name and peer URL"));
    case Finding::Kind::kRemoved: {
      way.mutable_info()->add_removed(file_.member_id());
      const Status noted =
          write_stopped(way, "this member was removed from the cluster. " + how_to_return, true);
      // A member without entries may have got the id of the member that it replaces.
      if (!is_running_ || wanted_ != 0 || own_.progress().last_index() == 0) {
        log_warning("this member was removed from the cluster, and asks whether it is wanted again",
                    {{"why", finding.text}});
        return restart_unless(noted);
      }
      log_error("this member was removed from the cluster, so it stops; its data directory can be deleted. " +
                    how_to_return,
                {{"why", finding.text}});
      return {Verdict::Kind::kLeave};
    }
    case Finding::Kind::kSuperseded: {
      const pb::ClusterInfo& successor = finding.peers;
      const bool has_more = *successor.predecessors().rbegin() != file_.cluster_id() ||
                            std::pair(own_.progress().last_term(), own_.progress().last_index()) >
                                std::pair(successor.recovered_term(), successor.recovered_index());
      *way.mutable_info() = successor;
      if (has_more && has_data(own_))
        return stop_for_good(
            way,
            finding.text +
                ". This member may have writes that the new cluster lacks; 'rallypoint snapshot restore " +
                dir_ + "' can save them. To join the new cluster, empty " + dir_ +
                " and start again. To keep the old one, stop all members of the new one");
      log_error(finding.text + "; this member leaves the old cluster");
      return restart_unless(write_stopped(way, finding.text + ". " + how_to_return, true));
    }
    case Finding::Kind::kFoundedTwice:
      return stop_for_good(
          way, finding.text +
                   ", which knows this member but has other data. So this member has lost its data directory "
                   "and founded the cluster a second time. To return to that cluster, move " +
                   dir_ +
                   " away and start with --join "
                   "and that address. To keep this new cluster, stop the old members");
    case Finding::Kind::kOrphaned:
      log_warning(finding.text + "; this member has none either, and gives up its identity");
      return restart_after([this] {
        RALLY_RETURN_IF_ERROR(write_checked_file(fs_, dir_, kFirstStartFile, "\n"));
        return fs_.remove(dir_ + "/" + kIdentityFile);
      });
  }
  return {};
}

bool Lifecycle::is_asked_to_recover() const {
  const Result<bool> exists = fs_.exists(dir_ + "/" + kRecoverFile);
  return exists.is_ok() && *exists;
}

/// The command has made the same checks, but the member may have been started much later.
Verdict Lifecycle::recover(const Survey& survey) {
  Survey with_self = survey;
  with_self.insert(with_self.begin(), {{}, Status::ok(), own_});
  Status status =
      check_recovery_request(fs_, dir_, file_.cluster_id(), tools_.unix_time ? tools_.unix_time() : 0);
  if (status.is_ok()) status = find_remains(own_, with_self).check_recovery_by(own_.self().id());
  if (!status.is_ok()) {
    log_warning("'rallypoint recover' is not carried out", {{"why", status.message()}});
    const Status removed = fs_.remove_all(dir_ + "/" + kRecoverFile);
    return removed.is_ok() ? Verdict() : failure(removed);
  }
  log_warning("this member recovers the cluster from its own data, under a new cluster id",
              {{"old_cluster", id_text(file_.cluster_id())}});
  file_.set_is_recovering(true);
  return restart_after([this] { return write_identity(fs_, dir_, file_); });
}

}  // namespace rallypoint::server
