#include "server/transport/cluster_query.h"

#include <boost/asio/connect.hpp>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read.hpp>
#include <boost/asio/write.hpp>

#include <chrono>
#include <deque>

#include "client/net/resolver.h"
#include "client/net/unix_socket.h"
#include "raft/base/option_text.h"
#include "server/transport/address.h"
#include "server/transport/frame_queue.h"
#include "server/transport/frame_reader.h"

namespace rallypoint::server {
namespace {

namespace asio = boost::asio;
using asio::ip::tcp;
using boost::system::error_code;

constexpr size_t kAnswerBytesMax = 1 << 20;
constexpr auto kGiveUpPoll = std::chrono::milliseconds(20);

/// One question, in its steps; each ends in fail() or in an answer.
class Question {
 public:
  Question(asio::io_context& io, const HostPort& endpoint, std::string_view question, const MemberTls& tls)
      : endpoint_(endpoint), io_(io), question_(encode_query(question)) {
    const Result<HandshakeRules> rules = rules_for_dialing(endpoint, tls);
    if (rules.is_ok()) {
      tls_ = *rules;
      connect();
    } else {
      is_connected_ = true;
      fail(rules.status().message());
    }
  }

  Result<Bytes> result() {
    if (answer_) return std::move(*answer_);
    if (why_.empty()) why_ = "no answer in time";
    return {Status(is_connected_ ? Code::kFailedPrecondition : Code::kUnavailable, endpoint_ + ": " + why_)};
  }

 private:
  void fail(std::string why) { why_ = std::move(why); }

  void connect() {
    if (const auto path = option_text::parse_unix_url(without_tls(endpoint_))) return on_connected(net::connect_unix(stream_.socket(), *path));
    const Result<SplitAddress> address = split_address(without_tls(endpoint_));
    if (!address.is_ok()) return fail(address.status().message());
    why_ = "DNS did not answer in time";
    resolver_.resolve(address->host, address->port, [this](const Result<net::Addresses>& found) {
      if (!found.is_ok()) return fail(found.status().message());
      why_.clear();
      asio::async_connect(stream_.socket(), *found, [this](const error_code& error, const tcp::endpoint&) { on_connected(error); });
    });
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
    });
  }

  const HostPort endpoint_;
  HandshakeRules tls_;
  asio::io_context& io_;
  net::Resolver resolver_{io_};
  net::Stream stream_{tcp::socket(io_)};
  FrameReader reader_{kAnswerBytesMax};
  std::string question_;
  std::optional<Bytes> answer_;
  std::string why_;
  bool is_connected_ = false;
};

}  // namespace

std::vector<Result<Bytes>> ask_members(const std::vector<HostPort>& endpoints, std::string_view question, Duration timeout,
                                       const MemberTls& tls, const std::function<bool()>& should_give_up) {
  asio::io_context io(1);
  std::deque<Question> questions;
  for (const HostPort& endpoint : endpoints) questions.emplace_back(io, endpoint, question, tls);
  const auto deadline = std::chrono::steady_clock::now() + std::chrono::microseconds(timeout.us);
  while (!io.stopped() && std::chrono::steady_clock::now() < deadline && !(should_give_up && should_give_up())) io.run_for(kGiveUpPoll);
  std::vector<Result<Bytes>> answers;
  for (Question& asked : questions) answers.push_back(asked.result());
  return answers;
}

}  // namespace rallypoint::server
