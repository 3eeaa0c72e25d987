// Clients that disappear at every point of a call. What a client says is a string of bytes; it is cut off
// after each of them, and a client that has said everything goes after each event that follows. It closes its
// connection, or half of it, or resets it, while answers come before, meanwhile, afterwards, or not until
// everybody has forgotten who asked.
//
// What must hold: nothing is touched that is gone (ASan), no connection stays behind, whoever closes half of
// its connection gets all answers to what it has asked, and the next client is served.
#pragma once

#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdlib>
#include <functional>
#include <random>
#include <string>
#include <string_view>
#include <vector>

#include "tests/support/stepped_member.h"

namespace rallypoint::server {

/// A socket that never waits: the server is on the same thread.
class SteppedClient {
 public:
  explicit SteppedClient(uint16_t port) : socket_(::socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(port);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    EXPECT_EQ(::connect(socket_, reinterpret_cast<sockaddr*>(&address), sizeof address), 0);
    const int on = 1;
    ::setsockopt(socket_, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  }
  ~SteppedClient() { close(); }
  SteppedClient(const SteppedClient&) = delete;
  SteppedClient& operator=(const SteppedClient&) = delete;

  /// Sends what there is room for; the rest stays in `bytes`. False = the server has ended the connection.
  bool send(std::string_view& bytes) {
    while (!bytes.empty()) {
      const ssize_t sent = ::send(socket_, bytes.data(), bytes.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
      if (sent < 0) return errno == EAGAIN;
      bytes.remove_prefix(static_cast<size_t>(sent));
    }
    return true;
  }
  /// Takes what is there. False = there was nothing.
  bool receive() {
    char buffer[65536];
    const ssize_t got = ::recv(socket_, buffer, sizeof buffer, MSG_DONTWAIT);
    if (got > 0) received.append(buffer, static_cast<size_t>(got));
    return got > 0;
  }
  void close() {
    if (socket_ >= 0) ::close(socket_);
    socket_ = -1;
  }
  void close_half() { ::shutdown(socket_, SHUT_WR); }
  void reset() {
    const linger at_once{1, 0};
    ::setsockopt(socket_, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    close();
  }

  std::string received;

 private:
  int socket_;
};

/// What a client says, and what a client that stays hears.
struct Talk {
  const char* name;
  uint16_t port;
  std::string says;
  std::string hears;   ///< somewhere in the answers; "" = nothing is answered
  bool lasts = false;  ///< what is asked has no end, or waits for others: half a close ends it
  size_t news = 0;     ///< so often the watched key changes meanwhile, at once
  size_t news_bytes = 10;
};

class VanishingClients : public testing::Test {
 protected:
  enum class End : uint8_t { kClose, kHalf, kReset };
  enum class Answers : uint8_t { kAtOnce, kMeanwhile, kAfterwards, kMuchLater };

  static HttpLimits limits() {
    HttpLimits limits;
    limits.tick = std::chrono::hours(1);  // no time passes
    limits.ahead_bytes_max = 100;         // so that a connection is often not read
    limits.stream_bytes_max = 2000;       // and its client easily too slow
    return limits;
  }

  /// All ways to go, for each of these. RALLY_SEEDS = how often, each time with other circumstances.
  void let_vanish(const std::vector<Talk>& talks) {
    const char* const seeds = std::getenv("RALLY_SEEDS");
    for (unsigned seed = 0; seed < (seeds == nullptr ? 1u : static_cast<unsigned>(std::atoi(seeds))); ++seed)
      for (const Talk& talk : talks) {
        SCOPED_TRACE(testing::Message() << talk.name << ", seed " << seed);
        random_.seed(seed);
        stay(talk);  // the second time it hears what it will always hear
        const size_t events = stay(talk);
        for (size_t sent = 0; sent < talk.says.size() && !HasFailure(); sent += step_of(talk, sent))
          vanish(talk, sent, pick(4), End(pick(3)), Answers(pick(4)));
        for (size_t event = 0; event <= events; event += events / 40 + 1)
          for (const End end : {End::kClose, End::kHalf, End::kReset})
            for (const Answers answers :
                 {Answers::kAtOnce, Answers::kMeanwhile, Answers::kAfterwards, Answers::kMuchLater})
              if (!HasFailure()) vanish(talk, talk.says.size(), event, end, answers);
      }
  }

  /// Connections of which the tested side knows.
  virtual size_t connections() { return member.connections(); }

  SteppedMember member{limits()};

 private:
  size_t pick(size_t below) { return std::uniform_int_distribution<size_t>(0, below - 1)(random_); }
  /// Every byte, but of long bodies only some.
  static size_t step_of(const Talk& talk, size_t sent) {
    return sent < 400 || talk.says.size() - sent < 20 ? 1 : talk.says.size() / 50 + 1;
  }

  void say(SteppedClient& client, std::string_view bytes) {
    while (client.send(bytes) && !bytes.empty())
      if (!member.step_sockets()) member.step_node();
  }
  void change(const Talk& talk) {
    for (size_t i = 0; i < talk.news; ++i) member.write_watched_key(talk.news_bytes);
  }
  void listen(SteppedClient& client) {
    do {
      while (client.receive()) {
      }
      member.settle();
    } while (client.receive());
  }

  /// Returns how many events of sockets there were, once everything was said.
  size_t stay(const Talk& talk) {
    if (talk.news != 0) member.delete_watched_key();
    SteppedClient client(talk.port);
    say(client, talk.says);
    size_t events = member.settle();
    change(talk);
    events += member.settle();
    listen(client);
    EXPECT_NE(client.received.find(talk.hears), std::string::npos)
        << "it hears '" << client.received.substr(0, 2000) << "'";
    heard_ = length_of(client.received);
    client.close();
    member.settle();
    EXPECT_EQ(connections(), 0u);
    return events;
  }

  void vanish(const Talk& talk, size_t sent, size_t events, End end, Answers answers) {
    SCOPED_TRACE(testing::Message() << "after " << sent << " bytes and " << events << " events, end "
                                    << int(end) << ", answers " << int(answers));
    if (talk.news != 0) member.delete_watched_key();
    member.answers_at_once = answers == Answers::kAtOnce;
    const bool is_news = talk.news != 0 && (sent == talk.says.size() || pick(8) == 0);
    const size_t news_at = is_news ? pick(events + 1) : events + 1;
    SteppedClient client(talk.port);
    const size_t first = sent == 0 ? 0 : pick(sent);  // it comes in two pieces
    say(client, std::string_view(talk.says).substr(0, first));
    for (size_t i = pick(4); i > 0; --i) member.step_sockets();
    say(client, std::string_view(talk.says).substr(first, sent - first));
    for (size_t i = 0; i <= events; ++i) {
      if (i == news_at) change(talk);
      if (answers == Answers::kMeanwhile && pick(3) == 0) member.step_node();
      if (i < events) member.step_sockets();
    }
    if (end == End::kClose)
      client.close();
    else if (end == End::kReset)
      client.reset();
    else
      client.close_half();
    if (answers == Answers::kMuchLater) member.run_sockets();
    member.settle();
    if (end == End::kHalf) {
      listen(client);
      if (sent == talk.says.size() && !talk.lasts &&
          !talk.says.starts_with("PRI")) {  // HTTP/2 knows no half of a connection
        EXPECT_EQ(length_of(client.received), heard_)
            << "it hears '" << client.received.substr(0, 2000) << "'";
      }
      client.close();
      member.settle();
    }
    member.answers_at_once = false;
    EXPECT_EQ(connections(), 0u);
  }

  /// Of HTTP without numbers, which differ from call to call: revisions, times.
  static size_t length_of(std::string_view heard) {
    if (!heard.starts_with("HTTP")) return heard.size();
    // The member sends this line only if the body has not begun to arrive.
    constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";
    if (heard.starts_with(kContinue)) heard.remove_prefix(kContinue.size());
    size_t length = 0;
    for (const char c : heard) length += c < '0' || c > '9' ? 1 : 0;
    return length;
  }

  std::mt19937_64 random_;
  size_t heard_ = 0;  ///< by the client that stayed
};

}  // namespace rallypoint::server
