// etcdserverpb.Maintenance: alarms, status, hashes, snapshots, moving the leader.
//
// Status never waits for anybody: it is what an operator asks when there is no quorum. Defragment acts on this member
// alone, returns when the space is free, and blocks nobody.
// Downgrade speaks of cluster versions (raft/base/cluster_version.h), not of etcd's releases.

#include <algorithm>
#include <string>

#include "raft/base/reason.h"
#include "server/clients/api/v3/handler.h"
#include "server/clients/api/v3/make.h"
#include "server/clients/api/v3/validate.h"
#include "server/clients/auth/authenticator.h"
#include "server/common/config/options.h"

namespace rallypoint::server::v3 {
namespace {

namespace pb = etcdserverpb;

class AlarmHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<pb::AlarmRequest>();
    if (!parse(message, *request)) return;
    if (Status status = validate(*request); !status.is_ok()) return fail(std::move(status));
    if (request->action() == pb::AlarmRequest::GET) return submit_read(V3Read::Kind::kAlarms, std::move(request), true);
    // The gate lets this method pass early, because `status` lists the alarms.
    if (settings_.authenticator != nullptr && settings_.authenticator->is_required && !current_policy(rpc_.backend()).enabled)
      return fail(Status::unavailable(kAuthenticationPending));
    submit_write(V3WriteKind::kAlarm, message);
  }
};

class StatusHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

  void on_reply(Reply&& reply) override {
    const auto* header = std::get_if<Bytes>(&reply.body);
    if (header == nullptr) return UnaryHandler::on_reply(std::move(reply));
    const ClusterView view = rpc_.backend().cluster_view();
    pb::StatusResponse response;
    response.mutable_header()->ParseFromArray(header->data(), static_cast<int>(header->size()));
    response.set_version(std::string(settings_.etcd_version));
    response.set_storageversion(kEtcdStorageVersion);
    // Scripts for etcd subtract the size in use, and compressed files can be smaller than that.
    response.set_dbsize(std::max<int64_t>(static_cast<int64_t>(std::max(view.db_bytes, view.db_bytes_in_use)), 1));
    // JSON omits a zero, and scripts for etcd expect both fields.
    response.set_dbsizeinuse(std::max<int64_t>(static_cast<int64_t>(view.db_bytes_in_use), 1));
    response.set_dbsizequota(view.quota_bytes);
    response.set_leader(view.leader_id);
    response.set_raftindex(view.commit_index);
    response.set_raftterm(view.raft_term);
    response.set_raftappliedindex(view.applied_index);
    response.set_islearner(view.role == ViewRole::kLearner);
    pb::DowngradeInfo& downgrade = *response.mutable_downgradeinfo();
    if (view.downgrade_to) {
      downgrade.set_enabled(view.cluster_version == *view.downgrade_to);  // so it can be waited for
      downgrade.set_targetversion(rallypoint::text_of(*view.downgrade_to));
    }
    add_condition(view, response);
    answer(response);
  }

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<pb::StatusRequest>();
    if (!parse(message, *request)) return;
    with_condition_ = request->with_condition();
    submit_read(V3Read::Kind::kStatus, std::move(request), false);
  }
  void add_condition(const ClusterView& view, pb::StatusResponse& response) const {
    if (with_condition_) {
      response.mutable_condition()->set_state(reason_name(view.lifecycle_state));
      response.mutable_condition()->mutable_seen_members()->Assign(view.seen_members.begin(), view.seen_members.end());
      response.mutable_condition()->set_disk_bytes(view.db_bytes);
      response.mutable_condition()->set_decompression_unread_bytes(view.decompression_unread_bytes);
      response.mutable_condition()->set_decompression_missing_bytes(view.decompression_missing_bytes);
    }
    const auto add = [&](const std::string& text, Reason reason = Reason::kNone) {
      if (text.empty()) return;
      response.add_errors(text);
      if (with_condition_) response.mutable_condition()->add_reasons(reason_name(reason));
    };
    if (!view.has_leader()) add(Status::of(Reason::kNoLeader).message(), Reason::kNoLeader);
    add(view.unhealthy_reason, view.unhealthy_cause);
    // The lines above explain a start, a full disk and a missing leader. etcd has no such error.
    if (with_condition_ && response.errors().empty() && !view.service.is_starting())
      add(describe(view.service.freshness), Reason::kNotCurrent);
    add(view.snapshot_progress);
    add(view.advice, view.advice_cause);
    add(view.difference);
    for (const ClusterView::Alarm& alarm : view.alarms) add(text_of(alarm));
  }
  /// As Go prints the message.
  static std::string text_of(const ClusterView::Alarm& alarm) {
    std::string text;
    if (alarm.member_id != 0) text += "memberID:" + std::to_string(alarm.member_id) + " ";
    if (alarm.type != 0) text += "alarm:" + pb::AlarmType_Name(static_cast<pb::AlarmType>(alarm.type)) + " ";
    return text;
  }

  bool with_condition_ = false;  ///< etcd's clients get only etcd's fields.
};

/// Of this member's own state: a hash is for comparing members with each other.
template <class Request, V3Read::Kind kind>
class HashHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    auto request = std::make_unique<Request>();
    if (parse(message, *request)) submit_read(kind, std::move(request), false);
  }
};

class DefragmentHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    pb::DefragmentRequest request;
    if (parse(message, request)) submit(V3Defragment{rpc_.call(), rpc_.time_left()});
  }
};

class SnapshotHandler final : public PartsHandler {
 public:
  using PartsHandler::PartsHandler;

 private:
  void handle(std::string_view message) override {
    pb::SnapshotRequest request;
    if (parse(message, request)) submit(V3Snapshot{rpc_.call()});
  }
};

class MoveLeaderHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

 private:
  void handle(std::string_view message) override {
    pb::MoveLeaderRequest request;
    if (!parse(message, request)) return;
    const ClusterView view = rpc_.backend().cluster_view();
    if (!view.is_leader()) return fail(kNotLeader);
    const Member* target = view.find(request.targetid());
    if (target == nullptr || target->is_learner) return fail(kBadTransferee);
    submit(V3MoveLeader{rpc_.call(), request.targetid(), rpc_.time_left()});
  }
};

class DowngradeHandler final : public UnaryHandler {
 public:
  using UnaryHandler::UnaryHandler;

  void on_reply(Reply&& reply) override {
    const auto* header = std::get_if<Bytes>(&reply.body);
    if (header == nullptr || !validated_) return UnaryHandler::on_reply(std::move(reply));
    pb::DowngradeResponse response;
    response.mutable_header()->ParseFromArray(header->data(), static_cast<int>(header->size()));
    response.set_version(text_of(rpc_.backend().cluster_view().cluster_version));
    answer(response);
  }

 private:
  void handle(std::string_view message) override {
    pb::DowngradeRequest request;
    if (!parse(message, request)) return;
    if (Status status = validate(request); !status.is_ok()) return fail(std::move(status));
    const ClusterView view = rpc_.backend().cluster_view();
    const auto to = cluster_version_of(request.version());
    if (request.action() == pb::DowngradeRequest::CANCEL) {
      if (!view.downgrade_to) return fail(kNoDowngrade);
    } else if (!to || (*to >= view.cluster_version && to != view.downgrade_to)) {
      return fail(kInvalidDowngradeTarget);
    }
    validated_ = request.action() == pb::DowngradeRequest::VALIDATE;
    if (validated_) submit_read(V3Read::Kind::kStatus, std::make_unique<pb::StatusRequest>(), false);
    else submit_write(V3WriteKind::kDowngrade, message);
  }

  bool validated_ = false;
};

}  // namespace

Made make_alarm(Rpc& rpc, const V3Settings& settings) { return std::make_unique<AlarmHandler>(rpc, settings); }
Made make_status(Rpc& rpc, const V3Settings& settings) { return std::make_unique<StatusHandler>(rpc, settings); }
Made make_defragment(Rpc& rpc, const V3Settings& settings) { return std::make_unique<DefragmentHandler>(rpc, settings); }
Made make_hash(Rpc& rpc, const V3Settings& settings) {
  return std::make_unique<HashHandler<pb::HashRequest, V3Read::Kind::kHash>>(rpc, settings);
}
Made make_hash_kv(Rpc& rpc, const V3Settings& settings) {
  return std::make_unique<HashHandler<pb::HashKVRequest, V3Read::Kind::kHashKv>>(rpc, settings);
}
Made make_snapshot(Rpc& rpc, const V3Settings& settings) { return std::make_unique<SnapshotHandler>(rpc, settings); }
Made make_move_leader(Rpc& rpc, const V3Settings& settings) { return std::make_unique<MoveLeaderHandler>(rpc, settings); }
Made make_downgrade(Rpc& rpc, const V3Settings& settings) { return std::make_unique<DowngradeHandler>(rpc, settings); }

}  // namespace rallypoint::server::v3
