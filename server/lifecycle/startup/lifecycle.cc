#include "server/lifecycle/startup/lifecycle.h"

#include <algorithm>
#include <utility>

#include "raft/base/server_bug.h"
#include "server/common/obs/logging.h"
#include "server/coordination/cluster_info.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/recovery/refounding.h"

namespace rallypoint::server {
namespace {

using Verdict = Lifecycle::Verdict;

/// The start waits for the first answers. Later, every second survey gives slow peers and DNS more time.
constexpr Duration kQuickTimeout = Duration::millis(300);
/// A member that misses its successor at its start may revive the old cluster.
constexpr Duration kMemberStartTimeout = Duration::seconds(1);
constexpr Duration kPatientTimeout = Duration::seconds(2);
/// A waiting process asks often at first, because the members of a cluster usually start together.
constexpr Duration kEagerFor = Duration::seconds(3);
constexpr Duration kEagerPause = Duration::millis(25);
constexpr Duration kWaitingPause = Duration::millis(250);
constexpr Duration kIdlePause = Duration::seconds(1);
/// A guest asks at least once in this time while it needs an answer.
constexpr Duration kGuestFor = Duration::seconds(5);

}  // namespace

Lifecycle::Lifecycle(const Options& options, storage::FileSystem& fs, Tools tools)
    : context_{options, options.data_dir, fs, std::move(tools)} {}

const WaitingState* Lifecycle::waiting() const {
  const auto* held = std::get_if<HeldState>(&state_);
  return held != nullptr ? &held->waiting : std::get_if<WaitingState>(&state_);
}

void Lifecycle::set_wanted_size(unsigned size) {
  context_.wanted_size = size;
  if (is_waiting()) waiting()->enrollment().set_wanted_size(size);
}

// ---- Reading the directory

/// Returns an empty identity, that of a member, or that of restored data which waits for one.
Result<pb::Identity> Lifecycle::complete_changes() {
  // The identity moves first. While it is there, a note only means a hold.
  const Result<bool> has_identity = context_.fs.exists(context_.dir + "/" + kIdentityFile);
  if (!has_identity.is_ok()) return has_identity.status();
  if (!*has_identity || RALLY_SERVER_BUG(kAsideWithoutLeader))
    RALLY_RETURN_IF_ERROR(put_aside_if_noted(context_.fs, context_.dir));
  const auto stored = read_identity(context_.fs, context_.dir);
  if (!stored.is_ok()) return stored.status();
  if (stored->has_value()) RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + kWaitingDirectory));
  pb::Identity file = stored->value_or(pb::Identity());
  if (is_members(file)) RALLY_RETURN_IF_ERROR(requests_.accept_drill(file));
  if (file.is_recovering()) {
    RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + "/" + kStoppedFile));
    RALLY_RETURN_IF_ERROR(remove_quarantine_note(context_.fs, context_.dir));
    auto guard = context_.tools.open_guard ? context_.tools.open_guard() : std::unique_ptr<ApplyGuard>();
    if (!guard.is_ok()) return guard.status();
    auto survivor = open_member(context_.fs, context_.dir, identity_of(file), context_.tools.storage);
    if (!survivor.is_ok()) return survivor.status();
    survivor->machine->set_guard(guard->get());
    const uint64_t cluster_id = context_.tools.random();
    auto recovered = recover_state(std::move(*survivor), file, cluster_id,
                                   DirectoryId(context_.tools.random()), context_.unix_us());
    if (!recovered.is_ok()) return recovered.status();
    file = std::move(*recovered);
    RALLY_RETURN_IF_ERROR(write_identity(context_.fs, context_.dir, file));
  }
  if (file.has_restored() && file.cluster_id() != 0) {
    RALLY_RETURN_IF_ERROR(begin_log(context_.fs, context_.dir, file, context_.tools.storage));
    file.clear_restored();
  }
  return file;
}

Status Lifecycle::load(Instant now) {
  context_.advice = {};
  context_.is_running = false;
  surveys_ = 0;
  surveyed_at_ = now;
  if (auto node = is_waiting() ? waiting()->take_members_node() : std::nullopt)
    return load_member(waiting()->file(), std::move(*node), now);
  state_.emplace<std::monostate>();
  const Result<pb::Identity> file = complete_changes();
  if (!file.is_ok()) return file.status();
  const bool has_identity = file->has_restored() || is_members(*file);
  Result<EtcdFolder> etcd = load_etcd_folder(has_identity);
  if (!etcd.is_ok()) return etcd.status();
  if (!has_identity) {
    RALLY_RETURN_IF_ERROR(
        check_ready_for_new_member(context_.fs, context_.dir, etcd->use == EtcdFolder::Use::kOffered));
    RALLY_RETURN_IF_ERROR(check_no_failed_restore(context_.fs, context_.dir));
    RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + "/" + kStoppedFile));
  }
  if (!is_members(*file)) {
    auto way = way_back(context_.fs, context_.dir);
    if (way.is_ok())
      state_.emplace<WaitingState>(context_, *file, std::move(*etcd), std::move(*way), std::nullopt, now);
    return way.status();
  }
  const auto found = read_hold(context_.fs, context_.dir, identity_of(*file), true);
  if (!found.is_ok()) return found.status();
  if (const std::optional<Hold>& hold = *found) {
    state_.emplace<HeldState>(HeldState{
        *hold, {context_, *file, hold->data}, {context_, *file, std::move(*etcd), hold->way, hold, now}});
    return Status::ok();
  }
  auto node = open_member(context_.fs, context_.dir, identity_of(*file), context_.tools.storage);
  return node.is_ok() ? load_member(*file, std::move(*node), now) : node.status();
}

Result<EtcdFolder> Lifecycle::load_etcd_folder(bool has_identity) {
  using Use = EtcdFolder::Use;
  auto folder = examine_etcd_folder(context_.options, context_.fs, has_identity, context_.unix_time());
  if (!folder.is_ok()) return folder.status();
  const EtcdFolder& etcd = *folder;
  if (etcd.use == Use::kImported && etcd.stage == ImportStage::kBegun)
    RALLY_RETURN_IF_ERROR(record_import(context_.fs, context_.dir, ImportStage::kDone, etcd.fingerprint));
  // An identity that comes another way must not look like the result of that import.
  if (!has_identity && etcd.stage == ImportStage::kBegun)
    RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + "/" + kEtcdImportFile));
  if (std::exchange(was_loaded_, true)) return folder;
  if (etcd.use == Use::kIgnored) log_warning(etcd.note(context_.options));
  if (etcd.use == Use::kImported && etcd.stage == ImportStage::kDone && has_identity)
    log_info(etcd.note(context_.options));
  if (etcd.use == Use::kOffered)
    log_info("found data of etcd", {{"path", etcd.path},
                                    {"cluster", id_text(etcd.data.offer.cluster_id())},
                                    {"applied", etcd.data.offer.applied()},
                                    {"revision", etcd.data.offer.revision()}});
  if (etcd.data.offer.v2_keys() != 0)
    log_warning("the data of etcd has v2 keys",
                {{"count", etcd.data.offer.v2_keys()}, {"first", etcd.data.first_v2_keys}});
  return folder;
}

Status Lifecycle::load_member(pb::Identity file, Bootstrapped node, Instant now) {
  state_.emplace<MemberState>(context_, std::move(file), std::move(node), now);
  const Result<bool> is_member = member()->load(description());
  return !is_member.is_ok() || *is_member ? is_member.status() : load(now);
}

bool Lifecycle::asks_first(Instant now) const {
  if (is_waiting()) return surveys_ == 0 || waiting()->expects_to_join(now);
  return surveys_ == 0 && !member()->is_fresh();
}

Result<Bootstrapped> Lifecycle::take_node() {
  context_.is_running = true;
  return is_waiting() ? waiting()->take_node() : member()->take_node();
}

Status Lifecycle::finish() {
  if (member() != nullptr) member()->close_node();
  return context_.change ? std::exchange(context_.change, nullptr)() : Status::ok();
}

// ---- Asking the others

pb::ClusterAnswer Lifecycle::description() const {
  if (std::holds_alternative<std::monostate>(state_)) return {};
  const auto* held = std::get_if<HeldState>(&state_);
  const pb::Identity& file = is_waiting() ? waiting()->file() : member()->data().file;
  pb::ClusterAnswer description = held != nullptr ? held->hold.answer() : pb::ClusterAnswer();
  description.set_process(context_.process);
  description.set_newest_version(static_cast<uint32_t>(kNewestClusterVersion));
  description.set_directory(file.directory_id());
  description.set_token(hash_of(context_.options.initial_cluster_token));
  description.set_first_membership(file.first_membership());
  description.set_token_secret(file.token_secret());
  *description.mutable_recovery() = requests_.description();
  *description.mutable_kept_beside() = file.kept_beside();
  // After the first start, etcd's users often leave this option out.
  for (const Url& url : context_.options.initial_advertise_peer_urls)
    if (url.to_string() != kDefaultPeerUrl) description.add_advertised_urls(url.to_string());
  if (is_waiting()) {
    *description.mutable_self() = waiting()->enrollment().self();
    *description.mutable_plan() = waiting()->enrollment().plan();
  }
  return description;
}

Duration Lifecycle::pause(Instant now) const {
  if (is_waiting()) return waiting()->enrollment().waited(now) < kEagerFor ? kEagerPause : kWaitingPause;
  return member()->is_calm() ? kIdlePause : kWaitingPause;
}

std::optional<Questions> Lifecycle::questions(Instant now) {
  Duration period = kEagerPause;
  Duration timeout = context_.is_running && surveys_ % 2 == 0 ? kPatientTimeout : kQuickTimeout;
  if (!is_waiting()) {
    period = member()->survey_period(now);
    timeout = context_.is_running ? kPatientTimeout : kMemberStartTimeout;
  }
  // A short timeout would report a slow member as silent.
  if (context_.is_running && context_.has_request()) timeout = kPatientTimeout;
  if ((surveys_ != 0 || (context_.is_running && !is_waiting())) && now - surveyed_at_ < period)
    return std::nullopt;
  std::vector<std::string> urls =
      is_waiting() ? waiting()->enrollment().urls_to_ask() : member()->begin_survey();
  std::erase_if(guests_, [&](const auto& guest) { return now - guest.second >= kGuestFor; });
  for (const auto& [url, asked_at] : guests_)
    if (std::ranges::count(urls, url) == 0) urls.push_back(url);
  return Questions{std::move(urls), query(now), timeout};
}

std::string Lifecycle::query(Instant now) const {
  pb::JoinRequest request;
  // A waiting process may not be among the founders of those that it asks.
  if (is_waiting() || member()->may_be_unknown()) {
    *request.mutable_guest_urls() = description().advertised_urls();
    if (request.guest_urls().empty())
      *request.mutable_guest_urls() =
          (is_waiting() ? waiting()->enrollment().self() : member()->data().own.self()).peer_urls();
  }
  if (is_waiting()) waiting()->ask_to_join(request, now);
  return request.SerializeAsString();
}

Verdict Lifecycle::update(const pb::ClusterAnswer& report, const NodeNews& news, Instant now) {
  for (const std::string& url : news.guests)
    if (guests_.size() < kCallerUrlsMax || guests_.contains(url)) guests_[url] = now;
  if (is_waiting()) {
    for (const std::string& url : news.callers) waiting()->enrollment().add_caller(url);
    return {};
  }
  pb::ClusterAnswer own = report;
  own.MergeFrom(description());
  return member()->update(std::move(own), news, now);
}

Verdict Lifecycle::judge(const Survey& survey, Instant now) {
  ++surveys_;
  surveyed_at_ = now;
  if (auto* held = std::get_if<HeldState>(&state_)) return judge_held(*held, survey, now);
  return is_waiting() ? judge_waiting(*waiting(), survey, now) : judge_member(*member(), survey, now);
}

Verdict Lifecycle::judge_member(MemberState& state, const Survey& survey, Instant now) {
  requests_.observe(state.data().own, survey, now);
  state.observe(survey, now);
  const Verdict verdict =
      requests_.take_request({.data = &state.data(), .answer = state.data().own}, survey, now);
  return verdict.kind == Verdict::Kind::kGoOn ? state.judge(survey) : verdict;
}

Verdict Lifecycle::judge_waiting(WaitingState& state, const Survey& survey, Instant now) {
  requests_.observe({}, survey, now);
  Enrollment::Decision decision = state.decide(survey, now);
  Verdict verdict;
  // A directory that is about to found a cluster or to restore has no use for a request.
  if (decision.kind == Enrollment::Decision::Kind::kWait)
    verdict = requests_.take_request({.enrollment = &state.enrollment()}, survey, now);
  if (verdict.kind == Verdict::Kind::kGoOn) verdict = state.enroll(std::move(decision), now);
  // The waiting node goes on as the founder's.
  if (pb::Identity file = state.file(); verdict.kind == Verdict::Kind::kGoOn && is_members(file))
    state_.emplace<MemberState>(context_, std::move(file), std::nullopt, now);
  return verdict;
}

Verdict Lifecycle::judge_held(HeldState& state, const Survey& survey, Instant now) {
  requests_.observe(state.data.own, survey, now);
  Enrollment::Decision decision = state.waiting.decide(survey, now);
  const RequestHandler::Target target{&state.data, &state.hold, &state.waiting.enrollment(), description()};
  if (Verdict verdict = requests_.take_request(target, survey, now); verdict.kind != Verdict::Kind::kGoOn)
    return verdict;
  if (decision.kind != Enrollment::Decision::Kind::kVoteAgain)
    return state.waiting.enroll(std::move(decision), now);
  log_warning("this member's cluster goes on beside its recovered successor, so this member votes again");
  return context_.restart_after([&state] { return state.data.vote_again({state.hold.way.successor()}); });
}

}  // namespace rallypoint::server
