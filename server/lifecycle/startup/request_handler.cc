#include "server/lifecycle/startup/request_handler.h"

#include <algorithm>
#include <utility>

#include "raft/base/server_bug.h"
#include "server/common/config/embedded.h"
#include "server/common/obs/logging.h"
#include "server/common/system/checked_file.h"
#include "server/coordination/cluster_info.h"

namespace rallypoint::server {
namespace {

/// The other survivor gets the agreement of all, and applies the rest of its log.
constexpr Duration kPassOnFor = Duration::seconds(60);

Survey with_own_answer(const RequestHandler::Target& target, Survey survey) {
  survey.insert(survey.begin(), {{}, Status::ok(), target.answer});
  return survey;
}

}  // namespace

pb::ClusterAnswer::Recovery RequestHandler::description() const {
  pb::ClusterAnswer::Recovery recovery;
  recovery.set_by(agreement_.supported());
  recovery.set_asks(passed_to_);
  return recovery;
}

Status RequestHandler::end_request() {
  passed_to_ = 0;
  return context_.fs.remove_all(context_.dir + "/" + kRecoverFile);
}

/// A drill asks nobody, and its request never ends, because the copy must not start as its original.
Status RequestHandler::accept_drill(pb::Identity& file) {
  const Result<OperatorRequest> request = OperatorRequest::read(context_.fs, context_.dir);
  if (!request.is_ok() || request->kind != OperatorRequest::Kind::kDrill ||
      request->cluster_id != file.cluster_id())
    return Status::ok();
  log_warning("this member makes a cluster of its own for a drill",
              {{"copy_of", id_text(file.cluster_id())}});
  file.set_is_recovering(true);
  file.set_is_drill(true);
  pb::ClusterInfo::Member& self = *file.add_moved() =
      listed_as(context_.options.name, context_.options.initial_advertise_peer_urls);
  self.set_id(file.member_id());
  return write_identity(context_.fs, context_.dir, file);
}

Status RequestHandler::accept_passed_request(const Target& target, const Survey& survey) {
  const bool is_asked =
      target.own().cluster_id() != 0 && std::ranges::any_of(survey, [&](const PeerAnswer& one) {
        return data_of(one.answer).cluster_id() == target.own().cluster_id() &&
               one.answer.recovery().asks() == target.own().self().id();
      });
  if (!is_asked || context_.has_request()) return Status::ok();
  const OperatorRequest request{OperatorRequest::Kind::kMove, target.own().cluster_id(),
                                context_.unix_time()};
  return write_checked_file(context_.fs, context_.dir, kRecoverFile, request.text());
}

/// If all members answer, none of them can have a quorum behind a network fault.
Status RequestHandler::request_recovery_if_embedded(const Target& target, const Survey& survey) {
  if (!is_embedded(context_.options) || !has_data(target.own()) || context_.has_request())
    return Status::ok();
  const Remains remains = find_remains(target.own(), with_own_answer(target, survey));
  if (!remains.is_complete() || !remains.check_recovery_by(target.own().self().id()).is_ok())
    return Status::ok();
  const OperatorRequest request{OperatorRequest::Kind::kRecover, target.own().cluster_id(),
                                context_.unix_time()};
  return write_checked_file(context_.fs, context_.dir, kRecoverFile, request.text());
}

LifecycleVerdict RequestHandler::take_request(const Target& target, const Survey& survey, Instant now) {
  if (Status asked = request_recovery_if_embedded(target, survey); !asked.is_ok())
    return LifecycleVerdict::failure(std::move(asked));
  if (Status accepted = accept_passed_request(target, survey); !accepted.is_ok())
    return LifecycleVerdict::failure(std::move(accepted));
  const Result<OperatorRequest> request = OperatorRequest::read(context_.fs, context_.dir);
  const Result<LifecycleVerdict> verdict =
      request.is_ok() ? carry_out(target, *request, survey, now) : request.status();
  if (verdict.is_ok()) return *verdict;
  agreement_.withdraw(target.own().self().id());
  passed_to_ = 0;
  if (request.status().code() == Code::kNotFound) return {};
  const std::string why = verdict.status().message();
  log_warning((request.is_ok() ? *request : OperatorRequest()).command() + " is not carried out",
              {{"why", why}});
  (void)write_checked_file(context_.fs, context_.dir, kRefusalFile, why);
  const Status ended = end_request();
  return ended.is_ok() ? LifecycleVerdict() : LifecycleVerdict::failure(ended);
}

Result<LifecycleVerdict> RequestHandler::carry_out(const Target& target, const OperatorRequest& request,
                                                   const Survey& survey, Instant now) {
  using Kind = OperatorRequest::Kind;
  RALLY_RETURN_IF_ERROR(request.check(target.own().cluster_id(), context_.unix_time()));
  const bool is_in_cluster = target.own().cluster_id() != 0;
  if ((request.kind == Kind::kRecover || request.kind == Kind::kMove) && is_in_cluster)
    return recover(target, request.kind, survey, now);
  if (request.kind == Kind::kRetire && is_in_cluster) return retire(target, survey);
  if (request.kind == Kind::kRevive && is_in_cluster) return revive(target, survey);
  if (request.kind == Kind::kRecover) {
    RALLY_RETURN_IF_ERROR(target.enrollment->go_on_alone());
    log_warning("this member founds its cluster without the founders that are silent");
    RALLY_RETURN_IF_ERROR(end_request());
    return LifecycleVerdict();
  }
  if (request.kind != Kind::kRestore || is_in_cluster)
    return Status::failed_precondition("it does not fit the state of this member");
  if (!target.enrollment->may_found_anew())
    return Status::failed_precondition("a member may have the data of a cluster, or this one only joins; " +
                                       context_.advice.text);
  for (const PeerAnswer& one : survey)
    if (!one.answer.plan().restored().empty() || one.answer.plan().chosen_process() != 0)
      return Status::failed_precondition("a backup is being restored already, as " + one.url + " reports");
  return context_.restart_after([this, file = request.file] {
    RALLY_RETURN_IF_ERROR(end_request());
    return context_.tools.restore(file);
  });
}

/// The command has made the same checks, but the member may have been started much later.
Result<LifecycleVerdict> RequestHandler::recover(const Target& target, OperatorRequest::Kind kind,
                                                 const Survey& survey, Instant now) {
  if (target.hold != nullptr && target.hold->cause() != pb::WayBack::OLDER_COPY)
    return Status::failed_precondition(target.hold->way.reason());
  if (passed_to_ != 0) return await_other_survivor(target, survey, now);
  const Survey with_self = with_own_answer(target, survey);
  RALLY_RETURN_IF_ERROR(check_not_recovered(target.own().cluster_id(), with_self));
  const Remains remains = find_remains(target.own(), with_self);
  if (is_embedded(context_.options) && !remains.is_complete())
    return Status::failed_precondition("an embedded cluster is recovered only while all its members answer");
  if (kind == OperatorRequest::Kind::kMove && !remains.is_only_a_move())
    return Status::failed_precondition(
        "not all members answer at new peer URLs any more; run the command again");
  if (const Remains::Survivor* better = remains.better_than(target.own().self().id())) {
    log_warning("this member passes 'rallypoint recover' to the one with the newest log",
                {{"to", describe(better->member)}});
    passed_to_ = better->member.id();
    passed_at_ = now;
    return LifecycleVerdict();
  }
  RALLY_RETURN_IF_ERROR(remains.check_recovery_by(target.own().self().id()));
  // The others must be able to see the attempt.
  if (!context_.is_running) return LifecycleVerdict();
  const Result<bool> is_agreed = agreement_.attempt(target.own(), survey, now);
  if (!RALLY_SERVER_BUG(kRecoversWithoutAgreement)) {
    if (!is_agreed.is_ok()) return is_agreed.status();
    if (!*is_agreed) return LifecycleVerdict();
  }
  log_warning("this member recovers the cluster from its own data, under a new cluster id",
              {{"old_cluster", id_text(target.own().cluster_id())}});
  pb::Identity& file = target.data->file;
  file.set_is_recovering(true);
  file.set_is_drill(false);  // The cluster of a drill may have grown since.
  file.set_is_older_copy(target.hold != nullptr);
  file.mutable_moved()->Assign(remains.moved.begin(), remains.moved.end());
  return context_.restart_after([this, file] { return write_identity(context_.fs, context_.dir, file); });
}

Result<LifecycleVerdict> RequestHandler::await_other_survivor(const Target& target, const Survey& survey,
                                                              Instant now) {
  const auto has_recovered = [&](const PeerAnswer& one) {
    return is_successor_of(one.answer, target.own().cluster_id());
  };
  if (std::ranges::any_of(survey, has_recovered)) {
    RALLY_RETURN_IF_ERROR(end_request());
  } else if (now - passed_at_ >= kPassOnFor) {
    return Status::failed_precondition("member " + id_text(passed_to_) +
                                       " has not recovered the cluster; run the command there");
  }
  return LifecycleVerdict();
}

Result<LifecycleVerdict> RequestHandler::retire(const Target& target, const Survey& survey) {
  const pb::ClusterAnswer* other = nullptr;
  for (const PeerAnswer& one : survey)
    if (has_data(one.answer) && one.answer.cluster_id() != target.own().cluster_id() &&
        (other == nullptr || other->leader() == 0))
      other = &one.answer;
  if (other == nullptr && target.own().leader() != 0)
    return Status::failed_precondition(
        "this member's cluster serves, and it sees no other one. To take it out, use 'rallypoint member "
        "remove'");
  pb::WayBack way = target.hold != nullptr ? target.hold->way : target.data->way_back_from_here();
  if (other != nullptr) {
    *way.mutable_info() = other->info();
    way.set_successor(other->cluster_id());
  }
  const std::string reason =
      "this member was retired from cluster " + id_text(target.own().cluster_id()) +
      ". It keeps its data, and joins another cluster when it reaches one that has a leader. " +
      "To undo that, run 'rallypoint revive'";
  log_warning(reason);
  return context_.restart_after([this, data = target.data, way, reason] {
    RALLY_RETURN_IF_ERROR(data->write_stopped(way, pb::WayBack::RETIRED, reason, false));
    return end_request();
  });
}

Result<LifecycleVerdict> RequestHandler::revive(const Target& target, const Survey& survey) {
  std::vector<uint64_t> successors;
  for (const PeerAnswer& one : survey)
    if (is_successor_of(one.answer, target.own().cluster_id())) successors.push_back(one.answer.cluster_id());
  if (target.hold == nullptr) {
    // The command may have gone to all members, and this one has followed another already.
    if (successors.empty() && target.data->file.kept_beside().empty())
      return Status::failed_precondition("this member votes, and sees no recovered cluster");
    RALLY_RETURN_IF_ERROR(target.data->keep_beside(successors));
    RALLY_RETURN_IF_ERROR(end_request());
    return LifecycleVerdict();
  }
  if (target.hold->cause() != pb::WayBack::SUPERSEDED && target.hold->cause() != pb::WayBack::RETIRED)
    return Status::failed_precondition("this member must not vote with its data: " +
                                       target.hold->way.reason());
  log_warning("this member votes in its old cluster again",
              {{"cluster", id_text(target.own().cluster_id())}});
  successors.push_back(target.hold->way.successor());
  return context_.restart_after([this, data = target.data, successors] {
    RALLY_RETURN_IF_ERROR(data->vote_again(successors));
    return end_request();
  });
}

}  // namespace rallypoint::server
