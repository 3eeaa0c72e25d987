#include "server/coordination/transport/peer_connection.h"

#include <sys/socket.h>

#include <array>
#include <cerrno>

#include "client/net/unix_socket.h"
#include "server/coordination/transport/address.h"

namespace rallypoint::server {
namespace {

namespace asio = boost::asio;
using boost::system::error_code;

/// Pieces of one write. Linux takes 1024; half of that on the stack is plenty to amortise a call.
constexpr size_t kPiecesMax = 512;
constexpr size_t kTlsRecordBytes = 16 << 10;
/// After so much was encrypted, the other connections have their turn.
constexpr size_t kTlsTurnBytesMax = 1 << 20;

}  // namespace

void tune_socket(asio::ip::tcp::socket& socket) {
  error_code ignored;
  socket.set_option(asio::ip::tcp::no_delay(true), ignored);
  // Only a second net: silence_max finds a dead link long before the kernel does.
  socket.set_option(asio::socket_base::keep_alive(true), ignored);
  socket.non_blocking(true, ignored);
}

PeerConnection::PeerConnection(LoopContext& context, net::Stream stream, Owner& owner)
    : context_(context),
      stream_(std::move(stream)),
      owner_(&owner),
      queue_(context.options.queue_bytes_max, context.options.queue_frames_max),
      reader_(context.options.hello_bytes_max),
      opened_(context.now),
      last_heard_(context.now),
      last_wrote_(context.now) {
  tune_socket(stream_.socket());
}

void PeerConnection::start() { read(); }

void PeerConnection::established(PeerTraffic& peer) {
  peer_ = &peer;
  reader_.set_body_bytes_max(context_.options.frame_bytes_max);
  last_heard_ = context_.now;
}

std::string PeerConnection::remote() {
  if (auto url = net::unix_url_of(stream_.socket().native_handle())) return *url;
  error_code error;
  const auto endpoint = stream_.socket().remote_endpoint(error);
  return error ? "unknown" : to_text(endpoint);
}

void PeerConnection::read() {
  const std::span<char> space = reader_.space();
  stream_.async_read_some(asio::buffer(space.data(), space.size()),
                          [self = shared_from_this()](const error_code& error, size_t bytes) {
                            self->on_read(error, bytes);
                          });
}

void PeerConnection::on_read(const error_code& error, size_t bytes) {
  if (!is_open()) return;
  if (error) {
    fail(Status::unavailable(error == asio::error::eof ? "closed by the peer" : stream_.describe(error)));
    return;
  }
  last_heard_ = context_.now;
  context_.stats.reads.fetch_add(1, std::memory_order_relaxed);
  context_.stats.received_bytes.fetch_add(bytes, std::memory_order_relaxed);
  if (peer_ != nullptr) peer_->received_bytes.fetch_add(bytes, std::memory_order_relaxed);
  reader_.received(bytes);
  Status status;
  while (is_open() && status.is_ok()) {
    Result<std::optional<Frame>> frame = reader_.next();
    if (!frame.is_ok()) {
      status = frame.status();
    } else if (!frame->has_value()) {
      break;
    } else if ((*frame)->type != FrameType::kKeepAlive) {
      context_.stats.received_frames.fetch_add(1, std::memory_order_relaxed);
      status = owner_->on_frame(std::move(**frame));
    }
  }
  reader_.settle();
  if (!is_open()) return;
  owner_->on_read_done();  // what came before a damaged frame was good
  if (!status.is_ok()) {
    fail(status);
  } else if (is_open()) {
    read();
  }
}

size_t PeerConnection::write_some(error_code& error) {
  std::array<iovec, kPiecesMax> pieces;
  const size_t count = queue_.gather(pieces.data(), pieces.size());
  if (stream_.tls() == nullptr) {
    msghdr header{};
    header.msg_iov = pieces.data();
    header.msg_iovlen = count;
    const ssize_t written = ::sendmsg(stream_.socket().native_handle(), &header, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (written >= 0) return static_cast<size_t>(written);
    error.assign(errno, boost::system::system_category());
    return 0;
  }
  // Each TLS record costs a system call, so the pieces are copied into full ones.
  std::array<char, kTlsRecordBytes> record;
  size_t size = 0;
  for (size_t i = 0; i < count && size < record.size(); ++i)
    size += asio::buffer_copy(asio::buffer(record) + size, asio::buffer(pieces[i].iov_base, pieces[i].iov_len));
  return stream_.write_some(asio::buffer(record, size), error);
}

void PeerConnection::flush() {
  if (!is_open() || waiting_to_write_) return;
  for (size_t turn_bytes = 0; !queue_.empty();) {
    if (stream_.tls() != nullptr && turn_bytes >= kTlsTurnBytesMax) return wait_to_write();
    error_code error;
    const size_t written = write_some(error);
    if (error == asio::error::interrupted) continue;
    if (error == asio::error::would_block) return wait_to_write();
    if (error) return fail(Status::unavailable(stream_.describe(error)));
    turn_bytes += written;
    const size_t frames = queue_.frames();
    queue_.consume(written);
    last_wrote_ = context_.now;
    context_.stats.writes.fetch_add(1, std::memory_order_relaxed);
    context_.stats.sent_bytes.fetch_add(written, std::memory_order_relaxed);
    if (peer_ != nullptr) peer_->sent_bytes.fetch_add(written, std::memory_order_relaxed);
    context_.stats.sent_frames.fetch_add(frames - queue_.frames(), std::memory_order_relaxed);
  }
}

void PeerConnection::wait_to_write() {
  waiting_to_write_ = true;
  stream_.socket().async_wait(asio::ip::tcp::socket::wait_write, [self = shared_from_this()](const error_code& error) {
    self->waiting_to_write_ = false;
    // An error of the socket itself shows at the read or at the next write.
    if (error != asio::error::operation_aborted) self->flush();
  });
}

void PeerConnection::tick() {
  if (!is_open()) return;
  if (peer_ == nullptr) {
    if (context_.now - opened_ > context_.rounds(context_.options.handshake_timeout)) {
      fail(Status(Code::kDeadlineExceeded, "no handshake in time"));
    }
    return;
  }
  if (context_.now - last_heard_ > context_.rounds(context_.options.silence_max)) {
    fail(Status::unavailable("silent for too long"));
    return;
  }
  if (queue_.empty() && context_.now - last_wrote_ >= context_.rounds(context_.options.keepalive_interval)) {
    queue_.append(FrameType::kKeepAlive, {}, {});
    flush();
  }
}

void PeerConnection::close() {
  if (!is_open()) return;
  owner_ = nullptr;
  stream_.close();
}

void PeerConnection::abort() {
  boost::system::error_code ignored;
  stream_.socket().set_option(boost::asio::socket_base::linger(true, 0), ignored);
  close();
}

void PeerConnection::fail(const Status& why) {
  if (!is_open()) return;
  Owner* owner = owner_;
  const auto self = shared_from_this();  // the owner may let go of it
  close();
  owner->on_closed(why);
}

}  // namespace rallypoint::server
