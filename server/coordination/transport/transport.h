// Transport: the links to the other members. Bytes of Raft messages (and of what the node forwards to another
// node) go out and come in here; nothing is understood, nothing is kept, nothing is retried: Raft resends.
//
// Owned by the node. One thread of its own, the peer loop, so that clients cannot delay a heartbeat; or, on few cores,
// the one whose rounds it shares (server/common/threads/loop_executor.h). send(),
// send_app(), set_peers() and stats() may be called from any thread; they never block and never call back. The
// handler is called on the peer loop only.
//
// Why two connections per peer. Each node dials every peer twice: an *urgent* lane (votes, heartbeats, acks,
// read-index) and a *bulk* lane (appends with entries, snapshot pieces, forwarded requests). With one connection
// and a queue of two priorities a heartbeat would still wait behind the megabytes which the kernel's send buffer
// already holds; a full window to a slow peer would then look like a dead leader. The dialler speaks, and the
// acceptor listens (both send keep-alives). Messages of one lane arrive in order; across lanes, and across a
// reconnect, they do not (Raft does not mind).
//
// Why a member sends to the registered URL, and does not answer whoever calls. A copy of a member's directory has the
// same ids and certificate, and must get no vote while the original votes beyond a partition. Only the URL tells them
// apart. Two rules keep the members connected while a URL changes. Both apply only to callers that the peer port has
// admitted, by its TLS and by judge_hello(), and only while they are connected:
//   1. A caller with a newer log knows its URL better (tells_new_address()). So a member that has missed the change
//      finds it. The URL comes from the log and never from the options, so a copy names the original.
//   2. A caller that may not be reachable as registered takes answers on its own connection (needs_answers()). It
//      gets them only while its URL refuses connections or fails in TLS, and never while that is silent.
//
// Bounds, so that no peer can harm this node: bytes and frames of each link's queue (beyond: dropped and counted),
// the size of a frame, the number of inbound connections, the time of a handshake, the silence of a link.
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "raft/base/cluster_id.h"
#include "raft/base/bytes.h"
#include "raft/base/status.h"
#include "raft/base/units.h"
#include "raft/message.h"
#include "server/common/tls/member_tls.h"
#include "server/coordination/transport/frame.h"

namespace rallypoint::server {

class LoopExecutor;

/// "host:port", "10.0.0.1:2380", "[::1]:2380", or "unix://PATH". Names are resolved anew at every dial.
/// With TLS it is "https://host:port" or "unixs://PATH".
using HostPort = std::string;

/// Where a member's peer port is. Several endpoints are tried in order.
struct PeerAddress {
  NodeId id;
  std::vector<HostPort> endpoints;
  friend bool operator==(const PeerAddress&, const PeerAddress&) = default;
};

struct TransportOptions {
  ClusterId cluster_id = {};      ///< members of another cluster are refused by name; while it is 0, all are
  uint64_t process = 0;           ///< random; tells this process from one that runs on a copy of its directory
  NodeId self;                    ///< not 0
  DirectoryId directory;          ///< told to peers, for their logs
  std::vector<HostPort> listen;   ///< port 0 = any free one, see Transport::listening()
  MemberTls tls;                  ///< An address that `listen` has with and without TLS accepts both.

  size_t frame_bytes_max = 64 << 20;        ///< a larger frame ends its connection
  size_t queue_bytes_max = 32 << 20;        ///< per link; one frame always fits into an empty queue
  size_t queue_frames_max = 16384;          ///< per link
  size_t mailbox_messages_max = 65536;      ///< handed over by send() and not yet taken by the peer loop
  size_t inbound_connections_max = 128;     ///< beyond: the oldest without a hello goes, else the new one is refused
  size_t hello_bytes_max = 4096;            ///< the first frame of a connection
  Duration handshake_timeout = Duration::seconds(5);
  Duration connect_timeout = Duration::seconds(1);    ///< per endpoint
  Duration keepalive_interval = Duration::millis(500);  ///< a side that wrote nothing for so long says it lives
  Duration silence_max = Duration::millis(1500);        ///< a side that heard nothing for so long hangs up
  Duration refused_retry = Duration::seconds(5);  ///< after a hello was refused (wrong cluster, member, version)
  /// Names the first bad field.
  [[nodiscard]] Status validate() const;
};

class TransportHandler {
 public:
  virtual ~TransportHandler() = default;
  /// All that one read brought, in order. `from` and `to` of each have been checked against the connection.
  virtual void on_messages(std::vector<raft::Message>&& messages) = 0;
  virtual void on_app(NodeId from, uint8_t type, Bytes payload) = 0;
  /// A link to `peer` broke and its port refuses a new connection: its process is gone. Once per loss.
  virtual void on_peer_lost(NodeId peer) = 0;
  /// Both lanes to `peer` work (again): what is sent from now on has a way.
  virtual void on_peer_up(NodeId peer) = 0;
  /// `peer` says that this member was removed from the cluster. May be told more than once.
  virtual void on_removed(NodeId peer) { (void)peer; }
  /// A member of another cluster has dialled this address. If this member has no identity, any member is one.
  virtual void on_stranger(const Hello& hello) { (void)hello; }
  /// A peer has refused this member's hello for another reason than its removal.
  virtual void on_refused() {}
  /// Returns the answer to a query (frame.h). `question` is what follows the query's version.
  [[nodiscard]] virtual std::string answer(std::string_view /*question*/, bool /*is_tls*/) { return {}; }
};

/// What a member knows of its cluster and tells others, or checks them by.
struct ClusterFacts {
  std::vector<PeerAddress> peers;  ///< whom to dial from now on; the entry for self is what others are told
  std::vector<NodeId> removed;     ///< whom to turn away for good
  uint64_t founding = 0;           ///< told in every hello (frame.h)
  raft::EntryId log_end = {};      ///< where the log ended when `peers` were read from it
  bool admits_peers = true;        ///< If it is false, every hello is refused.

  /// Empty if the member is not listed.
  [[nodiscard]] std::vector<HostPort> endpoints_of(NodeId member) const;
};

/// True if the caller is a listed member, and has an endpoint from a part of the log that `facts` lack.
[[nodiscard]] bool tells_new_address(const Hello& hello, const ClusterFacts& facts);
/// True if a change of URLs is under way for this member: it has got an endpoint since its start, when it had
/// `first_endpoints`, or some member is listed with TLS while this one listens only without, or the reverse.
[[nodiscard]] bool needs_answers(const TransportOptions& options, const std::vector<HostPort>& first_endpoints, const ClusterFacts& facts);

/// Of one other member.
struct PeerTraffic {
  std::atomic<uint64_t> sent_bytes{0}, received_bytes{0};
  std::atomic<uint64_t> dropped{0};  ///< Raft messages: no link, or its queue full
  std::atomic<bool> is_connected{false};  ///< both dialled lanes work now
  std::atomic<uint64_t> disconnections{0};
};

/// Counters since start. Written by the peer loop (dropped_* by senders too), readable from anywhere.
class TransportStats {
 public:
  /// Stays where it is.
  PeerTraffic& of(NodeId peer) {
    std::lock_guard lock(mutex_);
    return peers_[peer];
  }
  /// `visit(NodeId, const PeerTraffic&)` for each member that there ever was.
  template <class Visitor>
  void each_peer(Visitor visit) const {
    std::lock_guard lock(mutex_);
    for (const auto& [peer, traffic] : peers_) visit(peer, traffic);
  }

  std::atomic<uint64_t> sent_frames{0}, sent_bytes{0}, writes{0};
  std::atomic<uint64_t> received_frames{0}, received_bytes{0}, reads{0};
  std::atomic<uint64_t> dropped_messages{0};  ///< Raft messages: no link, or its queue full
  std::atomic<uint64_t> dropped_app{0};       ///< the same for send_app()
  std::atomic<uint64_t> links_up{0};          ///< dialled lanes that work now; 2 per healthy peer
  std::atomic<uint64_t> inbound{0};           ///< accepted connections open now
  std::atomic<uint64_t> links_broken{0};
  std::atomic<uint64_t> rejected{0};          ///< inbound connections refused or ended for what they sent

 private:
  mutable std::mutex mutex_;
  std::map<NodeId, PeerTraffic> peers_;
};

class Transport {
 public:
  /// Requires options.validate() OK. `handler` must outlive stop(). With `shared` there is no thread: those rounds'
  /// thread is the peer loop, and has ended when stop() is called.
  Transport(TransportOptions options, TransportHandler& handler, LoopExecutor* shared = nullptr);
  ~Transport();  ///< stops
  Transport(const Transport&) = delete;
  Transport& operator=(const Transport&) = delete;

  /// Binds the peer port(s); the Status names the address that failed and why. Before start().
  Status listen();
  /// The bound addresses, with the real ports. After listen().
  [[nodiscard]] std::vector<HostPort> listening() const;

  void start();
  /// Closes everything and joins the thread; the handler is not called afterwards. Not from the handler. Idempotent.
  void stop();

  /// From now on. Links to peers that stay are kept, connections of removed members are ended.
  void set_cluster(ClusterFacts facts);
  void set_peers(std::vector<PeerAddress> peers) { set_cluster({std::move(peers), {}, 0}); }

  /// Each goes to its `to`, a member or somebody who is connected and said where it can be dialled; unknown or
  /// unreachable = dropped and counted.
  void send(std::vector<raft::Message>&& messages);
  /// For the node's own use (forwarded proposals and their answers): delivered in order or dropped. `payload` is not
  /// copied, and must fit into frame_bytes_max. An urgent one may overtake the others.
  void send_app(NodeId to, uint8_t type, Bytes payload, bool is_urgent = false);

  [[nodiscard]] const TransportStats& stats() const;

 private:
  class Loop;
  std::unique_ptr<Loop> loop_;
};

}  // namespace rallypoint::server
