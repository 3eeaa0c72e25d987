// RawH2Client: an HTTP/2 client that sends exactly the frames it is told to, valid or not, and notes everything that comes
// back, stream by stream. Of a client's duties it does by itself only what a test can't do without: it acknowledges the
// server's settings and decodes headers. It sends no window updates unless told to.
//
// Blocking, with RawClient's deadline on every read, so a lost answer is a failure and not a hang.
#pragma once

#include <google/protobuf/message_lite.h>
#include <nghttp2/nghttp2.h>

#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "tests/support/raw_client.h"

namespace rallypoint::server {

namespace h2 {

enum Type : uint8_t { kData = 0, kHeaders = 1, kPriority = 2, kReset = 3, kSettings = 4, kPushPromise = 5, kPing = 6, kGoAway = 7, kWindowUpdate = 8, kContinuation = 9 };
enum Flag : uint8_t { kNone = 0, kAck = 1, kEndStream = 1, kEndHeaders = 4, kPadded = 8 };
inline constexpr std::string_view kPreface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
inline constexpr uint32_t kWindowMax = 0x7fffffff;

std::string number32(uint32_t value);
uint32_t to_number32(std::string_view bytes);
/// One frame; the length is the payload's.
std::string frame(uint8_t type, uint8_t flags, int32_t stream, std::string_view payload = {});
std::string setting(uint16_t id, uint32_t value);
/// gRPC's prefix and the message.
std::string message(std::string_view bytes, uint8_t compressed = 0);

using Field = std::pair<std::string, std::string>;

}  // namespace h2

class RawH2Client {
 public:
  /// What came on one stream.
  struct Stream {
    std::vector<h2::Field> head;      ///< of the first HEADERS frame
    std::vector<h2::Field> trailers;  ///< of the second one
    std::string body;
    size_t header_frames = 0;
    bool ended = false;
    std::optional<uint32_t> reset;  ///< the code of an RST_STREAM

    /// Of the trailers, or of the head if there is nothing else; "" = not there.
    [[nodiscard]] std::string field(std::string_view name) const;
    /// -1 = none.
    [[nodiscard]] int status() const;
    [[nodiscard]] std::string text() const { return field("grpc-message"); }
    /// The whole messages in the body.
    [[nodiscard]] std::vector<std::string> messages() const;
  };

  explicit RawH2Client(uint16_t port);
  ~RawH2Client();
  RawH2Client(const RawH2Client&) = delete;
  RawH2Client& operator=(const RawH2Client&) = delete;

  /// Preface and settings. `stream_window`: what each stream may send unasked; the connection's window is as wide as it gets.
  bool greet(uint32_t stream_window = h2::kWindowMax);
  bool send(std::string_view bytes) { return socket_.send(bytes); }
  bool send(uint8_t type, uint8_t flags, int32_t stream, std::string_view payload = {}) { return send(h2::frame(type, flags, stream, payload)); }
  void disconnect() { socket_.disconnect(); }
  void end_sending() { socket_.end_sending(); }

  /// The fields as a header block; the connection's table remembers them.
  std::string block(const std::vector<h2::Field>& fields);
  /// What a gRPC client sends first.
  static std::vector<h2::Field> head(std::string_view path, const std::vector<h2::Field>& more = {});
  int32_t next_stream() { return std::exchange(next_stream_, next_stream_ + 2); }
  /// Opens a stream with these fields and nothing else.
  int32_t open(const std::vector<h2::Field>& fields, bool end = false);
  int32_t open(std::string_view path, const std::vector<h2::Field>& more = {}) { return open(head(path, more)); }
  /// One message on an open stream, in frames of at most 16 KiB.
  void write(int32_t stream, std::string_view message, bool end = false) { write_bytes(stream, h2::message(message), end); }
  void write_bytes(int32_t stream, std::string_view bytes, bool end);
  int32_t call(std::string_view path, const google::protobuf::MessageLite& request, const std::vector<h2::Field>& more = {});
  void reset(int32_t stream, uint32_t code = NGHTTP2_CANCEL) { send(h2::kReset, 0, stream, h2::number32(code)); }
  void allow(int32_t stream, uint32_t bytes) { send(h2::kWindowUpdate, 0, stream, h2::number32(bytes)); }

  /// Takes one frame in; false = the connection or the time has ended.
  bool receive();
  /// Until the server has ended the stream.
  const Stream& wait(int32_t stream);
  /// Until the stream has so many whole messages, or its end.
  std::vector<std::string> wait_messages(int32_t stream, size_t count);
  /// Sends a ping of these eight bytes and waits for its answer: the server lives, and has done with all that was sent before.
  bool alive(std::string_view payload = "barrier!");
  /// Reads on until the connection ends; false = it does not.
  bool wait_closed();

  std::map<int32_t, Stream> streams;
  std::optional<uint32_t> goaway;  ///< its error code
  std::string goaway_text;
  std::map<uint16_t, uint32_t> settings;  ///< the server's
  uint64_t window_updates = 0;            ///< bytes, of the connection as a whole
  size_t pings = 0;                       ///< the server's
  size_t ping_answers = 0;
  std::string ping_answer;  ///< the last one's eight bytes
  bool acknowledge = true;  ///< the server's settings and pings

 private:
  void take(uint8_t type, uint8_t flags, int32_t stream, std::string_view payload);
  std::vector<h2::Field> inflate(std::string_view block);

  RawClient socket_;
  nghttp2_hd_deflater* deflater_ = nullptr;
  nghttp2_hd_inflater* inflater_ = nullptr;
  int32_t next_stream_ = 1;
};

}  // namespace rallypoint::server
