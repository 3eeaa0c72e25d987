#include "tests/bench/rendezvous_nodes.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <cstring>

#include "raft/base/check.h"

namespace rallypoint::bench {
namespace {

constexpr size_t kFrameMax = 16384;
constexpr uint32_t kWindowMax = 0x7fffffff;

void append32(std::string& out, uint32_t value) {
  for (const int shift : {24, 16, 8, 0}) out.push_back(static_cast<char>(value >> shift));
}
uint32_t read32(std::string_view bytes) {
  const auto* at = reinterpret_cast<const uint8_t*>(bytes.data());
  return uint32_t{at[0]} << 24 | uint32_t{at[1]} << 16 | uint32_t{at[2]} << 8 | at[3];
}
void append_frame(std::string& out, uint8_t type, uint8_t flags, int32_t stream, std::string_view payload) {
  append32(out, static_cast<uint32_t>(payload.size()) << 8 | type);
  out.push_back(static_cast<char>(flags));
  append32(out, static_cast<uint32_t>(stream));
  out += payload;
}
void append_setting(std::string& out, uint16_t id, uint32_t value) {
  out.push_back(static_cast<char>(id >> 8));
  out.push_back(static_cast<char>(id));
  append32(out, value);
}

/// HPACK without tables: indexed fields of the static one, and literals that are not indexed (RFC 7541, 6.1 and 6.2.2).
std::string header_block(std::string_view path) {
  const auto literal = [](std::string& out, std::string_view prefix, std::string_view value) {
    RALLY_CHECK(value.size() < 127);
    out += prefix;
    out.push_back(static_cast<char>(value.size()));
    out += value;
  };
  using namespace std::string_view_literals;
  std::string block = "\x83\x86";  // :method POST, :scheme http
  literal(block, "\x04"sv, path);
  literal(block, "\x01"sv, "localhost");                 // :authority
  literal(block, "\x0f\x10"sv, "application/grpc");      // content-type
  literal(block, "\x00\x02te"sv, "trailers");
  return block;
}

}  // namespace

Nodes::Nodes(std::vector<uint16_t> ports, size_t count, std::shared_ptr<net::TlsContext> tls)
    : ports_(std::move(ports)), nodes_(count), tls_(std::move(tls)), epoll_(epoll_create1(EPOLL_CLOEXEC)) {
  RALLY_CHECK(nghttp2_hd_inflate_new(&inflater_) == 0);
  RALLY_CHECK(nghttp2_hd_inflate_change_table_size(inflater_, 0) == 0);
}

Nodes::~Nodes() {
  for (Node& node : nodes_)
    if (node.fd >= 0) ::close(node.fd);
  ::close(epoll_);
  nghttp2_hd_inflate_del(inflater_);
}

void Nodes::open(size_t index) {
  std::string greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", settings, window;
  append_setting(settings, NGHTTP2_SETTINGS_HEADER_TABLE_SIZE, 0);
  append_setting(settings, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, kWindowMax);
  append_frame(greeting, NGHTTP2_SETTINGS, 0, 0, settings);
  append32(window, kWindowMax - 65535);
  append_frame(greeting, NGHTTP2_WINDOW_UPDATE, 0, 0, window);
  Node& node = nodes_[index];
  node.fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  RALLY_CHECK(node.fd >= 0, "errno", errno, "of node", index);
  const int on = 1;
  setsockopt(node.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  sockaddr_in address{};
  address.sin_family = AF_INET;
  address.sin_port = htons(ports_[index % ports_.size()]);
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  RALLY_CHECK(::connect(node.fd, reinterpret_cast<sockaddr*>(&address), sizeof address) == 0 || errno == EINPROGRESS, "errno", errno);
  node.output = greeting;
  node.handshaking = tls_ != nullptr;
  if (tls_) node.tls = std::make_unique<net::TlsStream>(*tls_, node.fd, "127.0.0.1");
  node.write_waiting = true;
  epoll_event event{EPOLLIN | EPOLLOUT, {.u64 = index}};
  RALLY_CHECK(epoll_ctl(epoll_, EPOLL_CTL_ADD, node.fd, &event) == 0);
}

bool Nodes::connect(int seconds, size_t window_nodes) {
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::seconds(seconds);
  size_t begun = 0;
  while (greeted_ < nodes_.size()) {
    // Not more at once than a listening socket queues.
    for (; begun < nodes_.size() && begun < greeted_ + window_nodes; ++begun) open(begun);
    if (std::chrono::steady_clock::now() > deadline) return false;
    turn(100);
  }
  return true;
}

void Nodes::move_to(uint16_t port) {
  for (size_t index = 0; index < nodes_.size(); ++index) close(index);
  ports_ = {port};
  greeted_ = 0;
}

void Nodes::handshake(size_t index) {
  using Progress = net::TlsStream::Progress;
  Node& node = nodes_[index];
  const Progress progress = node.tls->handshake();
  RALLY_CHECK(node.tls->failure().empty(), "node", index, "TLS", node.tls->failure());
  if (progress == Progress::kFailed) return dropped(index, strerror(errno));
  node.handshaking = progress != Progress::kDone;
  if (node.handshaking) watch(index, progress == Progress::kWantsWrite);
  else flush(index);
}

void Nodes::watch(size_t index, bool write) {
  Node& node = nodes_[index];
  if (node.write_waiting == write) return;
  node.write_waiting = write;
  epoll_event event{EPOLLIN | (write ? EPOLLOUT : 0U), {.u64 = index}};
  RALLY_CHECK(epoll_ctl(epoll_, EPOLL_CTL_MOD, node.fd, &event) == 0);
}

void Nodes::flush(size_t index) {
  Node& node = nodes_[index];
  while (!node.output.empty()) {
    const ssize_t sent = node.tls ? node.tls->send(node.output.data(), node.output.size())
                                  : send(node.fd, node.output.data(), node.output.size(), MSG_NOSIGNAL);
    if (sent < 0 && errno == EAGAIN) return watch(index, true);
    if (sent < 0) return dropped(index, strerror(errno));
    node.output.erase(0, static_cast<size_t>(sent));
  }
  watch(index, false);
}

void Nodes::call(size_t index, std::string_view path, const google::protobuf::MessageLite& request, uint64_t tag) {
  Node& node = nodes_[index];
  RALLY_CHECK(node.fd >= 0, "a call of a closed node", index);
  static std::string known_path, block;
  if (known_path != path) known_path = path, block = header_block(path);
  const int32_t stream = node.next_stream;
  node.next_stream += 2;
  append_frame(node.output, NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS, stream, block);
  std::string message(1, '\0');
  append32(message, static_cast<uint32_t>(request.ByteSizeLong()));
  request.AppendToString(&message);
  std::string_view rest = message;
  do {
    const std::string_view part = rest.substr(0, kFrameMax);
    rest.remove_prefix(part.size());
    append_frame(node.output, NGHTTP2_DATA, rest.empty() ? NGHTTP2_FLAG_END_STREAM : 0, stream, part);
  } while (!rest.empty());
  node.calls.push_back({stream, tag, {}});
  ++requests_;
  flush(index);
}

void Nodes::ping(size_t index) {
  append_frame(nodes_[index].output, NGHTTP2_PING, 0, 0, "keepaliv");
  flush(index);
}

void Nodes::close(size_t index) {
  Node& node = nodes_[index];
  if (node.fd >= 0) ::close(node.fd);
  node = {};
}

bool Nodes::turn(int patience_ms) {
  epoll_event events[512];
  const int count = epoll_wait(epoll_, events, 512, patience_ms);
  for (int i = 0; i < count; ++i) {
    const size_t index = events[i].data.u64;
    if (nodes_[index].fd < 0) continue;
    if (nodes_[index].handshaking) {
      handshake(index);
      continue;
    }
    if ((events[i].events & EPOLLOUT) != 0) flush(index);
    if (nodes_[index].fd >= 0 && (events[i].events & ~uint32_t{EPOLLOUT}) != 0) read(index);
  }
  return count > 0;
}

void Nodes::read(size_t index) {
  static char buffer[256 << 10];
  const int fd = nodes_[index].fd;
  const ssize_t got = nodes_[index].tls ? nodes_[index].tls->receive(buffer, sizeof buffer) : recv(fd, buffer, sizeof buffer, 0);
  if (got < 0 && errno == EAGAIN) return;
  if (got <= 0) return dropped(index, got == 0 ? "the server closed the connection" : strerror(errno));
  Node& node = nodes_[index];
  std::string kept = std::move(node.input);  // a handler may call again meanwhile
  node.input.clear();
  std::string_view bytes(buffer, static_cast<size_t>(got));
  if (!kept.empty()) bytes = kept.append(bytes);
  while (bytes.size() >= 9) {
    const size_t length = read32(bytes) >> 8;
    if (bytes.size() < 9 + length) break;
    frame(index, static_cast<uint8_t>(bytes[3]), static_cast<uint8_t>(bytes[4]), static_cast<int32_t>(read32(bytes.substr(5))), bytes.substr(9, length));
    if (nodes_[index].fd != fd) return;  // closed by a handler
    bytes.remove_prefix(9 + length);
  }
  nodes_[index].input.assign(bytes);
  if (!nodes_[index].output.empty() && !nodes_[index].write_waiting) flush(index);
}

void Nodes::frame(size_t index, uint8_t type, uint8_t flags, int32_t stream, std::string_view payload) {
  Node& node = nodes_[index];
  switch (type) {
    case NGHTTP2_SETTINGS:
      if ((flags & NGHTTP2_FLAG_ACK) != 0) return;
      append_frame(node.output, NGHTTP2_SETTINGS, NGHTTP2_FLAG_ACK, 0, {});
      if (!std::exchange(node.greeted, true)) ++greeted_;
      return;
    case NGHTTP2_PING:
      if ((flags & NGHTTP2_FLAG_ACK) == 0) append_frame(node.output, NGHTTP2_PING, NGHTTP2_FLAG_ACK, 0, payload);
      return;
    case NGHTTP2_DATA:
      for (Call& call : node.calls)
        if (call.stream == stream) call.body += payload;
      return;
    case NGHTTP2_HEADERS:
      RALLY_CHECK((flags & NGHTTP2_FLAG_END_HEADERS) != 0 && (flags & (NGHTTP2_FLAG_PADDED | NGHTTP2_FLAG_PRIORITY)) == 0);
      return headers(index, stream, (flags & NGHTTP2_FLAG_END_STREAM) != 0, payload);
    case NGHTTP2_RST_STREAM: return finish(index, stream, "the server reset the call");
    case NGHTTP2_GOAWAY: return dropped(index, "the server said goodbye");
    default: return;
  }
}

void Nodes::headers(size_t index, int32_t stream, bool end, std::string_view block) {
  std::string status, text;
  auto* at = reinterpret_cast<const uint8_t*>(block.data());
  size_t left = block.size();
  for (;;) {
    nghttp2_nv field;
    int inflate_flags = 0;
    const ssize_t used = nghttp2_hd_inflate_hd2(inflater_, &field, &inflate_flags, at, left, 1);
    RALLY_CHECK(used >= 0, "a header block that cannot be read", used);
    at += used;
    left -= static_cast<size_t>(used);
    if ((inflate_flags & NGHTTP2_HD_INFLATE_EMIT) != 0) {
      const std::string_view name(reinterpret_cast<const char*>(field.name), field.namelen);
      if (name == "grpc-status") status.assign(reinterpret_cast<const char*>(field.value), field.valuelen);
      if (name == "grpc-message") text.assign(reinterpret_cast<const char*>(field.value), field.valuelen);
    }
    if ((inflate_flags & NGHTTP2_HD_INFLATE_FINAL) != 0) break;
  }
  nghttp2_hd_inflate_end_headers(inflater_);
  if (end) finish(index, stream, status == "0" ? "" : "status " + status + ": " + text);
}

void Nodes::finish(size_t index, int32_t stream, const std::string& failure) {
  Node& node = nodes_[index];
  for (size_t i = 0; i < node.calls.size(); ++i) {
    if (node.calls[i].stream != stream) continue;
    const Call call = std::move(node.calls[i]);
    node.calls.erase(node.calls.begin() + static_cast<ptrdiff_t>(i));
    const bool whole = call.body.size() >= 5 && call.body.size() == 5 + size_t{read32(std::string_view(call.body).substr(1))};
    const std::string why = failure.empty() && !whole ? "an answer without a message" : failure;
    return on_answer_(index, call.tag, why, why.empty() ? std::string_view(call.body).substr(5) : std::string_view());
  }
}

void Nodes::dropped(size_t index, const std::string& why) {
  const auto calls = std::move(nodes_[index].calls);
  const bool was_connecting = tls_ && !nodes_[index].greeted;
  close(index);
  if (was_connecting) return open(index);  // A crowded member ends slow handshakes, and real agents try again too.
  RALLY_CHECK(on_answer_ != nullptr, "node", index, "ended", why);
  for (const Call& call : calls) on_answer_(index, call.tag, why, {});
}

}  // namespace rallypoint::bench
