// -w fields: a line "Name" : value for each field; and -w protobuf, the answer's own bytes.
#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include "client/cli/printer.h"
#include "client/cli/text.h"

namespace rallypoint::client::cli {
namespace {

using google::protobuf::Message;

Status none(std::string_view format) { return Status::unimplemented(std::string(format) + " not supported as output format"); }

class FieldsPrinter final : public Printer {
 public:
  FieldsPrinter(bool hex, std::ostream& out) : Printer(out), hex_(hex) {}

  Status put(const etcdserverpb::PutResponse& r) override {
    header(r.header());
    if (r.has_prev_kv()) pair("Prev", r.prev_kv());
    return Status::ok();
  }
  Status get(const etcdserverpb::RangeResponse& r) override {
    header(r.header());
    for (const mvccpb::KeyValue& kv : r.kvs()) pair("", kv);
    field("More", r.more());
    field("Count", r.count());
    return Status::ok();
  }
  Status del(const etcdserverpb::DeleteRangeResponse& r) override {
    header(r.header());
    field("Deleted", r.deleted());
    for (const mvccpb::KeyValue& kv : r.prev_kvs()) pair("Prev", kv);
    return Status::ok();
  }
  Status txn(const etcdserverpb::TxnResponse& r) override {
    header(r.header());
    field("Succeeded", r.succeeded());
    for (const etcdserverpb::ResponseOp& op : r.responses()) {
      if (op.has_response_put()) (void)put(op.response_put());
      else if (op.has_response_range()) (void)get(op.response_range());
      else if (op.has_response_delete_range()) (void)del(op.response_delete_range());
      else if (op.has_response_txn()) (void)txn(op.response_txn());
    }
    return Status::ok();
  }
  Status watch(const etcdserverpb::WatchResponse& r) override {
    header(r.header());
    for (const mvccpb::Event& event : r.events()) {
      field("Type", mvccpb::Event::EventType_Name(event.type()));
      if (event.has_prev_kv()) pair("Prev", event.prev_kv());
      pair("", event.kv());
    }
    return Status::ok();
  }
  Status grant(const etcdserverpb::LeaseGrantResponse& r) override {
    header(r.header());
    lease_field("ID", r.id());
    field("TTL", r.ttl());
    return Status::ok();
  }
  Status revoke(int64_t, const etcdserverpb::LeaseRevokeResponse& r) override {
    header(r.header());
    return Status::ok();
  }
  Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse& r) override {
    header(r.header());
    lease_field("ID", r.id());
    field("TTL", r.ttl());
    return Status::ok();
  }
  Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse& r, bool) override {
    header(r.header());
    lease_field("ID", r.id());
    field("TTL", r.ttl());
    field("GrantedTTL", r.grantedttl());
    for (const std::string& key : r.keys()) field("Key", go_quoted(key));
    return Status::ok();
  }
  Status leases(const etcdserverpb::LeaseLeasesResponse& r) override {
    header(r.header());
    for (const etcdserverpb::LeaseStatus& lease : r.leases()) lease_field("ID", lease.id());
    return Status::ok();
  }
  Status member_add(const etcdserverpb::MemberAddResponse&) override { return none("fields"); }
  Status member_remove(uint64_t, const etcdserverpb::MemberRemoveResponse&) override { return none("fields"); }
  Status member_update(uint64_t, const etcdserverpb::MemberUpdateResponse&) override { return none("fields"); }
  Status member_promote(uint64_t, const etcdserverpb::MemberPromoteResponse&) override { return none("fields"); }
  Status member_list(const etcdserverpb::MemberListResponse& r) override {
    header(r.header());
    for (const etcdserverpb::Member& member : r.members()) {
      id_field("ID", member.id());
      field("Name", go_quoted(member.name()));
      for (const std::string& url : member.peerurls()) field("PeerURL", go_quoted(url));
      for (const std::string& url : member.clienturls()) field("ClientURL", go_quoted(url));
      field("IsLearner", member.islearner());
      out_ << '\n';
    }
    return Status::ok();
  }
  Status status(const std::vector<EndpointStatus>& all) override {
    for (const auto& [endpoint, r] : all) {
      header(r.header());
      field("Version", go_quoted(r.version()));
      field("StorageVersion", go_quoted(r.storageversion()));
      field("DBSize", r.dbsize());
      field("DBSizeInUse", r.dbsizeinuse());
      field("DBSizeQuota", r.dbsizequota());
      field("Leader", r.leader());
      field("IsLearner", r.islearner());
      field("RaftIndex", r.raftindex());
      field("RaftTerm", r.raftterm());
      field("RaftAppliedIndex", r.raftappliedindex());
      field("Errors", fmt::format("[{}]", fmt::join(r.errors(), " ")));
      field("Endpoint", go_quoted(endpoint));
      field("DowngradeTargetVersion", go_quoted(r.downgradeinfo().targetversion()));
      field("DowngradeEnabled", r.downgradeinfo().enabled());
      out_ << '\n';
    }
    return Status::ok();
  }
  Status health(const std::vector<EndpointHealth>& all) override {
    for (const EndpointHealth& one : all) {
      field("Endpoint", go_quoted(one.endpoint));
      field("Health", one.healthy);
      field("Took", duration_text(one.took_ns));
      field("Error", one.error);
      out_ << '\n';
    }
    return Status::ok();
  }
  Status hash(const std::vector<EndpointHash>& all) override {
    for (const EndpointHash& one : all) {
      header(one.hash.header());
      field("Endpoint", go_quoted(one.endpoint));
      field("Hash", one.hash.hash());
      field("HashRevision", one.hash.hash_revision());
      out_ << '\n';
    }
    return Status::ok();
  }
  Status alarm(const etcdserverpb::AlarmResponse& r) override {
    header(r.header());
    for (const etcdserverpb::AlarmMember& alarm : r.alarms()) {
      id_field("MemberID", alarm.memberid());
      field("AlarmType", etcdserverpb::AlarmType_Name(alarm.alarm()));
      out_ << '\n';
    }
    return Status::ok();
  }
  Status move_leader(uint64_t, uint64_t, const etcdserverpb::MoveLeaderResponse&) override { return none("fields"); }
  Status snapshot_status(const SnapshotStatus& s) override {
    field("Hash", s.hash);
    field("Revision", s.revision);
    field("Keys", s.keys);
    field("Size", s.bytes);
    return Status::ok();
  }
  Status auth(const Message& r, const std::string&) override {
    const Message& first = r.GetReflection()->GetMessage(r, r.GetDescriptor()->FindFieldByName("header"));
    header(static_cast<const etcdserverpb::ResponseHeader&>(first));
    if (const auto* role = dynamic_cast<const etcdserverpb::AuthRoleGetResponse*>(&r)) {
      for (const authpb::Permission& permission : role->perm()) {
        field("PermType", " " + authpb::Permission::Type_Name(permission.permtype()));  // etcdctl prints two blanks.
        field("Key", go_quoted(permission.key()));
        field("RangeEnd", go_quoted(permission.range_end()));
      }
    }
    if (const auto* list = dynamic_cast<const etcdserverpb::AuthRoleListResponse*>(&r)) names("Roles", list->roles());
    // etcdctl refuses this format for the remaining responses.
    if (const auto* user = dynamic_cast<const etcdserverpb::AuthUserGetResponse*>(&r)) names("Roles", user->roles());
    if (const auto* list = dynamic_cast<const etcdserverpb::AuthUserListResponse*>(&r)) names("Users", list->users());
    if (const auto* state = dynamic_cast<const etcdserverpb::AuthStatusResponse*>(&r)) {
      field("Enabled", state->enabled());
      field("AuthRevision", state->authrevision());
    }
    return Status::ok();
  }

 private:
  void names(std::string_view label, const google::protobuf::RepeatedPtrField<std::string>& all) {
    out_ << go_quoted(label) << " :";
    for (const std::string& name : all) out_ << ' ' << go_quoted(name);
    out_ << '\n';
  }
  template <class Value>
  void field(std::string_view name, const Value& value) { fmt::print(out_, "\"{}\" : {}\n", name, value); }
  void id_field(std::string_view name, uint64_t id) { field(name, hex_ ? member_id(id) : std::to_string(id)); }
  void lease_field(std::string_view name, int64_t id) { field(name, hex_ ? lease_id(id) : std::to_string(id)); }

  void header(const etcdserverpb::ResponseHeader& h) {
    id_field("ClusterID", h.cluster_id());
    id_field("MemberID", h.member_id());
    field("Revision", h.revision());
    field("RaftTerm", h.raft_term());
  }
  void pair(const std::string& before, const mvccpb::KeyValue& kv) {
    field(before + "Key", go_quoted(kv.key()));
    field(before + "CreateRevision", kv.create_revision());
    field(before + "ModRevision", kv.mod_revision());
    field(before + "Version", kv.version());
    field(before + "Value", go_quoted(kv.value()));
    lease_field(before + "Lease", kv.lease());
  }

  const bool hex_;
};

class ProtobufPrinter final : public Printer {
 public:
  using Printer::Printer;
  Status put(const etcdserverpb::PutResponse& r) override { return bytes(r); }
  Status get(const etcdserverpb::RangeResponse& r) override { return bytes(r); }
  Status del(const etcdserverpb::DeleteRangeResponse& r) override { return bytes(r); }
  Status txn(const etcdserverpb::TxnResponse& r) override { return bytes(r); }
  Status watch(const etcdserverpb::WatchResponse& r) override {
    etcdserverpb::WatchResponse shown = r;
    shown.clear_watch_id();  // It means something only on the connection.
    return bytes(shown);
  }
  Status grant(const etcdserverpb::LeaseGrantResponse&) override { return none("protobuf"); }
  Status revoke(int64_t, const etcdserverpb::LeaseRevokeResponse& r) override { return bytes(r); }
  Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse&) override { return none("protobuf"); }
  Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse&, bool) override { return none("protobuf"); }
  Status leases(const etcdserverpb::LeaseLeasesResponse&) override { return none("protobuf"); }
  Status member_add(const etcdserverpb::MemberAddResponse& r) override { return bytes(r); }
  Status member_remove(uint64_t, const etcdserverpb::MemberRemoveResponse& r) override { return bytes(r); }
  Status member_update(uint64_t, const etcdserverpb::MemberUpdateResponse& r) override { return bytes(r); }
  Status member_promote(uint64_t, const etcdserverpb::MemberPromoteResponse& r) override { return bytes(r); }
  Status member_list(const etcdserverpb::MemberListResponse& r) override { return bytes(r); }
  Status status(const std::vector<EndpointStatus>&) override { return none("protobuf"); }
  Status health(const std::vector<EndpointHealth>&) override { return none("protobuf"); }
  Status hash(const std::vector<EndpointHash>&) override { return none("protobuf"); }
  Status alarm(const etcdserverpb::AlarmResponse& r) override { return bytes(r); }
  Status move_leader(uint64_t, uint64_t, const etcdserverpb::MoveLeaderResponse& r) override { return bytes(r); }
  Status snapshot_status(const SnapshotStatus&) override { return none("protobuf"); }
  Status auth(const Message& r, const std::string&) override { return bytes(r); }

 private:
  Status bytes(const Message& message) {
    out_ << message.SerializeAsString();
    return Status::ok();
  }
};

}  // namespace

Result<std::unique_ptr<Printer>> make_printer(std::string_view format, bool hex, std::ostream& out) {
  if (format == "simple") return make_simple_printer(hex, out);
  if (format == "json") return make_json_printer(hex, out);
  if (format == "fields") return make_fields_printer(hex, out);
  if (format == "table") return make_table_printer(out);
  if (format == "protobuf") return make_protobuf_printer(out);
  return Status::invalid_argument("unsupported output format: \"" + std::string(format) + "\"; use simple, json, fields, table or protobuf");
}

std::unique_ptr<Printer> make_fields_printer(bool hex, std::ostream& out) { return std::make_unique<FieldsPrinter>(hex, out); }
std::unique_ptr<Printer> make_protobuf_printer(std::ostream& out) { return std::make_unique<ProtobufPrinter>(out); }

}  // namespace rallypoint::client::cli
