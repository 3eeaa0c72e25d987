// The part of Lifecycle that carries out the operator's requests.
#include <algorithm>
#include <utility>

#include "raft/base/server_bug.h"
#include "server/config/embedded.h"
#include "server/coordination/cluster_info.h"
#include "server/obs/logging.h"
#include "server/startup/lifecycle.h"
#include "server/startup/quarantine.h"
#include "server/system/checked_file.h"

namespace rallypoint::server {

/// The other survivor gets the agreement of all, and applies the rest of its log.
constexpr Duration kPassOnFor = Duration::seconds(60);

bool Lifecycle::has_request() const {
  const Result<bool> exists = fs_.exists(dir_ + "/" + kRecoverFile);
  return exists.is_ok() && *exists;
}

Status Lifecycle::end_request() {
  passed_to_ = 0;
  return fs_.remove_all(dir_ + "/" + kRecoverFile);
}

/// A drill asks nobody, and its request never ends, because the copy must not start as its original.
Status Lifecycle::accept_drill() {
  const Result<OperatorRequest> request = OperatorRequest::read(fs_, dir_);
  if (!request.is_ok() || request->kind != OperatorRequest::Kind::kDrill ||
      request->cluster_id != file_.cluster_id())
    return Status::ok();
  log_warning("this member makes a cluster of its own for a drill",
              {{"copy_of", id_text(file_.cluster_id())}});
  file_.set_is_recovering(true);
  file_.set_is_drill(true);
  pb::ClusterInfo::Member& self = *file_.add_moved() =
      listed_as(options_.name, options_.initial_advertise_peer_urls);
  self.set_id(file_.member_id());
  return write_identity(fs_, dir_, file_);
}

Status Lifecycle::accept_passed_request(const Survey& survey) {
  const bool is_asked = own_.cluster_id() != 0 && std::ranges::any_of(survey, [&](const PeerAnswer& one) {
                          return data_of(one.answer).cluster_id() == own_.cluster_id() &&
                                 one.answer.recovery().asks() == own_.self().id();
                        });
  if (!is_asked || has_request()) return Status::ok();
  const OperatorRequest request{OperatorRequest::Kind::kMove, own_.cluster_id(),
                                tools_.unix_time ? tools_.unix_time() : 0};
  return write_checked_file(fs_, dir_, kRecoverFile, request.text());
}

Survey Lifecycle::with_own_answer(Survey survey) const {
  survey.insert(survey.begin(), {{}, Status::ok(), hold_ ? description() : own_});
  return survey;
}

/// If all members answer, none of them can have a quorum behind a network fault.
Status Lifecycle::request_recovery_if_embedded(const Survey& survey) {
  if (!is_embedded(options_) || !has_data(own_) || has_request()) return Status::ok();
  const Remains remains = find_remains(own_, with_own_answer(survey));
  if (!remains.is_complete() || !remains.check_recovery_by(own_.self().id()).is_ok()) return Status::ok();
  const OperatorRequest request{OperatorRequest::Kind::kRecover, own_.cluster_id(),
                                tools_.unix_time ? tools_.unix_time() : 0};
  return write_checked_file(fs_, dir_, kRecoverFile, request.text());
}

Lifecycle::Verdict Lifecycle::take_request(const Survey& survey, Instant now) {
  if (Status asked = request_recovery_if_embedded(survey); !asked.is_ok()) return failure(std::move(asked));
  if (Status accepted = accept_passed_request(survey); !accepted.is_ok()) return failure(std::move(accepted));
  const Result<OperatorRequest> request = OperatorRequest::read(fs_, dir_);
  const Result<Verdict> verdict = request.is_ok() ? carry_out(*request, survey, now) : request.status();
  if (verdict.is_ok()) return *verdict;
  agreement_.withdraw(own_.self().id());
  passed_to_ = 0;
  if (request.status().code() == Code::kNotFound) return {};
  const std::string why = verdict.status().message();
  log_warning((request.is_ok() ? *request : OperatorRequest()).command() + " is not carried out",
              {{"why", why}});
  (void)write_checked_file(fs_, dir_, kRefusalFile, why);
  const Status ended = end_request();
  return ended.is_ok() ? Verdict() : failure(ended);
}

Result<Lifecycle::Verdict> Lifecycle::carry_out(const OperatorRequest& request, const Survey& survey,
                                                Instant now) {
  using Kind = OperatorRequest::Kind;
  RALLY_RETURN_IF_ERROR(request.check(own_.cluster_id(), tools_.unix_time ? tools_.unix_time() : 0));
  const bool is_in_cluster = own_.cluster_id() != 0;
  if ((request.kind == Kind::kRecover || request.kind == Kind::kMove) && is_in_cluster)
    return recover(request.kind, survey, now);
  if (request.kind == Kind::kRetire && is_in_cluster) return retire(survey);
  if (request.kind == Kind::kRevive && is_in_cluster) return revive(survey);
  if (request.kind == Kind::kRecover) {
    RALLY_RETURN_IF_ERROR(enrollment_->go_on_alone());
    log_warning("this member founds its cluster without the founders that are silent");
    RALLY_RETURN_IF_ERROR(end_request());
    return Verdict();
  }
  if (request.kind != Kind::kRestore || is_in_cluster)
    return Status::failed_precondition("it does not fit the state of this member");
  if (!enrollment_->may_found_anew())
    return Status::failed_precondition("a member may have the data of a cluster, or this one only joins; " +
                                       advice_.text);
  for (const PeerAnswer& one : survey)
    if (!one.answer.plan().restored().empty() || one.answer.plan().chosen_process() != 0)
      return Status::failed_precondition("a backup is being restored already, as " + one.url + " reports");
  return restart_after([this, file = request.file] {
    RALLY_RETURN_IF_ERROR(end_request());
    return tools_.restore(file);
  });
}

/// The command has made the same checks, but the member may have been started much later.
Result<Lifecycle::Verdict> Lifecycle::recover(OperatorRequest::Kind kind, const Survey& survey, Instant now) {
  if (hold_ && hold_->cause() != pb::WayBack::OLDER_COPY)
    return Status::failed_precondition(hold_->way.reason());
  if (passed_to_ != 0) return await_other_survivor(survey, now);
  const Survey with_self = with_own_answer(survey);
  RALLY_RETURN_IF_ERROR(check_not_recovered(own_.cluster_id(), with_self));
  const Remains remains = find_remains(own_, with_self);
  if (is_embedded(options_) && !remains.is_complete())
    return Status::failed_precondition("an embedded cluster is recovered only while all its members answer");
  if (kind == OperatorRequest::Kind::kMove && !remains.is_only_a_move())
    return Status::failed_precondition(
        "not all members answer at new peer URLs any more; run the command again");
  if (const Remains::Survivor* better = remains.better_than(own_.self().id())) {
    log_warning("this member passes 'rallypoint recover' to the one with the newest log",
                {{"to", describe(better->member)}});
    passed_to_ = better->member.id();
    passed_at_ = now;
    return Verdict();
  }
  RALLY_RETURN_IF_ERROR(remains.check_recovery_by(own_.self().id()));
  // The others must be able to see the attempt.
  if (!is_running_) return Verdict();
  const Result<bool> is_agreed = agreement_.attempt(own_, survey, now);
  if (!RALLY_SERVER_BUG(kRecoversWithoutAgreement)) {
    if (!is_agreed.is_ok()) return is_agreed.status();
    if (!*is_agreed) return Verdict();
  }
  log_warning("this member recovers the cluster from its own data, under a new cluster id",
              {{"old_cluster", id_text(own_.cluster_id())}});
  member_file().set_is_recovering(true);
  member_file().set_is_drill(false);  // The cluster of a drill may have grown since.
  member_file().set_is_older_copy(hold_.has_value());
  member_file().mutable_moved()->Assign(remains.moved.begin(), remains.moved.end());
  return restart_after([this] { return write_identity(fs_, dir_, member_file()); });
}

Result<Lifecycle::Verdict> Lifecycle::await_other_survivor(const Survey& survey, Instant now) {
  const auto has_recovered = [&](const PeerAnswer& one) {
    return is_successor_of(one.answer, own_.cluster_id());
  };
  if (std::ranges::any_of(survey, has_recovered)) {
    RALLY_RETURN_IF_ERROR(end_request());
  } else if (now - passed_at_ >= kPassOnFor) {
    return Status::failed_precondition("member " + id_text(passed_to_) +
                                       " has not recovered the cluster; run the command there");
  }
  return Verdict();
}

Result<Lifecycle::Verdict> Lifecycle::retire(const Survey& survey) {
  const pb::ClusterAnswer* other = nullptr;
  for (const PeerAnswer& one : survey)
    if (has_data(one.answer) && one.answer.cluster_id() != own_.cluster_id() &&
        (other == nullptr || other->leader() == 0))
      other = &one.answer;
  if (other == nullptr && own_.leader() != 0)
    return Status::failed_precondition(
        "this member's cluster serves, and it sees no other one. To take it out, use 'rallypoint member "
        "remove'");
  pb::WayBack way = hold_ ? hold_->way : way_back_from_here();
  if (other != nullptr) {
    *way.mutable_info() = other->info();
    way.set_successor(other->cluster_id());
  }
  const std::string reason =
      "this member was retired from cluster " + id_text(own_.cluster_id()) +
      ". It keeps its data, and joins another cluster when it reaches one that has a leader. " +
      "To undo that, run 'rallypoint revive'";
  log_warning(reason);
  return restart_after([this, way, reason] {
    RALLY_RETURN_IF_ERROR(write_stopped(way, pb::WayBack::RETIRED, reason, false));
    return end_request();
  });
}

Result<Lifecycle::Verdict> Lifecycle::revive(const Survey& survey) {
  std::vector<uint64_t> successors;
  for (const PeerAnswer& one : survey)
    if (is_successor_of(one.answer, own_.cluster_id())) successors.push_back(one.answer.cluster_id());
  if (!hold_) {
    // The command may have gone to all members, and this one has followed another already.
    if (successors.empty() && file_.kept_beside().empty())
      return Status::failed_precondition("this member votes, and sees no recovered cluster");
    RALLY_RETURN_IF_ERROR(keep_beside(successors));
    RALLY_RETURN_IF_ERROR(end_request());
    return Verdict();
  }
  if (hold_->cause() != pb::WayBack::SUPERSEDED && hold_->cause() != pb::WayBack::RETIRED)
    return Status::failed_precondition("this member must not vote with its data: " + hold_->way.reason());
  log_warning("this member votes in its old cluster again", {{"cluster", id_text(own_.cluster_id())}});
  successors.push_back(hold_->way.successor());
  return restart_after([this, successors] {
    RALLY_RETURN_IF_ERROR(vote_again(successors));
    return end_request();
  });
}

Status Lifecycle::vote_again(const std::vector<uint64_t>& successors) {
  RALLY_RETURN_IF_ERROR(keep_beside(successors));
  // A crash may have come just before the data was put aside. Any other note keeps the member held.
  const auto reason = quarantine_reason(fs_, dir_);
  if (!reason.is_ok()) return reason.status();
  if (*reason == kJoinsAnewReason) RALLY_RETURN_IF_ERROR(remove_quarantine_note(fs_, dir_));
  return fs_.remove_all(dir_ + "/" + kStoppedFile);
}

}  // namespace rallypoint::server
