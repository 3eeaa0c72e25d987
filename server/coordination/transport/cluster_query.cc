#include "server/coordination/transport/cluster_query.h"

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read.hpp>
#include <boost/asio/steady_timer.hpp>
#include <boost/asio/write.hpp>

#include <algorithm>
#include <chrono>
#include <deque>

#include "client/net/resolver.h"
#include "client/net/unix_socket.h"
#include "raft/base/option_text.h"
#include "server/coordination/transport/address.h"
#include "server/coordination/transport/frame_queue.h"
#include "server/coordination/transport/frame_reader.h"

namespace rallypoint::server {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

constexpr size_t kAnswerBytesMax = 1 << 20;
constexpr auto kGiveUpPoll = std::chrono::milliseconds(20);
/// If an address of a name has not answered in this time, the next one is asked too (RFC 8305 5).
constexpr auto kNextAddressAfter = std::chrono::milliseconds(200);

/// Asks at one address. Each step ends in fail() or in an answer, and both call `on_end`.
class QueryAttempt {
 public:
  QueryAttempt(asio::io_context& io, const HandshakeRules& tls, std::string question, std::function<void()> on_end)
      : tls_(tls), stream_(tcp::socket(io)), question_(std::move(question)), on_end_(std::move(on_end)) {}

  void connect(const std::string& unix_path) { on_connected(net::connect_unix(stream_.socket(), unix_path)); }
  void connect(const tcp::endpoint& address) {
    stream_.socket().async_connect(address, [this](const error_code& error) { on_connected(error); });
  }

  [[nodiscard]] bool is_answered() const { return answer_.has_value(); }
  [[nodiscard]] bool is_connected() const { return is_connected_; }
  [[nodiscard]] Result<Bytes> result(const HostPort& endpoint) const {
    if (answer_) return *answer_;
    return {Status(is_connected_ ? Code::kFailedPrecondition : Code::kUnavailable, endpoint + ": " + why_, stream_.failure_reason())};
  }

 private:
  void fail(std::string why) {
    why_ = std::move(why);
    on_end_();
  }

  void on_connected(const error_code& error) {
    if (error) return fail(error.message());
    is_connected_ = true;
    if (!tls_.context) return write();
    stream_.async_handshake(*tls_.context, tls_.host, tls_.port, [this](const error_code& failed) {
      if (failed) return fail("the TLS handshake failed: " + stream_.describe(failed));
      write();
    });
  }

  void write() {
    FrameQueue queue(kAnswerBytesMax, 1);
    queue.append(FrameType::kQuery, question_, {});
    iovec piece;
    queue.gather(&piece, 1);
    question_.assign(static_cast<const char*>(piece.iov_base), piece.iov_len);
    asio::async_write(stream_, asio::buffer(question_), [this](const error_code& error, size_t) {
      if (error) return fail(error.message());
      read();
    });
  }

  void read() {
    const auto space = reader_.space();
    stream_.async_read_some(asio::buffer(space.data(), space.size()), [this](const error_code& error, size_t bytes) {
      if (error) return fail(error == asio::error::eof ? "it hung up; it may require TLS" : stream_.describe(error));
      reader_.received(bytes);
      Result<std::optional<Frame>> frame = reader_.next();
      if (!frame.is_ok()) return fail(frame.status().message());
      if (!frame->has_value() || (*frame)->type == FrameType::kKeepAlive) return read();
      if ((*frame)->type != FrameType::kCluster) return fail("it answered with an unexpected frame");
      answer_ = (*frame)->body;
      on_end_();
    });
  }

  const HandshakeRules& tls_;
  net::Stream stream_;
  FrameReader reader_{kAnswerBytesMax};
  std::string question_;
  std::function<void()> on_end_;
  std::optional<Bytes> answer_;
  std::string why_ = "no answer in time";
  bool is_connected_ = false;
};

/// Asks at the addresses of one endpoint, in their order, until one answers.
class Question {
 public:
  Question(asio::io_context& io, const HostPort& endpoint, std::string_view question, const MemberTls& tls)
      : endpoint_(endpoint), tls_(rules_for_dialing(endpoint, tls)), io_(io), question_(encode_query(question)) {
    if (tls_.is_ok()) resolve();
  }

  [[nodiscard]] bool is_answered() const { return std::ranges::any_of(attempts_, &QueryAttempt::is_answered); }
  [[nodiscard]] Result<Bytes> result() const {
    if (!tls_.is_ok()) return Status::failed_precondition(endpoint_ + ": " + tls_.status().message());
    if (attempts_.empty()) return Status::unavailable(endpoint_ + ": " + why_no_address_);
    const auto progress = [](const QueryAttempt& one) { return std::pair(one.is_answered(), one.is_connected()); };
    return std::ranges::max_element(attempts_, {}, progress)->result(endpoint_);
  }

 private:
  void fail(const Status& status) { why_no_address_ = status.message(); }

  void resolve() {
    if (const auto path = option_text::parse_unix_url(without_tls(endpoint_))) return add_attempt().connect(*path);
    const Result<SplitAddress> address = split_address(without_tls(endpoint_));
    if (!address.is_ok()) return fail(address.status());
    resolver_.resolve(address->host, address->port, [this](const Result<net::Addresses>& found) {
      if (!found.is_ok()) return fail(found.status());
      addresses_ = *found;
      try_next_address();
    });
  }

  QueryAttempt& add_attempt() { return attempts_.emplace_back(io_, *tls_, question_, [this] { try_next_address(); }); }

  void try_next_address() {
    timer_.cancel();
    const size_t next = attempts_.size();
    if (is_answered() || next >= addresses_.size()) return;
    add_attempt().connect(addresses_[next]);
    timer_.expires_after(kNextAddressAfter);
    timer_.async_wait([this](const error_code& cancelled) {
      if (!cancelled) try_next_address();
    });
  }

  const HostPort endpoint_;
  const Result<HandshakeRules> tls_;
  asio::io_context& io_;
  const std::string question_;
  net::Resolver resolver_{io_};
  asio::steady_timer timer_{io_};
  net::Addresses addresses_;
  std::deque<QueryAttempt> attempts_;
  std::string why_no_address_ = "DNS did not answer in time";
};

}  // namespace

std::vector<Result<Bytes>> ask_members(const std::vector<HostPort>& endpoints, std::string_view question, Duration timeout,
                                       const MemberTls& tls, const std::function<bool()>& should_give_up) {
  asio::io_context io(1);
  std::deque<Question> questions;
  for (const HostPort& endpoint : endpoints) questions.emplace_back(io, endpoint, question, tls);
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::microseconds(timeout.us);
  const auto is_done = [&] { return io.stopped() || std::ranges::all_of(questions, &Question::is_answered); };
  while (!is_done() && std::chrono::steady_clock::now() < deadline && !(should_give_up && should_give_up())) io.run_for(kGiveUpPoll);
  std::vector<Result<Bytes>> answers;
  for (Question& asked : questions) answers.push_back(asked.result());
  return answers;
}

}  // namespace rallypoint::server
