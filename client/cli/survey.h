// Asks every server that a command can find for its status and its member list: all addresses of all
// endpoints, and then the client URLs of the listed members. It believes no single member, because after an
// operator's mistake the servers may belong to different clusters, or to none.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/status.h"
#include "rendezvous/inspect.pb.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::client::cli {

struct Context;

/// What one address has answered.
struct Probe {
  std::string url;      ///< As a member lists it, or else as --endpoints has it.
  std::string address;  ///< The IP address, if the host has several.
  bool is_endpoint = false;
  Status error = Status::unavailable("not asked");  ///< OK if `status` is valid.
  etcdserverpb::StatusResponse status = {};
  etcdserverpb::MemberListResponse list = {};  ///< Empty if that call has failed.
  bool leads_quorum = false;  ///< A read has proved its majority. It is tried only if few members answer.
  std::optional<v1::InspectClusterResponse> view = {};  ///< Missing if it was not asked for, or was refused.

  [[nodiscard]] bool has_answered() const { return error.is_ok(); }
  /// 0 if the server has no identity yet. Its member id is provisional then.
  [[nodiscard]] uint64_t cluster() const { return status.header().cluster_id(); }
  [[nodiscard]] uint64_t member() const { return status.header().member_id(); }
  [[nodiscard]] bool has_data() const { return cluster() != 0 && status.raftappliedindex() != 0; }
  /// True if it has data but is in no cluster: it doubts the data, or waits to found a cluster with it.
  [[nodiscard]] bool keeps_data() const;
  /// The errors of `status`, each with its reason.
  [[nodiscard]] std::vector<std::pair<Reason, std::string>> conditions() const;
  [[nodiscard]] bool has_condition(Reason reason) const;
};

/// The addresses are asked at the same time, and each is dialled once.
std::vector<Probe> survey_members(Context& c, bool with_views);
/// The same without the listed members and the views.
std::vector<Probe> survey_endpoints(Context& c);

/// Returns the probe whose member list describes the cluster, or null if no server has an identity. Among
/// several clusters it prefers one with data, then one that an endpoint belongs to, then the larger one.
/// Within a cluster it prefers the newest data.
const Probe* find_reference(const std::vector<Probe>& probes);

}  // namespace rallypoint::client::cli
