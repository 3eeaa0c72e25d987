// WatchClient: one watch stream after the other with a few watchers, resumed through any member from where it stood. Holds
// each watcher to the guarantees: ordered, unique, atomic, reliable, resumable, bookmarkable, filtered, prev_kv and is-create
// right; nothing before a future start; canceled only when history is gone or the client asks for it, and silent after that.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "server/common/protocol/api.h"
#include "storage/etcd_api/rpc.pb.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/history.h"

namespace rallypoint::node_sim {

class WatchClient {
 public:
  WatchClient(World& world, size_t number);
  void start() { later(); }
  /// All that has happened was told, and vouched for.
  [[nodiscard]] bool is_up_to(int64_t revision) const;
  [[nodiscard]] std::string explain() const;
  /// Asks for a progress note, so that watchers of quiet keys can be up to date.
  void ask_for_progress();

 private:
  struct Watcher {
    etcdserverpb::WatchCreateRequest request;
    int64_t next = 0;                ///< the first revision not known to be told; 0 = not known yet
    bool created = false;            ///< on this stream
    bool is_canceling = false;       ///< the client has asked for it
    bool is_paused = false;          ///< canceled; it is made again later
    std::vector<mvccpb::Event> part; ///< of a response that goes on
  };
  void later();
  void open();
  void act();
  void cancel_or_resume();
  void received(const etcdserverpb::WatchResponse& response, int64_t id);
  void events(Watcher& watcher, const etcdserverpb::WatchResponse& response);
  void progress(Watcher& watcher, int64_t revision);
  void canceled(Watcher& watcher, const etcdserverpb::WatchResponse& response);
  [[nodiscard]] bool concerns(const Watcher& watcher, const Change& change) const;
  void send(const etcdserverpb::WatchRequest& request);
  void make(int64_t id, Watcher& watcher);

  World& world_;
  uint64_t token_ = 0;
  uint64_t stream_ = 0;  ///< counts streams
  bool held_back_ = false;
  int64_t oldest_served_ = 0;  ///< by the member of the stream
  std::map<int64_t, Watcher> watchers_;
};

}  // namespace rallypoint::node_sim
