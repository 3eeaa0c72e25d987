// -w simple: the default, for people; and -w table, which has frames around four of its lists.
#include <fmt/format.h>
#include <fmt/ostream.h>
#include <fmt/ranges.h>

#include "client/cli/printer.h"
#include "client/cli/table.h"
#include "client/cli/text.h"
#include "client/cli/visible_stream.h"
#include "raft/base/visible_text.h"

namespace rallypoint::client::cli {
namespace {

std::string joined(const google::protobuf::RepeatedPtrField<std::string>& all, std::string_view by) {
  std::string text;
  for (const std::string& one : all) text += (text.empty() ? "" : std::string(by)) + one;
  return text;
}

class SimplePrinter final : public Printer {
 public:
  SimplePrinter(bool hex, std::ostream& out) : Printer(out), hex_(hex) {}

  Status put(const etcdserverpb::PutResponse& r) override {
    out_ << "OK\n";
    if (r.has_prev_kv()) pair(r.prev_kv());
    return Status::ok();
  }
  Status get(const etcdserverpb::RangeResponse& r) override {
    if (count_only) out_ << r.count() << '\n';
    for (const mvccpb::KeyValue& kv : r.kvs()) pair(kv);
    return Status::ok();
  }
  Status del(const etcdserverpb::DeleteRangeResponse& r) override {
    out_ << r.deleted() << '\n';
    for (const mvccpb::KeyValue& kv : r.prev_kvs()) pair(kv);
    return Status::ok();
  }
  Status txn(const etcdserverpb::TxnResponse& r) override {
    out_ << (r.succeeded() ? "SUCCESS\n" : "FAILURE\n");
    for (const etcdserverpb::ResponseOp& op : r.responses()) {
      out_ << '\n';
      if (op.has_response_put()) (void)put(op.response_put());
      else if (op.has_response_range()) (void)get(op.response_range());
      else if (op.has_response_delete_range()) (void)del(op.response_delete_range());
      else if (op.has_response_txn()) (void)txn(op.response_txn());
    }
    return Status::ok();
  }
  Status watch(const etcdserverpb::WatchResponse& r) override {
    for (const mvccpb::Event& event : r.events()) {
      out_ << (event.type() == mvccpb::Event::PUT ? "PUT\n" : "DELETE\n");
      if (event.has_prev_kv()) pair(event.prev_kv());
      pair(event.kv());
    }
    return Status::ok();
  }
  Status grant(const etcdserverpb::LeaseGrantResponse& r) override { return line(fmt::format("lease {} granted with TTL({}s)", lease_id(r.id()), r.ttl())); }
  Status revoke(int64_t id, const etcdserverpb::LeaseRevokeResponse&) override { return line("lease " + lease_id(id) + " revoked"); }
  Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse& r) override {
    return line(fmt::format("lease {} keepalived with TTL({})", lease_id(r.id()), r.ttl()));
  }
  Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse& r, bool keys) override {
    if (r.grantedttl() == 0 && r.ttl() == -1) return line("lease " + lease_id(r.id()) + " already expired");
    std::string text = fmt::format("lease {} granted with TTL({}s), remaining({}s)", lease_id(r.id()), r.grantedttl(), r.ttl());
    if (keys) text += ", attached keys([" + joined(r.keys(), " ") + "])";
    return line(text);
  }
  Status leases(const etcdserverpb::LeaseLeasesResponse& r) override {
    fmt::print(out_, "found {} leases\n", r.leases_size());
    for (const etcdserverpb::LeaseStatus& lease : r.leases()) (void)line(lease_id(lease.id()));
    return Status::ok();
  }
  Status member_add(const etcdserverpb::MemberAddResponse& r) override {
    return line(fmt::format("Member {} added to cluster {}", member_id(r.member().id()), cluster(r)));
  }
  Status member_remove(uint64_t id, const etcdserverpb::MemberRemoveResponse& r) override { return member(id, "removed from", cluster(r)); }
  Status member_update(uint64_t id, const etcdserverpb::MemberUpdateResponse& r) override { return member(id, "updated in", cluster(r)); }
  Status member_promote(uint64_t id, const etcdserverpb::MemberPromoteResponse& r) override { return member(id, "promoted in", cluster(r)); }
  Status member_list(const etcdserverpb::MemberListResponse& r) override { return rows(member_rows(r)); }
  Status status(const std::vector<EndpointStatus>& all) override { return rows(status_rows(all, width != 0)); }
  Status health(const std::vector<EndpointHealth>& all) override {
    for (const EndpointHealth& one : all) {
      if (one.healthy) fmt::print(out_, "{} is healthy: successfully committed proposal: took = {}\n", one.endpoint, duration_text(one.took_ns));
      else fmt::print(out_, "{} is unhealthy: failed to commit proposal: {}\n", one.endpoint, one.error);
    }
    return Status::ok();
  }
  Status hash(const std::vector<EndpointHash>& all) override {
    for (const EndpointHash& one : all) fmt::print(out_, "{}, {}\n", one.endpoint, one.hash.hash());
    return Status::ok();
  }
  Status alarm(const etcdserverpb::AlarmResponse& r) override {
    // Scripts read etcdctl's decimal id. People compare it with `member list`.
    for (const etcdserverpb::AlarmMember& alarm : r.alarms())
      fmt::print(out_, "memberID:{} alarm:{} \n", width != 0 ? member_id(alarm.memberid()) : std::to_string(alarm.memberid()), etcdserverpb::AlarmType_Name(alarm.alarm()));
    return Status::ok();
  }
  Status move_leader(uint64_t from, uint64_t to, const etcdserverpb::MoveLeaderResponse&) override {
    return line("Leadership transferred from " + member_id(from) + " to " + member_id(to));
  }
  Status snapshot_status(const SnapshotStatus& s) override { return line(fmt::format("{:x}, {}, {}, {}", s.hash, s.revision, s.keys, size_text(static_cast<uint64_t>(s.bytes)))); }
  Status auth(const google::protobuf::Message&, const std::string& text) override {
    out_ << text;
    return Status::ok();
  }
  [[nodiscard]] bool is_simple() const override { return true; }

 private:
  void pair(const mvccpb::KeyValue& kv) {
    if (!value_only) raw(out_) << (hex_ ? hex_escaped(kv.key()) : kv.key()) << '\n';
    raw(out_) << (hex_ ? hex_escaped(kv.value()) : kv.value()) << '\n';
  }
  Status line(const std::string& text) {
    out_ << visible(text) << '\n';
    return Status::ok();
  }
  Status rows(const std::vector<std::vector<std::string>>& rows) {
    for (const auto& row : rows) (void)line(fmt::format("{}", fmt::join(row, ", ")));
    return Status::ok();
  }
  template <class Response>
  static std::string cluster(const Response& r) { return member_id(r.header().cluster_id()); }
  Status member(uint64_t id, const char* what, const std::string& cluster) { return line("Member " + member_id(id) + ' ' + what + " cluster " + cluster); }

  bool hex_;
};

class TablePrinter final : public Printer {
 public:
  using Printer::Printer;
  Status put(const etcdserverpb::PutResponse&) override { return none(); }
  Status get(const etcdserverpb::RangeResponse&) override { return none(); }
  Status del(const etcdserverpb::DeleteRangeResponse&) override { return none(); }
  Status txn(const etcdserverpb::TxnResponse&) override { return none(); }
  Status watch(const etcdserverpb::WatchResponse&) override { return none(); }
  Status grant(const etcdserverpb::LeaseGrantResponse&) override { return none(); }
  Status revoke(int64_t, const etcdserverpb::LeaseRevokeResponse&) override { return none(); }
  Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse&) override { return none(); }
  Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse&, bool) override { return none(); }
  Status leases(const etcdserverpb::LeaseLeasesResponse&) override { return none(); }
  Status member_add(const etcdserverpb::MemberAddResponse&) override { return none(); }
  Status member_remove(uint64_t, const etcdserverpb::MemberRemoveResponse&) override { return none(); }
  Status member_update(uint64_t, const etcdserverpb::MemberUpdateResponse&) override { return none(); }
  Status member_promote(uint64_t, const etcdserverpb::MemberPromoteResponse&) override { return none(); }
  Status alarm(const etcdserverpb::AlarmResponse&) override { return none(); }
  Status move_leader(uint64_t, uint64_t, const etcdserverpb::MoveLeaderResponse&) override { return none(); }
  Status auth(const google::protobuf::Message&, const std::string&) override { return none(); }

  Status member_list(const etcdserverpb::MemberListResponse& r) override {
    return show({{"ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"}, member_rows(r)});
  }
  Status status(const std::vector<EndpointStatus>& all) override {
    return show({{"ENDPOINT", "ID", "VERSION", "DB SIZE", "IS LEADER", "IS LEARNER", "RAFT TERM", "RAFT INDEX", "RAFT APPLIED INDEX", "ERRORS"}, status_rows(all, width != 0)});
  }
  Status health(const std::vector<EndpointHealth>& all) override {
    Table table{{"ENDPOINT", "HEALTH", "TOOK", "ERROR"}, {}};
    for (const EndpointHealth& one : all) table.rows.push_back({one.endpoint, one.healthy ? "true" : "false", duration_text(one.took_ns), one.error});
    return show(table);
  }
  Status hash(const std::vector<EndpointHash>& all) override {
    Table table{{"ENDPOINT", "HASH"}, {}};
    for (const EndpointHash& one : all) table.rows.push_back({one.endpoint, std::to_string(one.hash.hash())});
    return show(table);
  }
  Status snapshot_status(const SnapshotStatus& s) override {
    return show({{"HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"},
                 {{fmt::format("{:x}", s.hash), std::to_string(s.revision), std::to_string(s.keys), size_text(static_cast<uint64_t>(s.bytes))}}});
  }

 private:
  static Status none() { return Status::unimplemented("table not supported as output format"); }
  Status show(const Table& table) {
    out_ << framed(table, width);
    return Status::ok();
  }
};

}  // namespace

std::vector<std::vector<std::string>> member_rows(const etcdserverpb::MemberListResponse& response) {
  std::vector<std::vector<std::string>> rows;
  for (const etcdserverpb::Member& member : response.members())
    rows.push_back({member_id(member.id()), member.name().empty() ? "unstarted" : "started", member.name(), joined(member.peerurls(), ","), joined(member.clienturls(), ","),
                    member.islearner() ? "true" : "false"});
  return rows;
}

std::vector<std::vector<std::string>> status_rows(const std::vector<EndpointStatus>& all, bool for_terminal) {
  std::vector<std::vector<std::string>> rows;
  for (const auto& [endpoint, status] : all) {
    auto errors = status.errors();
    if (for_terminal)
      for (std::string& error : errors) error = with_hex_member_id(error);
    rows.push_back({endpoint, member_id(status.header().member_id()), status.version(), size_text(static_cast<uint64_t>(status.dbsize())),
                    status.leader() == status.header().member_id() ? "true" : "false", status.islearner() ? "true" : "false", std::to_string(status.raftterm()),
                    std::to_string(status.raftindex()), std::to_string(status.raftappliedindex()), joined(errors, ", ")});
  }
  return rows;
}

std::unique_ptr<Printer> make_simple_printer(bool hex, std::ostream& out) { return std::make_unique<SimplePrinter>(hex, out); }
std::unique_ptr<Printer> make_table_printer(std::ostream& out) { return std::make_unique<TablePrinter>(out); }

}  // namespace rallypoint::client::cli
