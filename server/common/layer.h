// Layer: the service that is built on top of the store. The store knows it only through this table, and
// through the two interfaces that the table makes.
//
// The program defines layer(), and the product does so in server/layer.cc. It is no parameter, because a
// state that some command opened without its service would lose the service's writes.
#pragma once

#include <functional>
#include <memory>
#include <string_view>

#include "raft/base/cluster_version.h"
#include "raft/base/status.h"

namespace rallypoint::storage {
class Engine;
class WriteBatch;
}  // namespace rallypoint::storage

namespace rallypoint::server {

class CallService;
class HttpServer;
class ReplicatedService;
class RpcTable;
struct CallHost;
struct Options;
struct RallySettings;
struct StateHost;

struct Layer {
  /// Returns the value that a counter has after the jump.
  using Jump = std::function<uint64_t(uint64_t)>;

  /// server/state/replicated_service.h
  std::unique_ptr<ReplicatedService> (*make_state)(const StateHost& host);
  /// server/node/requests/call_service.h
  std::unique_ptr<CallService> (*make_calls)(const CallHost& host);

  // These bring the calls in: RPCs on the client port, and ports with other protocols.
  void (*register_methods)(RpcTable& table, const RallySettings& settings);
  Status (*listen)(HttpServer& server, const Options& options);

  // These work on the rows of a state that is not open.
  /// The state is about to begin a new cluster, and may lack the latest writes of the old one.
  void (*mark_restored)(ClusterVersion version, storage::WriteBatch& batch);
  /// Adds the rows that make the service's counters jump, like the revision.
  Status (*add_jump)(const storage::Engine& engine, const Jump& jump, storage::WriteBatch& batch);
  /// The tokens of the old cluster are no longer valid.
  Status (*mark_tokens_void)(ClusterVersion version, storage::Engine& engine);
  /// True if loading does not look at the row's value, so that the check of a backup need not keep it.
  bool (*is_opaque_row)(std::string_view key);
};

const Layer& layer();

}  // namespace rallypoint::server
