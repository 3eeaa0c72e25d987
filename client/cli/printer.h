// How answers of etcd's API are shown, one printer for each --write-out: simple, json, fields, table, protobuf. All are
// etcdctl's forms to the letter, field by field and line by line.
#pragma once

#include <memory>
#include <optional>
#include <ostream>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/status.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client::cli {

/// One member's answer, or why there is none.
struct EndpointHealth {
  std::string endpoint;
  bool healthy = false;
  int64_t took_ns = 0;
  std::string error;
};
struct EndpointStatus {
  std::string endpoint;
  etcdserverpb::StatusResponse status;
};
struct EndpointHash {
  std::string endpoint;
  etcdserverpb::HashKVResponse hash;
};
struct SnapshotStatus {
  uint32_t hash = 0;
  int64_t revision = 0;
  int64_t keys = 0;
  int64_t bytes = 0;
};

class Printer {
 public:
  explicit Printer(std::ostream& out) : out_(out) {}
  virtual ~Printer() = default;

  // Each returns Unimplemented if this format has no form for it.
  virtual Status put(const etcdserverpb::PutResponse&) = 0;
  virtual Status get(const etcdserverpb::RangeResponse&) = 0;
  virtual Status del(const etcdserverpb::DeleteRangeResponse&) = 0;
  virtual Status txn(const etcdserverpb::TxnResponse&) = 0;
  virtual Status watch(const etcdserverpb::WatchResponse&) = 0;
  virtual Status grant(const etcdserverpb::LeaseGrantResponse&) = 0;
  virtual Status revoke(int64_t id, const etcdserverpb::LeaseRevokeResponse&) = 0;
  virtual Status keep_alive(const etcdserverpb::LeaseKeepAliveResponse&) = 0;
  virtual Status time_to_live(const etcdserverpb::LeaseTimeToLiveResponse&, bool keys) = 0;
  virtual Status leases(const etcdserverpb::LeaseLeasesResponse&) = 0;
  virtual Status member_add(const etcdserverpb::MemberAddResponse&) = 0;
  virtual Status member_remove(uint64_t id, const etcdserverpb::MemberRemoveResponse&) = 0;
  virtual Status member_update(uint64_t id, const etcdserverpb::MemberUpdateResponse&) = 0;
  virtual Status member_promote(uint64_t id, const etcdserverpb::MemberPromoteResponse&) = 0;
  virtual Status member_list(const etcdserverpb::MemberListResponse&) = 0;
  virtual Status status(const std::vector<EndpointStatus>&) = 0;
  virtual Status health(const std::vector<EndpointHealth>&) = 0;
  virtual Status hash(const std::vector<EndpointHash>&) = 0;
  virtual Status alarm(const etcdserverpb::AlarmResponse&) = 0;
  virtual Status move_leader(uint64_t from, uint64_t to, const etcdserverpb::MoveLeaderResponse&) = 0;
  virtual Status snapshot_status(const SnapshotStatus&) = 0;
  /// Prints any response of the Auth service. `text` is its form in the simple format.
  virtual Status auth(const google::protobuf::Message& response, const std::string& text) = 0;

  /// Our own messages have two forms, text for people and JSON.
  [[nodiscard]] virtual bool is_json() const { return false; }
  [[nodiscard]] virtual bool is_simple() const { return false; }
  /// simple only: keys without values' lines, values without keys.
  bool value_only = false;
  bool count_only = false;
  size_t width = 0;  ///< The width of the terminal, or 0 for pipes and files.

 protected:
  std::ostream& out_;
};

/// InvalidArgument: no such format, with those there are.
Result<std::unique_ptr<Printer>> make_printer(std::string_view format, bool hex, std::ostream& out);

std::unique_ptr<Printer> make_simple_printer(bool hex, std::ostream& out);
std::unique_ptr<Printer> make_json_printer(bool hex, std::ostream& out);
std::unique_ptr<Printer> make_fields_printer(bool hex, std::ostream& out);
std::unique_ptr<Printer> make_table_printer(std::ostream& out);
std::unique_ptr<Printer> make_protobuf_printer(std::ostream& out);

/// Rows of member list, endpoint status, health and hashkv: the same for simple and table.
std::vector<std::vector<std::string>> member_rows(const etcdserverpb::MemberListResponse&);
std::vector<std::vector<std::string>> status_rows(const std::vector<EndpointStatus>&, bool for_terminal);

}  // namespace rallypoint::client::cli
