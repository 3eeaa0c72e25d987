#include "rendezvous/tcpstore/session.h"

#include <gtest/gtest.h>

namespace rallypoint::tcpstore {
namespace {

/// A session whose socket, clock and store are the test.
class SessionRules : public testing::Test, protected Session {
 protected:
  static constexpr char kSetCode = 0, kWaitCode = 5;

  SessionRules() : Session(Dialect::kClassic, {}) {}
  Instant now() const override { return {}; }
  std::optional<Decoder::Got> next(Message& message) override { return decoder_.next(message); }
  void set_input_timer() override { events += expected_ == Expected::kNothing ? "" : "timer "; }
  void ask_store(Message&& message) override { events += begin_call(std::move(message)).keys(0) + " "; }
  void cancel_in_store() override { events += calling_ ? "cancel " : ""; }
  size_t send(std::string_view bytes) override {
    bytes = bytes.substr(0, std::exchange(room, 0));
    sent += bytes;
    return bytes.size();
  }
  void on_end(const std::string& why) override { events += why.empty() ? "end " : "error "; }
  void linger() override { events += "linger "; }

  void receive(char code, std::string_view key) {
    std::string bytes(1, code);
    if (code == kWaitCode) append_number(bytes, 1);
    append_text(bytes, key);
    if (code == kSetCode) append_text(bytes, "value");
    decoder_.put(bytes);
    serve();
  }

  std::string events, sent;
  size_t room = 0;
};

TEST_F(SessionRules, AMessageEndsAWaitButWaitsForAWriteEvenAfterTheInputHasEnded) {
  receive(kWaitCode, "a");
  receive(kSetCode, "b");
  input_ended_ = true;
  receive(kWaitCode, "c");
  EXPECT_EQ(events, "a cancel b ");
  finish_call({});
  serve();
  EXPECT_EQ(events, "a cancel b c cancel end ");
}

TEST_F(SessionRules, MoreBytesDoNotExtendTheTimeOfAMessage) {
  for (int i = 0; i < 3; ++i) {
    decoder_.put({&kWaitCode, 1});
    serve();
  }
  on_input_timeout();
  flush();
  flush();
  EXPECT_EQ(events, "timer error linger ");
}

TEST_F(SessionRules, SentBytesAreFreedThoughTheReaderNeverCatchesUp) {
  std::string all = output_ = "ahead";
  for (char letter = 'a'; letter < 'k'; ++letter) {
    room = kAheadBytesMax / 2;
    output_.append(room, letter);
    all.append(room, letter);
    flush();
    ASSERT_LT(output_.size(), 2 * kAheadBytesMax);
  }
  EXPECT_TRUE(sent.append(unsent()) == all);
}

}  // namespace
}  // namespace rallypoint::tcpstore
