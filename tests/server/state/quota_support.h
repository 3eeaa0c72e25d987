// A state machine, by default of cluster version 5, and writes of all protocols in a short form.
#pragma once

#include <gmock/gmock.h>
#include <google/protobuf/text_format.h>

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/quota.pb.h"
#include "server/common/protocol/v3_kinds.h"
#include "server/training/state/training_state.h"
#include "tests/server/state/support.h"
#include "tests/storage/auth/auth_changes.h"

namespace rallypoint::server::quota_test {

using rendezvous::Kind;

template <class Message>
std::string encoded(const std::string& text) {
  Message message;
  EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &message)) << text;
  return message.SerializeAsString();
}
inline std::string text_of_size(size_t bytes) {
  return "'" + std::string(bytes, 'x') + "'";
}

template <class Message>
pb::Command v3(V3WriteKind kind, const std::string& text) {
  pb::Command command;
  command.mutable_v3_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_v3_write()->set_request(encoded<Message>(text));
  return command;
}
inline pb::Command put(const std::string& key, size_t bytes, const std::string& more = "") {
  return v3<etcdserverpb::PutRequest>(V3WriteKind::kPut,
                                      "key: '" + key + "' value: " + text_of_size(bytes) + more);
}
inline pb::Command erase(const std::string& key, const std::string& end = "") {
  return v3<etcdserverpb::DeleteRangeRequest>(V3WriteKind::kDeleteRange,
                                              "key: '" + key + "' range_end: '" + end + "'");
}
inline pb::Command txn(const std::string& text) {
  return v3<etcdserverpb::TxnRequest>(V3WriteKind::kTxn, text);
}
inline pb::Command compact(int64_t revision) {
  return v3<etcdserverpb::CompactionRequest>(V3WriteKind::kCompact, "revision: " + std::to_string(revision));
}
inline pb::Command grant(uint64_t id, int ttl_s = 100) {
  return v3<etcdserverpb::LeaseGrantRequest>(V3WriteKind::kLeaseGrant,
                                             "ID: " + std::to_string(id) + " TTL: " + std::to_string(ttl_s));
}
inline pb::Command revoke(uint64_t id) {
  return v3<etcdserverpb::LeaseRevokeRequest>(V3WriteKind::kLeaseRevoke, "ID: " + std::to_string(id));
}
inline pb::Command downgrade_to_4() {
  return v3<etcdserverpb::DowngradeRequest>(V3WriteKind::kDowngrade, "action: ENABLE version: '4.0'");
}

inline pb::Command v2_write(const v2::WriteRequest& request) {
  pb::Command command;
  to_proto(request, *command.mutable_v2_write());
  return command;
}
inline pb::Command v2_put(const std::string& path, size_t bytes) {
  return v2_write(put_request(path, std::string(bytes, 'x')));
}
inline pb::Command v2_post(const std::string& path) {
  return v2_write({.method = v2::WriteRequest::Method::kPost, .path = path, .value = Bytes::copy_of("x")});
}
inline pb::Command v2_erase(const std::string& path) {
  return v2_write({.method = v2::WriteRequest::Method::kDelete, .path = path, .recursive = true});
}

template <class Message>
pb::Command rally(Kind kind, const std::string& text) {
  pb::Command command;
  command.mutable_rally_write()->set_kind(static_cast<uint32_t>(kind));
  command.mutable_rally_write()->set_request(encoded<Message>(text));
  return command;
}
inline pb::Command set_quota(const std::string& prefix, const std::string& limits) {
  return rally<v1::SetQuotaRequest>(Kind::kSetQuota, "prefix: '" + prefix + "' " + limits);
}
inline pb::Command submit(const std::string& job, size_t bytes = 0) {
  return rally<v1::SubmitRequest>(Kind::kSubmit, "job: '" + job + "' data: " + text_of_size(bytes));
}
inline pb::Command move_job(const std::string& job, const std::string& to) {
  return rally<v1::MoveRequest>(Kind::kMoveJob, "job: '" + job + "' to: JOB_" + to);
}
inline pb::Command set_param(const std::string& job, const std::string& name, const std::string& more) {
  return rally<v1::SetParamRequest>(Kind::kSetParam, "job: '" + job + "' name: '" + name + "' " + more);
}
inline pb::Command join(const std::string& run, const std::string& node, uint64_t after_round = 0,
                        size_t bytes = 0) {
  return rally<v1::JoinRequest>(
      Kind::kJoin,
      "run: '" + run + "' after_round: " + std::to_string(after_round) +
          " config {min_nodes: 1 max_nodes: 1} node {name: '" + node +
          "' incarnation: 7 gives_evidence: true local_world_size: 1 data: " + text_of_size(bytes) + "}");
}
inline pb::Command report(const std::string& job, uint64_t attempt, uint64_t rank, size_t bytes) {
  return rally<v1::ReportRequest>(Kind::kReport, "job: '" + job + "' attempt: " + std::to_string(attempt) +
                                                     " worker {rank: " + std::to_string(rank) +
                                                     " data: " + text_of_size(bytes) + "}");
}
inline pb::Command arrive(const std::string& job, uint64_t attempt, const std::string& party) {
  return rally<v1::BarrierRequest>(Kind::kBarrier, "job: '" + job + "' attempt: " + std::to_string(attempt) +
                                                       " name: 'b' size: 1000 party: '" + party + "'");
}
inline pb::Command store(const std::string& run, const std::string& operation, const std::string& more = "") {
  return rally<v1::StoreRequest>(Kind::kStoreCall,
                                 "run: '" + run + "' operation: STORE_" + operation + " " + more);
}
inline pb::Command store_set(const std::string& run, const std::string& key, size_t bytes) {
  return store(run, "SET", "keys: '" + key + "' values: " + text_of_size(bytes));
}

class StateReplica {
 public:
  explicit StateReplica(const StateSettings& settings = {}, ClusterVersion version = ClusterVersion::k5)
      : settings_(settings) {
    reopen();
    apply({registration(NodeId(1), 9)});
    apply({}, version);
  }

  Effects apply(const std::vector<Bytes>& commands, ClusterVersion raise_to = ClusterVersion::k1) {
    Effects effects;
    const raft::Entry entry{Term(1), machine->applied().index + 1, raft::EntryKind::kCommand,
                            encode_entry({now, now.us * 1000}, commands, raise_to)};
    EXPECT_EQ(machine->apply(entry, effects), Status::ok());
    return effects;
  }
  /// The refusal of a v2 write comes as ResourceExhausted too.
  Status write(pb::Command command) {
    command.set_node(1);
    command.set_incarnation(1);
    command.set_sequence(++sequence_);
    command.set_caller(static_cast<uint64_t>(caller));
    command.set_bytes_max(bytes_max);
    const auto outcome = apply({Bytes(command.SerializeAsString())}).answers.at(0).outcome;
    if (const auto* answer = std::get_if<service::Answer>(&outcome)) return answer->status;
    if (const auto* answer = std::get_if<mvcc::Outcome>(&outcome)) return answer->status;
    const auto* error = std::get_if<v2::Error>(&std::get<v2::Outcome>(outcome));
    if (error == nullptr) return Status::ok();
    return {error->code == v2::kNoSpaceCode ? Code::kResourceExhausted : Code::kUnknown, error->cause};
  }
  /// Loads a copy of all rows, as after a restart, a snapshot or a restore.
  void reopen() {
    if (machine != nullptr) {
      EXPECT_EQ(machine->write_batch(), Status::ok());
    }
    machine.reset();
    engine = std::make_shared<storage::MemoryEngine>(0, engine->rows());
    machine = std::move(StateMachine::open(engine, {}, settings_).value());
  }
  /// The users vision and speech may write /NAME/ and the jobs NAME-*.
  void add_teams() {
    auth::AuthChanges changes;
    changes.add_account("root");
    for (const std::string name : {"vision", "speech"})
      changes.add_account(name)
          .grant(name, auth::Access::kReadWrite, "/" + name + "/", "/" + name + "0")
          .grant(name, auth::Access::kReadWrite, "/rallypoint/jobs/" + name + "-",
                 "/rallypoint/jobs/" + name + ".");
    pb::Command command;
    command.mutable_v3_write()->set_kind(static_cast<uint32_t>(V3WriteKind::kAuth));
    command.mutable_v3_write()->set_request(changes.enable().command.SerializeAsString());
    command.mutable_v3_write()->set_secret(auth::test_secret());
    EXPECT_EQ(write(command), Status::ok());
  }
  void log_in(const std::string& user) { caller = machine->auth().policy().users.at(user)->login; }

  [[nodiscard]] SpaceUse use(const std::string& prefix) const {
    return machine->quotas().all().at(prefix).use;
  }
  [[nodiscard]] int64_t revision() const { return machine->v3().keyspace().revision(); }
  [[nodiscard]] uint64_t attempt(const std::string& run) const {
    return rally_of(*machine).store().attempt_of(run);
  }
  [[nodiscard]] uint64_t round(const std::string& id) const {
    const rendezvous::Run* run = rally_of(*machine).runs().find(id);
    return run == nullptr ? 0 : run->row().last_round();
  }

  std::shared_ptr<storage::MemoryEngine> engine = std::make_shared<storage::MemoryEngine>();
  std::unique_ptr<StateMachine> machine;
  Instant now{1'000'000};
  auth::Caller caller = auth::Caller::kAnonymous;
  int64_t bytes_max = 0;

 private:
  StateSettings settings_;
  uint64_t sequence_ = 0;
};

}  // namespace rallypoint::server::quota_test
