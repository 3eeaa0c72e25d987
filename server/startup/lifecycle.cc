#include "server/startup/lifecycle.h"

#include <algorithm>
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
constexpr Duration kFoundersExpectedWithin = Duration::seconds(60);
/// The start waits for the first answers. Later, every second survey gives slow peers and DNS more time.
constexpr Duration kQuickTimeout = Duration::millis(300);
/// A member that misses its successor at its start may revive the old cluster.
constexpr Duration kMemberStartTimeout = Duration::seconds(1);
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
/// A guest asks at least once in this time while it needs an answer.
constexpr Duration kGuestFor = Duration::seconds(5);

}  // namespace

bool NodeNews::take_query(const pb::JoinRequest& query, const pb::ClusterAnswer& own) {
  for (const std::string& url : query.guest_urls())
    if (guests.size() < kCallerUrlsMax && std::ranges::count(guests, url) == 0 && Url::parse(url).is_ok())
      guests.push_back(url);
  return query.has_member() && own.leader() != 0 && own.leader() == own.self().id() &&
         (query.cluster_id() == 0 || query.cluster_id() == own.cluster_id());
}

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
  // The identity moves first. While it is there, a note only means a hold.
  const Result<bool> has_identity = fs_.exists(dir_ + "/" + kIdentityFile);
  if (!has_identity.is_ok()) return has_identity.status();
  if (!*has_identity || RALLY_SERVER_BUG(kAsideWithoutLeader))
    RALLY_RETURN_IF_ERROR(put_aside_if_noted(fs_, dir_));
  const auto file = read_identity(fs_, dir_);
  if (!file.is_ok()) return file.status();
  if (file->has_value()) RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + kWaitingDirectory));
  file_ = file->value_or(pb::Identity());
  if (is_members(file_)) RALLY_RETURN_IF_ERROR(accept_drill());
  if (file_.is_recovering()) {
    RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + "/" + kStoppedFile));
    RALLY_RETURN_IF_ERROR(remove_quarantine_note(fs_, dir_));
    auto guard = tools_.open_guard ? tools_.open_guard() : std::unique_ptr<ApplyGuard>();
    if (!guard.is_ok()) return guard.status();
    auto survivor = open_member(fs_, dir_, identity_of(file_), tools_.storage);
    if (!survivor.is_ok()) return survivor.status();
    survivor->machine->set_guard(guard->get());
    const uint64_t cluster_id = tools_.random();
    auto recovered = recover_state(std::move(*survivor), file_, cluster_id, DirectoryId(tools_.random()));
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
  hold_.reset();
  expected_.reset();
  callers_.clear();
  rival_urls_.clear();
  moved_urls_.clear();
  advice_ = {};
  own_.Clear();
  is_running_ = is_in_doubt_ = has_seen_leader_ = false;
  surveys_ = 0;
  leader_seen_at_ = surveyed_at_ = now;
  if (node_) return load_member(now);  // finish() has just made it.
  RALLY_RETURN_IF_ERROR(complete_changes());
  has_other_data_ = file_.has_restored() || is_members(file_);
  RALLY_RETURN_IF_ERROR(load_etcd_folder());
  if (!has_other_data_) {
    RALLY_RETURN_IF_ERROR(check_nothing_to_lose(fs_, dir_));
    RALLY_RETURN_IF_ERROR(check_no_failed_restore(fs_, dir_));
    RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + "/" + kStoppedFile));
  }
  if (!is_members(file_)) return begin_waiting(now);
  auto hold = read_hold(fs_, dir_, identity_of(file_), true);
  if (!hold.is_ok()) return hold.status();
  if (*hold) {
    hold_ = std::move(*hold);
    held_file_ = file_;
    own_ = hold_->data;
    return begin_waiting(now);
  }
  auto node = open_member(fs_, dir_, identity_of(file_), tools_.storage);
  if (!node.is_ok()) return node.status();
  node_.emplace(std::move(*node));
  return load_member(now);
}

Status Lifecycle::load_etcd_folder() {
  using Use = EtcdFolder::Use;
  auto folder =
      examine_etcd_folder(options_, fs_, has_other_data_, tools_.unix_time ? tools_.unix_time() : 0);
  if (!folder.is_ok()) return folder.status();
  etcd_ = std::move(*folder);
  if (etcd_.use == Use::kImported && etcd_.stage == ImportStage::kBegun)
    RALLY_RETURN_IF_ERROR(record_import(fs_, dir_, ImportStage::kDone, etcd_.fingerprint));
  // An identity that comes another way must not look like the result of that import.
  if (!has_other_data_ && etcd_.stage == ImportStage::kBegun)
    RALLY_RETURN_IF_ERROR(fs_.remove_all(dir_ + "/" + kEtcdImportFile));
  if (std::exchange(was_loaded_, true)) return Status::ok();
  if (etcd_.use == Use::kIgnored) log_warning(etcd_.note(options_));
  if (etcd_.use == Use::kImported && etcd_.stage == ImportStage::kDone && has_other_data_)
    log_info(etcd_.note(options_));
  if (etcd_.use == Use::kAbsent && options_.import_etcd_data && !has_other_data_)
    log_warning("--import-etcd-data finds no data of etcd at this member", {{"path", etcd_.path}});
  if (etcd_.use == Use::kOffered)
    log_info("found data of etcd", {{"path", etcd_.path},
                                    {"cluster", id_text(etcd_.offer.cluster_id())},
                                    {"applied", etcd_.offer.applied()},
                                    {"revision", etcd_.offer.revision()}});
  if (etcd_.offer.v2_keys() != 0)
    log_warning("the data of etcd has v2 keys",
                {{"count", etcd_.offer.v2_keys()}, {"first", etcd_.first_v2_keys}});
  return Status::ok();
}

Status Lifecycle::load_member(Instant now) {
  raft::RestoredState& log = node_->restored;
  const auto own =
      describe_log(node_->identity, log.snapshot, log.entries, std::max(log.hard_state.commit, log.applied));
  if (!own.is_ok()) return own.status();
  own_ = *own;
  own_.MergeFrom(description());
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

Status Lifecycle::begin_waiting(Instant now) {
  auto way = hold_ ? std::optional(hold_->way) : way_back(fs_, dir_);
  if (!way.is_ok()) return way.status();
  // A directory that waits beside the data of its former member must not be taken for that one.
  if (!file_.has_restored()) {
    file_.Clear();
    file_.set_directory_id(tools_.random());
  }
  Enrollment::Inputs inputs{.process = process_,
                            .directory = DirectoryId(file_.directory_id()),
                            .drawn_id = tools_.random(),
                            .way_back = std::move(*way),
                            .hold = hold_,
                            .same_port = tools_.same_port};
  if (file_.has_restored()) inputs.restored = file_.restored();
  if (etcd_.use == EtcdFolder::Use::kOffered) inputs.etcd = etcd_.offer;
  if (etcd_.use == EtcdFolder::Use::kImported && !has_other_data_) inputs.imported_folder = etcd_.path;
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
  pb::ClusterAnswer description = hold_ ? hold_->answer() : pb::ClusterAnswer();
  description.set_process(process_);
  description.set_directory(file_.directory_id());
  description.set_token(hash_of(options_.initial_cluster_token));
  description.set_first_membership(file_.first_membership());
  description.set_token_secret(file_.token_secret());
  description.mutable_recovery()->set_by(agreement_.supported());
  description.mutable_recovery()->set_asks(passed_to_);
  *description.mutable_kept_beside() = file_.kept_beside();
  // After the first start, etcd's users often leave this option out.
  for (const Url& url : options_.initial_advertise_peer_urls)
    if (url.to_string() != kDefaultPeerUrl) description.add_advertised_urls(url.to_string());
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

std::optional<Questions> Lifecycle::questions(Instant now) {
  Duration period = kEagerPause;
  Duration timeout = is_running_ && surveys_ % 2 == 0 ? kPatientTimeout : kQuickTimeout;
  if (!enrollment_) {
    period = now - leader_seen_at_ >= kDoubtPeriod || is_in_doubt_ ? kDoubtPeriod : kCheckPeriod;
    timeout = is_running_ ? kPatientTimeout : kMemberStartTimeout;
  }
  // A short timeout would report a slow member as silent.
  if (is_running_ && has_request()) timeout = kPatientTimeout;
  if ((surveys_ != 0 || (is_running_ && !enrollment_)) && now - surveyed_at_ < period) return std::nullopt;
  is_in_doubt_ = false;
  std::vector<std::string> urls = enrollment_ ? enrollment_->urls_to_ask() : urls_to_check();
  std::erase_if(guests_, [&](const auto& guest) { return now - guest.second >= kGuestFor; });
  for (const auto& [url, asked_at] : guests_)
    if (std::ranges::count(urls, url) == 0) urls.push_back(url);
  return Questions{std::move(urls), query(now), timeout};
}

std::string Lifecycle::query(Instant now) const {
  pb::JoinRequest request;
  // Those that it asks may not know it: it is not among their founders, has moved, or is in another cluster.
  if (enrollment_ || own_.leader() == 0 || !rival_urls_.empty()) {
    *request.mutable_guest_urls() = description().advertised_urls();
    if (request.guest_urls().empty())
      *request.mutable_guest_urls() = (enrollment_ ? enrollment_->self() : own_.self()).peer_urls();
  }
  if (const auto cluster = enrollment_ ? enrollment_->cluster_to_ask() : std::nullopt) {
    request.set_process(process_);
    request.set_cluster_id(*cluster);
    *request.mutable_member() = enrollment_->self();
    request.set_waited_ms(static_cast<uint64_t>(enrollment_->waited(now).us / 1000));
    if (!tools_.join_secret.empty()) request.set_proof(join_proof(tools_.join_secret, request.member()));
  }
  return request.SerializeAsString();
}

Verdict Lifecycle::judge(const Survey& survey, Instant now) {
  ++surveys_;
  surveyed_at_ = now;
  agreement_.observe(own_, survey, now);
  return enrollment_ ? judge_waiting(survey, now) : judge_member(survey, now);
}

Verdict Lifecycle::update(const pb::ClusterAnswer& report, const NodeNews& news, Instant now) {
  for (const std::string& url : news.callers) {
    if (enrollment_) enrollment_->add_caller(url);
    if (!enrollment_ && callers_.size() < kCallerUrlsMax) callers_.push_back(url);
  }
  for (const std::string& url : news.guests)
    if (guests_.size() < kCallerUrlsMax || guests_.contains(url)) guests_[url] = now;
  return enrollment_ ? Verdict() : update_member(report, news, now);
}

void Lifecycle::set_advice(Advice advice) {
  advice_ = std::move(advice);
  const bool is_early = enrollment_ ? enrollment_->waited(surveyed_at_) < kAskFirstFor : !is_running_;
  // The members of a new cluster do not start at the same moment, which is not worth a warning at first.
  const bool awaits_founders = enrollment_ && advice_.reason == Reason::kAwaitsFounders;
  const bool is_overdue = awaits_founders && enrollment_->waited(surveyed_at_) >= kFoundersExpectedWithin;
  const std::string line =
      is_overdue ? advice_.text + "; this member has waited for over a minute" : advice_.text;
  if (is_early || line == logged_advice_) return;
  logged_advice_ = line;
  if (!line.empty()) log(awaits_founders && !is_overdue ? LogLevel::kInfo : LogLevel::kWarning, line);
}

Verdict Lifecycle::restart_after(Change change) {
  change_ = std::move(change);
  return {Verdict::Kind::kRestart};
}

Status Lifecycle::finish() {
  node_.reset();
  return change_ ? std::exchange(change_, nullptr)() : Status::ok();
}

// ---- WAITING and HELD

Verdict Lifecycle::judge_waiting(const Survey& survey, Instant now) {
  // Reading the backups takes long, and a process that can join needs none.
  if (!options_.restore_from.empty() && !has_other_data_ &&
      std::ranges::none_of(survey, has_data, &PeerAnswer::answer))
    enrollment_->set_offers(tools_.find_backups());
  Enrollment::Decision decision = enrollment_->decide(survey, now);
  // A directory that is about to found a cluster or to restore has no use for a request.
  if (hold_ || decision.kind == Enrollment::Decision::Kind::kWait)
    if (Verdict verdict = take_request(survey, now); verdict.kind != Verdict::Kind::kGoOn) return verdict;
  return enroll(std::move(decision));
}

Verdict Lifecycle::enroll(Enrollment::Decision decision) {
  using Kind = Enrollment::Decision::Kind;
  if (decision.kind == Kind::kRefuse) return failure(Status::failed_precondition(std::move(decision.text)));
  if (decision.kind == Kind::kRestore)
    return restart_after([this, file = std::move(decision.text)] { return tools_.restore(file); });
  if (decision.kind == Kind::kImport) return restart_after([this] { return import_etcd_data(); });
  if (decision.kind == Kind::kVoteAgain) {
    log_warning("this member's cluster goes on beside its recovered successor, so this member votes again");
    return restart_after([this] { return vote_again({hold_->way.successor()}); });
  }
  if (decision.kind == Kind::kWait) {
    set_advice({std::move(decision.text), decision.reason});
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
    advice_ = {};
    leader_seen_at_ = surveyed_at_;
    return {};
  }
  return restart_after([this, decision = std::move(decision)] { return take_identity(decision); });
}

Status Lifecycle::import_etcd_data() {
  log_info("this member imports the data of etcd", {{"from", etcd_.path}});
  const Result<Restored> restored = import_etcd_folder(options_, fs_, etcd_);
  if (!restored.is_ok())
    return {restored.status().code(), "can't import " + etcd_.path + ": " + restored.status().message()};
  log_info("imported the data of etcd", {{"from", etcd_.path},
                                         {"revision", restored->revision},
                                         {"found", restored->contents},
                                         {"left_out", restored->left_out}});
  return Status::ok();
}

/// Records the import if the cluster that this member joins has begun with the data that it has offered.
Status Lifecycle::replace_etcd_data(const Enrollment::Decision& decision) {
  const pb::ClusterInfo cluster = cluster_info_of(decision.membership);
  if (std::ranges::count(cluster.origins(), etcd_.offer.cluster_id(), &pb::Origin::cluster_id) != 0)
    return record_import(fs_, dir_, ImportStage::kDone, etcd_.fingerprint);
  log_warning("this member's data of etcd is not imported, because the cluster that it joins has other data",
              {{"path", etcd_.path}});
  // The folder may be the only copy of its keys, so nothing may say that it can be deleted.
  return fs_.remove_all(dir_ + "/" + kEtcdImportFile);
}

Status Lifecycle::take_identity(const Enrollment::Decision& decision) {
  if (etcd_.use == EtcdFolder::Use::kOffered) RALLY_RETURN_IF_ERROR(replace_etcd_data(decision));
  if (decision.kind == Enrollment::Decision::Kind::kFound && file_.has_restored()) {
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
  if (hold_) {
    pb::WayBack way;
    way.set_cluster_id(decision.cluster_id);
    *way.mutable_info() = cluster_info_of(decision.membership);
    const auto reason = quarantine_reason(fs_, dir_);
    if (!reason.is_ok()) return reason.status();
    RALLY_RETURN_IF_ERROR(leave_quarantine_note(fs_, dir_, reason->value_or(kJoinsAnewReason), way));
    RALLY_RETURN_IF_ERROR(put_aside_if_noted(fs_, dir_, decision.may_be_last_copy));
  } else if (file_.has_restored()) {
    // The cluster began with the same data.
    file_.clear_restored();
    RALLY_RETURN_IF_ERROR(give_up_identity());
  }
  auto node = create_member(fs_, dir_, identity_of(file_), decision.membership, tools_.storage);
  if (!node.is_ok()) return node.status();
  RALLY_RETURN_IF_ERROR(write_identity(fs_, dir_, file_));
  node_.emplace(std::move(*node));
  return Status::ok();
}

Status Lifecycle::give_up_identity() {
  RALLY_RETURN_IF_ERROR(write_checked_file(fs_, dir_, kFirstStartFile, "\n"));
  return fs_.remove_all(dir_ + "/" + kIdentityFile);
}

}  // namespace rallypoint::server
