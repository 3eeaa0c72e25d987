// Link: one lane to one peer, from this node's side: dials, introduces itself, keeps dialling. Peer loop only.
//
//   waiting -> resolving -> connecting -> greeting -> up
//      ^___________|____________|____________|________|     (up: at once; else after a back-off)
//
// Nothing is queued while it is not up: what Raft had to say then is stale when the link is back, and Raft repeats
// what still matters. After a break the first dial is immediate; if the port refuses a dial, the process behind it is
// gone (a kernel that answers for a dead process sends a reset), which followers use to elect without waiting.
#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/steady_timer.hpp>

#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "client/net/resolver.h"
#include "raft/base/random.h"
#include "server/coordination/transport/message_batch.h"
#include "server/coordination/transport/peer_connection.h"

namespace rallypoint::server {

class Link final : public PeerConnection::Owner, public std::enable_shared_from_this<Link> {
 public:
  class Events {
   public:
    virtual void on_link_up(NodeId peer, Lane lane) = 0;
    virtual void on_link_down(NodeId peer, Lane lane) = 0;
    /// It was up, broke, and the port has now refused a new connection for the first time.
    virtual void on_link_refused(NodeId peer, Lane lane) = 0;
    /// The peer says that this member was removed.
    virtual void on_link_removed(NodeId peer) = 0;

   protected:
    ~Events() = default;
  };

  Link(LoopContext& context, NodeId peer, Lane lane, Events& events);

  /// Where to dial from the next time on; a link that is waiting dials at once.
  void set_endpoints(std::vector<HostPort> endpoints);
  /// The peer has just shown that it lives: a link that waits dials at once, from the shortest back-off on.
  /// `seen_at` is the address from which it has called. DNS may still give its old address, so that one is tried too. But a
  /// clone must not vote here while the original votes beyond a partition. So the caller must be at its own URL (frame.h), or the
  /// address from DNS must have answered that the member is not there.
  void dial_now(const std::string& seen_at, bool is_at_own_url);
  /// For a hello that was sent before this member's own name was resolved.
  void greet_again_if_at_own_url();
  /// Ends the present connection, if there is one, and dials again.
  void reconnect(const std::string& why);
  /// For good; nothing is told.
  void close();
  void tick();

  /// Null unless it is up.
  [[nodiscard]] PeerConnection* connection() const { return up_ ? connection_.get() : nullptr; }
  [[nodiscard]] bool is_up() const { return up_; }
  /// The endpoint of the present connection.
  [[nodiscard]] const HostPort& endpoint() const { return endpoint_; }
  /// True if the last dial has failed for another reason than silence, so that no partition explains it.
  [[nodiscard]] bool is_barred() const { return is_url_vacant_ || is_turned_away_; }
  /// The process that has welcomed this link. 0 if the link is down, or if the peer runs an older release.
  [[nodiscard]] uint64_t process() const { return up_ ? process_ : 0; }

 private:
  using Endpoint = boost::asio::ip::tcp::endpoint;

  Status on_frame(Frame frame) override;
  void on_read_done() override { batch_.hand_over(peer_, context_.handler); }
  void on_closed(const Status& why) override;

  // One dial, in its steps. `dial_` numbers them: what belongs to an older one is ignored.
  void dial();
  void try_next_endpoint();
  void skip_endpoint(const std::string& why);
  void connect_from(size_t candidate);
  void on_connected();
  /// Runs the TLS handshake if the endpoint asks for one, and then greets.
  void secure();
  void greet(net::Stream stream);
  [[nodiscard]] bool is_handshake_slow() const;
  void abandon_handshake();
  [[nodiscard]] bool may_guess() const { return seen_at_ && (is_seen_at_own_url_ || is_url_vacant_); }
  void end_failed_handshake();
  void note_connect_error(const boost::system::error_code& error, const std::string& address);
  void dial_failed(const std::string& why, bool refused);
  void retry_after(Duration delay);
  Duration next_backoff();
  void warn(std::string_view fact, const std::string& reason) const;

  LoopContext& context_;
  const NodeId peer_;
  const Lane lane_;
  Events& events_;
  std::vector<HostPort> endpoints_;
  HostPort endpoint_;  ///< the one that was dialled last
  net::Resolver resolver_;
  boost::asio::ip::tcp::socket socket_;  ///< while connecting
  boost::asio::steady_timer timer_;
  Random random_;
  std::shared_ptr<PeerConnection> connection_;  ///< while greeting or up
  bool takes_answers_ = false;                  ///< as the last hello has said
  MessageBatch batch_;

  uint64_t process_ = 0;
  std::optional<boost::asio::ip::address> seen_at_;  ///< for one dial
  bool is_seen_at_own_url_ = false;
  bool is_url_vacant_ = false;                       ///< the last dial by DNS was refused, or has reached another member
  bool is_turned_away_ = false;                      ///< the last handshake was ended, or needed TLS that this member lacks
  boost::asio::ip::address greeted_from_;            ///< this member's address in the last hello
  bool has_greeted_at_own_url_ = false;
  bool is_guess_ = false;                            ///< the present attempt uses it
  uint64_t dial_ = 0;
  bool closed_ = false;
  bool up_ = false;
  bool waiting_ = true;
  bool resolving_ = false;
  bool connecting_ = false;
  bool handshaking_ = false;             ///< from secure() until the link is up or has failed
  uint64_t slow_handshakes_ = 0;         ///< failures after silence_max, since the link was last up
  uint64_t connect_began_ = 0;           ///< round of LoopContext::now; also of the TLS handshake and of the hello
  size_t next_endpoint_ = 0;             ///< index into endpoints_
  std::vector<Endpoint> candidates_;     ///< the addresses of the endpoint before that
  HandshakeRules tls_;                   ///< of that endpoint
  std::string dial_errors_;
  bool any_refused_ = false;             ///< of this dial
  bool any_other_error_ = false;
  bool was_up_ = false;                  ///< since the last call of on_link_refused()
  int immediate_dials_left_ = 0;         ///< > 0: the link has just broken and we ask whether the process is gone
  size_t failures_ = 0;                  ///< since it was last up
  std::string last_logged_;              ///< a peer that stays away is one line, not one per dial
  uint64_t quiet_until_;                 ///< round of LoopContext::now before which a failed dial is not logged
};

}  // namespace rallypoint::server
