// Connection: one HTTP/2 connection to a member, with gRPC's calls on it. What is begun in one turn of the loop leaves in one
// write. It ends when its socket does, when the server is silent too long, or when nobody needs it; every call on it is told
// once. A silent connection stays open for its heartbeat calls alone (client/channel/call_contact.h).
//
// Touched by the loop's thread only. It keeps itself alive while a socket operation is pending.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>

#include "client/channel.h"
#include "client/net/resolver.h"
#include "client/net/stream.h"
#include "client/channel/route.h"

struct nghttp2_session;

namespace rallypoint::client {

/// Who takes what comes on one stream. It may begin and end streams, drop the connection and go away itself from inside.
class StreamSink {
 public:
  virtual void on_message(std::string_view message) = 0;
  /// The last thing. `answered`: the status is the server's word; else the stream broke, and `executed` tells whether the
  /// server may have begun with it.
  struct End {
    Status status;
    bool answered = false;
    bool executed = true;
    int page_status = 0;  ///< the HTTP status, if a proxy or a web server has answered in the member's place
  };
  virtual void on_end(End end) = 0;
  /// Not null if the stream is a heartbeat, which outlasts silence.
  virtual CallContact* contact() { return nullptr; }

 protected:
  ~StreamSink() = default;
};

class Connection : public std::enable_shared_from_this<Connection> {
 public:
  using Ready = std::function<void(Status)>;
  using Lost = std::function<void(Status)>;
  /// Receives the addresses of the endpoint's name, if the route needs a lookup. It must call connect() or abandon().
  using Found = std::function<void(const net::Addresses&)>;

  /// Dials. `ready` is called once: when the server has answered as one that speaks HTTP/2, with Unauthenticated if TLS has
  /// failed, or with Unavailable. `lost` is called once, after `ready` with OK, when the connection is gone; its streams have been told before.
  static std::shared_ptr<Connection> dial(boost::asio::io_context& loop, Timers& timers, const Route& route, const ChannelOptions& options, Found found, Ready ready, Lost lost);
  ~Connection();
  void connect(const boost::asio::ip::address& address);
  /// Messages name this address beside the endpoint, because several members share its name.
  void show_address(const boost::asio::ip::address& address) { shown_address_ = " at " + address.to_string(); }

  /// Begins a stream; `first` is sent if it is not empty or `ends`, which says that nothing else follows. `timeout` 0 = none.
  /// The id, or 0: the connection can take no more streams. The sink must live until on_end() or reset().
  int32_t open(std::string_view method, const Metadata& metadata, Duration timeout, std::string_view first, bool ends, StreamSink& sink);
  void send(int32_t stream, std::string_view message);
  void finish_sending(int32_t stream);
  /// The sink hears no more.
  void reset(int32_t stream);
  /// No new streams; it closes when the last one ends. `lost` is not called any more.
  void retire();
  /// At once; the streams end with the status.
  void close(const Status& why);
  /// Ends a dial without calling `ready` or `lost`.
  void abandon();

  [[nodiscard]] const Endpoint& endpoint() const { return endpoint_; }
  /// How messages name the member.
  [[nodiscard]] std::string where() const { return endpoint_.text + shown_address_; }
  [[nodiscard]] bool is_open() const { return ready_ && !closed_ && !retired_; }
  /// For the log: empty, " with TLS" or " with TLS (resumed)".
  [[nodiscard]] std::string describe_security() const;
  [[nodiscard]] size_t streams() const { return streams_.size(); }

 private:
  struct Callbacks;
  struct OpenStream;
  Connection(boost::asio::io_context& loop, Timers& timers, const Route& route, const ChannelOptions& options, Ready ready, Lost lost);
  void start(const Route& route, Found found);
  void on_socket_connected(const boost::system::error_code& error);
  void start_tls();
  void connected();
  void on_socket_error(const boost::system::error_code& error);
  void on_goaway(uint32_t code, std::string_view text);
  void start_session();
  void read();
  void flush_later();
  void flush();
  void watch_silence();
  void on_silence(const Status& why);
  void on_ping_answered();
  void take_data(OpenStream& stream, std::string_view bytes);
  /// The end that the stream's header fields tell, if any.
  [[nodiscard]] std::optional<StreamSink::End> told_end(const OpenStream& stream) const;
  void end_stream(int32_t id, StreamSink::End end);

  boost::asio::io_context& loop_;
  Timers& timers_;
  Endpoint endpoint_;
  std::string shown_address_;
  const std::shared_ptr<net::TlsContext> tls_;  ///< null for a plain connection
  const ChannelOptions options_;
  Ready on_ready_;
  Lost on_lost_;
  net::Resolver resolver_;
  net::Stream socket_;
  const std::unique_ptr<Timer> timer_;  ///< dialling, then silence
  nghttp2_session* session_ = nullptr;
  std::unordered_map<int32_t, std::unique_ptr<OpenStream>> streams_;
  std::string writing_;
  std::unique_ptr<char[]> read_buffer_;
  bool has_settings_ = false;  ///< the member's first SETTINGS frame has arrived
  bool ready_ = false;
  bool closed_ = false;
  bool retired_ = false;
  bool flush_posted_ = false;
  bool write_pending_ = false;
  bool watching_ = false;  ///< the timer is the silence's
  bool pinged_ = false;
  Instant heard_at_;     ///< the member has heard us since
  Instant pinged_at_;
  Instant answered_at_;  ///< a piece of an answer came
};

}  // namespace rallypoint::client
