#include "tests/bench/v3_peer_client.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <charconv>
#include <deque>
#include <optional>

#include "raft/base/byte_order.h"
#include "raft/base/check.h"
#include "storage/etcd_api/rpc.pb.h"

namespace rallypoint::bench {
namespace {

struct Reply {
  size_t bytes = 0;
  std::string error;
  std::string_view value;
};

class Protocol {
 public:
  virtual ~Protocol() = default;
  virtual void greet(int /*socket*/) {}
  virtual void put(std::string& out, const std::string& key, const std::string& value) = 0;
  virtual void get(std::string& out, const std::string& key) = 0;
  /// Returns the first reply in `in`, if it is complete.
  virtual std::optional<Reply> parse(std::string_view in, bool is_get) = 0;
};

void send_all(int socket, std::string_view bytes) {
  RALLY_CHECK(::send(socket, bytes.data(), bytes.size(), MSG_NOSIGNAL) == std::ssize(bytes));
}

size_t number_at(std::string_view text, size_t offset) {
  size_t number = 0;
  std::from_chars(text.data() + offset, text.data() + text.size(), number);
  return number;
}

class Redis final : public Protocol {
 public:
  void put(std::string& out, const std::string& key, const std::string& value) override {
    out += "*3\r\n$3\r\nSET\r\n";
    append_text(out, key);
    append_text(out, value);
  }
  void get(std::string& out, const std::string& key) override {
    out += "*2\r\n$3\r\nGET\r\n";
    append_text(out, key);
  }
  std::optional<Reply> parse(std::string_view in, bool) override {
    const size_t end = in.find("\r\n");
    if (end == std::string_view::npos) return std::nullopt;
    if (in[0] == '+') return Reply{end + 2};
    if (in[0] != '$' || in[1] == '-') return Reply{end + 2, std::string(in.substr(0, end))};
    const size_t size = number_at(in, 1);
    if (in.size() < end + size + 4) return std::nullopt;
    return Reply{end + size + 4, "", in.substr(end + 2, size)};
  }

 private:
  static void append_text(std::string& out, const std::string& text) {
    out.append("$").append(std::to_string(text.size())).append("\r\n").append(text).append("\r\n");
  }
};

/// Numbers have four bytes. Texts and whole messages start with their length.
class ZooKeeper final : public Protocol {
 public:
  explicit ZooKeeper(bool creates) : creates_(creates) {}

  void greet(int socket) override {
    // The version, the last transaction (8 bytes), the timeout, the session (8 bytes) and its password.
    std::string out;
    append_message(out, 0U, 0U, 0U, kSessionTimeoutMs, 0U, 0U, std::string(16, '\0'));
    send_all(socket, out);
    std::string in(4, '\0');
    RALLY_CHECK(::recv(socket, in.data(), in.size(), MSG_WAITALL) == std::ssize(in));
    in.resize(big_endian_at<uint32_t>(in, 0));
    RALLY_CHECK(::recv(socket, in.data(), in.size(), MSG_WAITALL) == std::ssize(in));
  }
  void put(std::string& out, const std::string& key, const std::string& value) override {
    if (creates_)
      append_message(out, ++last_id_, kCreate, path_of(key), value, 1U, kAllRights, "world", "anyone", 0U);
    else
      append_message(out, ++last_id_, kSetData, path_of(key), value, kAnyVersion);
  }
  void get(std::string& out, const std::string& key) override {
    append_message(out, ++last_id_, kGetData, path_of(key), kNoWatch);
  }
  std::optional<Reply> parse(std::string_view in, bool is_get) override {
    constexpr size_t kErrorAt = 16, kValueAt = 24;
    if (in.size() < 4) return std::nullopt;
    Reply reply{size_t{4} + big_endian_at<uint32_t>(in, 0)};
    if (in.size() < reply.bytes) return std::nullopt;
    if (const auto error = static_cast<int32_t>(big_endian_at<uint32_t>(in, kErrorAt)); error != 0)
      reply.error = "ZooKeeper's error " + std::to_string(error);
    else if (is_get)
      reply.value = in.substr(kValueAt, big_endian_at<uint32_t>(in, kValueAt - 4));
    return reply;
  }

 private:
  static constexpr uint32_t kCreate = 1, kGetData = 4, kSetData = 5;
  static constexpr uint32_t kSessionTimeoutMs = 40'000, kAllRights = 31, kAnyVersion = UINT32_MAX;
  static constexpr char kNoWatch = 0;

  static std::string path_of(std::string key) {
    std::erase(key, '/');
    return '/' + key;
  }
  static void append(std::string& out, char flag) { out += flag; }
  static void append(std::string& out, uint32_t number) { append_big_endian(out, number); }
  static void append(std::string& out, std::string_view text) {
    append(out, static_cast<uint32_t>(text.size()));
    out += text;
  }
  void append_message(std::string& out, const auto&... fields) {
    message_.clear();
    (append(message_, fields), ...);
    append(out, message_);
  }

  const bool creates_;
  uint32_t last_id_ = 0;
  std::string message_;
};

/// It only fills a tree, so it replaces each value by letters, which need no escaping.
class EtcdV2 final : public Protocol {
 public:
  void put(std::string& out, const std::string& key, const std::string& value) override {
    out.append("PUT /v2/keys/").append(key).append("?value=").append(value.size(), 'x');
    out += " HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n";
  }
  void get(std::string&, const std::string&) override { RALLY_CHECK(false); }
  std::optional<Reply> parse(std::string_view in, bool) override {
    constexpr std::string_view kLength = "Content-Length: ";
    const size_t end = in.find("\r\n\r\n");
    if (end == std::string_view::npos) return std::nullopt;
    RALLY_CHECK(in.find(kLength) < end);
    const size_t bytes = end + 4 + number_at(in, in.find(kLength) + kLength.size());
    if (in.size() < bytes) return std::nullopt;
    return Reply{bytes, in.starts_with("HTTP/1.1 20") ? "" : std::string(in.substr(0, bytes))};
  }
};

int connect_to(const std::string& endpoint) {
  const size_t colon = endpoint.rfind(':');
  const addrinfo hints{.ai_socktype = SOCK_STREAM};
  addrinfo* found = nullptr;
  RALLY_CHECK(::getaddrinfo(endpoint.substr(0, colon).c_str(), endpoint.substr(colon + 1).c_str(), &hints,
                            &found) == 0);
  const int socket = ::socket(found->ai_family, SOCK_STREAM, 0), on = 1;
  RALLY_CHECK(::connect(socket, found->ai_addr, found->ai_addrlen) == 0);
  ::freeaddrinfo(found);
  ::setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  return socket;
}

/// All three protocols answer in the order of the requests. Writes may block: either the requests or the
/// replies are small, so the two sides never wait for each other.
class PeerClient final : public Client {
 public:
  PeerClient(const std::vector<std::string>& endpoints, size_t connections,
             std::unique_ptr<Protocol> protocol, bool packs)
      : protocol_(std::move(protocol)), packs_(packs), links_(connections) {
    for (size_t i = 0; i < connections; ++i) {
      links_[i].socket = connect_to(endpoints[i % endpoints.size()]);
      protocol_->greet(links_[i].socket);
      epoll_event event{EPOLLIN, {&links_[i]}};
      RALLY_CHECK(::epoll_ctl(epoll_, EPOLL_CTL_ADD, links_[i].socket, &event) == 0);
    }
    etcdserverpb::PutResponse put;
    put.mutable_header()->set_revision(2);
    put_response_ = put.SerializeAsString();
    range_response_.add_kvs();
  }
  ~PeerClient() override {
    for (const Link& link : links_) ::close(link.socket);
    ::close(epoll_);
  }

  void call(size_t connection, const std::string&, const google::protobuf::MessageLite& request,
            Receiver& receiver) override {
    Link& link = links_[connection % links_.size()];
    const auto* put = dynamic_cast<const etcdserverpb::PutRequest*>(&request);
    if (put != nullptr)
      protocol_->put(link.out, put->key(), put->value());
    else
      protocol_->get(link.out, dynamic_cast<const etcdserverpb::RangeRequest&>(request).key());
    link.waiting.push_back({&receiver, put == nullptr});
    if (!packs_) flush(link);
  }
  std::unique_ptr<Stream> open(size_t, const std::string&, Receiver&) override { return nullptr; }
  bool turn(std::chrono::milliseconds patience) override {
    for (Link& link : links_) flush(link);
    std::array<epoll_event, 64> events{};
    const int count = ::epoll_wait(epoll_, events.data(), events.size(), static_cast<int>(patience.count()));
    for (int i = 0; i < count; ++i) receive(*static_cast<Link*>(events[i].data.ptr));
    return count != 0;
  }

 private:
  struct Waiting {
    Receiver* receiver;
    bool is_get;
  };
  struct Link {
    int socket = -1;
    std::string in, out;
    std::deque<Waiting> waiting;
  };

  static void flush(Link& link) {
    if (!link.out.empty()) send_all(link.socket, link.out);
    link.out.clear();
  }
  void receive(Link& link) {
    const ssize_t received = ::recv(link.socket, buffer_.data(), buffer_.size(), 0);
    RALLY_CHECK(received > 0);
    link.in.append(buffer_.data(), static_cast<size_t>(received));
    std::string_view rest = link.in;
    while (!link.waiting.empty()) {
      const Waiting call = link.waiting.front();
      const auto reply = protocol_->parse(rest, call.is_get);
      if (!reply) break;
      rest.remove_prefix(reply->bytes);
      link.waiting.pop_front();
      if (!reply->error.empty()) {
        call.receiver->on_failure(reply->error);
      } else if (call.is_get) {
        range_response_.mutable_kvs(0)->mutable_value()->assign(reply->value);
        call.receiver->on_message(range_response_.SerializeAsString());
      } else {
        call.receiver->on_message(put_response_);
      }
    }
    link.in.erase(0, link.in.size() - rest.size());
    flush(link);
  }

  const std::unique_ptr<Protocol> protocol_;
  const bool packs_;
  const int epoll_ = ::epoll_create1(0);
  std::vector<Link> links_;
  std::array<char, 64 << 10> buffer_{};
  std::string put_response_;
  etcdserverpb::RangeResponse range_response_;
};

}  // namespace

std::unique_ptr<Client> make_peer_client(const std::vector<std::string>& endpoints, size_t connections,
                                         const PeerOptions& options) {
  std::unique_ptr<Protocol> protocol;
  if (options.protocol == "redis") protocol = std::make_unique<Redis>();
  if (options.protocol == "zookeeper") protocol = std::make_unique<ZooKeeper>(options.creates);
  if (options.protocol == "v2") protocol = std::make_unique<EtcdV2>();
  if (!protocol) return nullptr;
  return std::make_unique<PeerClient>(endpoints, connections, std::move(protocol), options.packs);
}

}  // namespace rallypoint::bench
