#include "server/lifecycle/startup/waiting_state.h"

#include <algorithm>
#include <utility>

#include "raft/base/reason.h"
#include "server/common/config/image_defaults.h"
#include "server/common/obs/logging.h"
#include "server/common/system/checked_file.h"
#include "server/coordination/cluster_info.h"
#include "server/coordination/size_keeper.h"
#include "server/lifecycle/directory/data_directory.h"
#include "server/lifecycle/directory/quarantine.h"
#include "server/lifecycle/recovery/evidence.h"
#include "server/lifecycle/recovery/refounding.h"
#include "server/lifecycle/recovery/restore.h"

namespace rallypoint::server {
namespace {

/// A process that joins usually gets its identity in this time, and then opens its ports only once.
constexpr Duration kAskFirstFor = Duration::seconds(1);
constexpr Duration kFoundersExpectedWithin = Duration::seconds(60);

/// A directory that waits beside the data of its former member must not be taken for that one.
pb::Identity identity_while_waiting(const pb::Identity& stored, const LifecycleTools& tools) {
  if (stored.has_restored()) return stored;
  pb::Identity file;
  file.set_directory_id(tools.random());
  return file;
}

}  // namespace

bool is_about_to_found_alone(const pb::ClusterAnswer& description, const Advice& advice) {
  return advice.reason == Reason::kAwaitsFounders && description.plan().founders_size() == 1 &&
         description.plan().founds_empty();
}

WaitingState::WaitingState(LifecycleContext& context, const pb::Identity& file, EtcdFolder etcd,
                           std::optional<pb::WayBack> way_back, std::optional<Hold> hold, Instant now)
    : context_(context),
      file_(identity_while_waiting(file, context.tools)),
      is_held_(hold.has_value()),
      etcd_(std::move(etcd)),
      enrollment_(context.options, inputs(std::move(way_back), std::move(hold)), now) {
  enrollment_.set_wanted_size(context_.wanted_size);
}

Enrollment::Inputs WaitingState::inputs(std::optional<pb::WayBack> way_back, std::optional<Hold> hold) const {
  Enrollment::Inputs inputs{.process = context_.process,
                            .directory = DirectoryId(file_.directory_id()),
                            .drawn_id = context_.tools.random(),
                            .way_back = std::move(way_back),
                            .hold = std::move(hold),
                            .etcd_hashes = etcd_.data.hashes,
                            .unix_time = context_.unix_time(),
                            .same_port = context_.tools.same_port};
  if (file_.has_restored()) inputs.restored = file_.restored();
  if (etcd_.use == EtcdFolder::Use::kOffered) inputs.etcd = etcd_.data.offer;
  if (!has_other_data()) inputs.lost_data_advice = etcd_.advice_without_data(context_.options);
  return inputs;
}

bool WaitingState::expects_to_join(Instant now) const {
  return !enrollment_.is_founder() && enrollment_.waited(now) < kAskFirstFor;
}

Result<Bootstrapped> WaitingState::take_node() {
  expected_ = enrollment_.expected_founding();
  const NodeId id = member_id_of(enrollment_.self(), context_.options.initial_cluster_token);
  pb::ClusterInfo alone;
  *alone.add_members() = enrollment_.self();
  alone.mutable_members(0)->set_id(id.value());
  raft::Membership first;
  first.context = encode(alone);
  // Until the import begins, etcd must be able to start again on its log.
  const bool lies_apart = has_other_data() || etcd_.use == EtcdFolder::Use::kOffered;
  if (!lies_apart)
    RALLY_RETURN_IF_ERROR(write_checked_file(context_.fs, context_.dir, kFirstStartFile, "\n"));
  const std::string where = lies_apart ? context_.dir + kWaitingDirectory : context_.dir;
  return create_member(context_.fs, where, {0, id, DirectoryId(file_.directory_id()), context_.options.name},
                       expected_ ? expected_->membership : first, context_.tools.storage);
}

void WaitingState::ask_to_join(pb::JoinRequest& request, Instant now) const {
  const std::optional<uint64_t> cluster = enrollment_.cluster_to_ask();
  if (!cluster) return;
  request.set_process(context_.process);
  request.set_cluster_id(*cluster);
  *request.mutable_member() = enrollment_.self();
  request.set_waited_ms(static_cast<uint64_t>(enrollment_.waited(now).us / 1000));
  if (!context_.tools.join_secret.empty())
    request.set_proof(join_proof(context_.tools.join_secret, request.member()));
}

void WaitingState::set_advice(Advice advice, Instant now) {
  context_.advice = std::move(advice);
  if (enrollment_.waited(now) < kAskFirstFor) return;
  // The members of a new cluster do not start at the same moment, which is not worth a warning at first.
  const bool awaits_founders = context_.advice.reason == Reason::kAwaitsFounders;
  if (awaits_founders && enrollment_.waited(now) >= kFoundersExpectedWithin)
    return context_.log_advice(context_.advice.text + "; this member has waited for over a minute");
  context_.log_advice(context_.advice.text, awaits_founders);
}

Enrollment::Decision WaitingState::decide(const Survey& survey, Instant now) {
  has_older_peer_ = std::ranges::any_of(survey, predates_marker);
  allows_marker_file_ = allows_marker_file(survey);
  // Reading the backups takes long, and a process that can join needs none.
  if (!has_other_data() && std::ranges::none_of(survey, has_data, &PeerAnswer::answer)) {
    if (!context_.options.restore_from.empty()) enrollment_.set_offers(context_.tools.find_backups());
    if (etcd_.use != EtcdFolder::Use::kOffered)
      enrollment_.set_evidence(evidence_of_data(context_.options, context_.fs));
  }
  return enrollment_.decide(survey, now);
}

LifecycleVerdict WaitingState::enroll(Enrollment::Decision decision, Instant now) {
  using Kind = Enrollment::Decision::Kind;
  if (decision.kind == Kind::kRefuse)
    return LifecycleVerdict::failure(Status::failed_precondition(std::move(decision.text)));
  // A directory that was restored or recovered goes on with a cluster that the operator has had before.
  const bool begins_cluster = decision.kind == Kind::kRestore || decision.kind == Kind::kImport ||
                              (decision.kind == Kind::kFound && !file_.has_restored());
  if (Status status = begins_cluster ? check_may_found_cluster(context_.options) : Status::ok();
      !status.is_ok())
    return LifecycleVerdict::failure(std::move(status));
  if (decision.kind == Kind::kRestore)
    return context_.restart_after(
        [this, file = std::move(decision.text)] { return context_.tools.restore(file); });
  if (decision.kind == Kind::kImport)
    return context_.restart_after(
        [this, decision = std::move(decision)] { return import_etcd_data(decision); });
  if (decision.kind == Kind::kWait) {
    set_advice({std::move(decision.text), decision.reason}, now);
    return {};
  }
  log_info(decision.kind == Kind::kJoin
               ? "this member joins a running cluster and gets the data from the leader"
               : "this member founds a cluster",
           {{"cluster", id_text(decision.cluster_id)}, {"member", id_text(decision.member)}});
  context_.marker().plan(has_older_peer_, allows_marker_file_);
  file_.set_cluster_id(decision.cluster_id);
  file_.set_member_id(decision.member.value());
  file_.set_name(context_.options.name);
  // Clients that already wait at this founder keep their connections.
  if (expected_ && expected_->member == decision.member && expected_->membership == decision.membership) {
    Status written = write_identity(context_.fs, context_.dir, file_);
    if (written.is_ok()) written = context_.fs.remove_all(context_.dir + "/" + kFirstStartFile);
    if (!written.is_ok()) return LifecycleVerdict::failure(std::move(written));
    context_.marker().maintain();
    context_.advice = {};
    return {};
  }
  return context_.restart_after([this, decision = std::move(decision)] { return take_identity(decision); });
}

Status WaitingState::import_etcd_data(const Enrollment::Decision& decision) {
  if (!decision.text.empty()) log_warning(decision.text);
  log_info("this member imports the data of etcd", {{"from", etcd_.path}});
  const Result<Restored> restored =
      import_etcd_folder(context_.options, context_.fs, etcd_, decision.imported);
  if (!restored.is_ok())
    return {restored.status().code(), "can't import " + etcd_.path + ": " + restored.status().message()};
  log_info("imported the data of etcd", {{"from", etcd_.path},
                                         {"revision", restored->revision},
                                         {"found", restored->contents},
                                         {"left_out", restored->left_out}});
  return Status::ok();
}

/// Records the import if the cluster that this member joins has begun with the data that it has offered.
Status WaitingState::replace_etcd_data(const Enrollment::Decision& decision) {
  RALLY_RETURN_IF_ERROR(context_.marker().make_room_for_log(etcd_.path).status());
  RALLY_RETURN_IF_ERROR(write_checked_file(context_.fs, context_.dir, kFirstStartFile, "\n"));
  const pb::ClusterInfo cluster = cluster_info_of(decision.membership);
  if (std::ranges::count(cluster.origins(), etcd_.data.offer.cluster_id(), &pb::Origin::cluster_id) != 0)
    return record_import(context_.fs, context_.dir, ImportStage::kDone, etcd_.fingerprint);
  log_warning("this member's data of etcd is not imported, because the cluster that it joins has other data",
              {{"path", etcd_.path}});
  // The folder may be the only copy of its keys, so nothing may say that it can be deleted.
  return context_.fs.remove_all(context_.dir + "/" + kEtcdImportFile);
}

Status WaitingState::take_identity(const Enrollment::Decision& decision) {
  if (etcd_.use == EtcdFolder::Use::kOffered) RALLY_RETURN_IF_ERROR(replace_etcd_data(decision));
  if (decision.kind == Enrollment::Decision::Kind::kFound && file_.has_restored()) {
    // The founder that decides reads the clock and draws the secret. The others get both from it.
    raft::Membership first = decision.membership;
    if (decision.token_secret.empty() && !file_.restored().keeps_revision())
      plan_revision_jump(first, context_.unix_us());
    file_.set_first_membership(raft::encode_membership(first).to_string());
    std::string secret = decision.token_secret;
    while (secret.size() < auth::kSecretBytes) {
      const uint64_t drawn = context_.tools.random();
      secret.append(reinterpret_cast<const char*>(&drawn), sizeof drawn);
    }
    file_.set_token_secret(secret);
    return write_identity(context_.fs, context_.dir, file_);
  }
  RALLY_RETURN_IF_ERROR(context_.fs.remove_all(context_.dir + kWaitingDirectory));
  if (is_held_) {
    pb::WayBack way;
    way.set_cluster_id(decision.cluster_id);
    *way.mutable_info() = cluster_info_of(decision.membership);
    const auto reason = quarantine_reason(context_.fs, context_.dir);
    if (!reason.is_ok()) return reason.status();
    RALLY_RETURN_IF_ERROR(
        leave_quarantine_note(context_.fs, context_.dir, reason->value_or(kJoinsAnewReason), way));
    RALLY_RETURN_IF_ERROR(put_aside_if_noted(context_.fs, context_.dir, decision.may_be_last_copy));
  } else if (file_.has_restored()) {
    // The cluster began with the same data.
    file_.clear_restored();
    RALLY_RETURN_IF_ERROR(give_up_identity(context_.fs, context_.dir));
  }
  auto node = create_member(context_.fs, context_.dir, identity_of(file_), decision.membership,
                            context_.tools.storage);
  if (!node.is_ok()) return node.status();
  RALLY_RETURN_IF_ERROR(write_identity(context_.fs, context_.dir, file_));
  members_node_.emplace(std::move(*node));
  return Status::ok();
}

}  // namespace rallypoint::server
