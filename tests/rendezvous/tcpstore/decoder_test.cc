#include "rendezvous/tcpstore/decoder.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include "rendezvous/tcpstore/translate.h"

namespace rallypoint::tcpstore {
namespace {

using testing::ElementsAre;
using testing::HasSubstr;
using testing::IsEmpty;
using Got = Decoder::Got;

std::string number(uint64_t value, size_t bytes = 8) {
  std::string out;
  append_number(out, value, bytes);
  return out;
}
std::string text(std::string_view value) { return number(value.size()) + std::string(value); }
std::string op(uint8_t byte) { return std::string(1, static_cast<char>(byte)); }
const std::string kValidate("\0\xCE\xF7\x85\x3C", 5);

/// "SET a=1", "WAIT a,b", "ADD n#5"; "MORE", "UNDECIDED" or "BROKEN" where it stops.
std::string text_of(const Message& message) {
  std::string out = op_name(message.op);
  for (size_t i = 0; i < message.keys.size(); ++i) out += (i == 0 ? " " : ",") + message.keys[i];
  for (const std::string& value : message.values) out += "=" + value;
  if (message.number != 0) out += "#" + std::to_string(message.number);
  return out;
}
std::vector<std::string> all(Decoder& decoder) {
  std::vector<std::string> messages;
  Message message;
  for (;;) {
    switch (decoder.next(message)) {
      case Got::kMessage: messages.push_back(text_of(message)); break;
      case Got::kMore: return messages;
      case Got::kUndecided: messages.emplace_back("UNDECIDED"); return messages;
      case Got::kBroken: messages.push_back("BROKEN"); return messages;
    }
  }
}
std::vector<std::string> decoded(const std::string& bytes, Dialect dialect = Dialect::kAuto) {
  Decoder decoder(dialect);
  decoder.put(bytes);
  return all(decoder);
}

/// Every message of the strict dialect, in order of their numbers.
const std::string kEveryStrict = kValidate + op(1) + text("a") + text("1") + op(2) + text("a") + text("") + text("2") + op(3) + text("") + op(4) + text("n") +
                                 number(static_cast<uint64_t>(-7)) + op(5) + number(2) + text("a") + text("b") + op(6) + number(0) + op(7) + op(8) + text("a") +
                                 op(9) + text("a") + text("x") + op(10) + number(2) + text("a") + text("b") + op(11) + number(2) + text("a") + text("1") +
                                 text("b") + text("2") + op(12) + op(13) + number(1234, 4) + op(14) + text("q") + text("i") + op(15) + text("q") + op(16) +
                                 text("q") + op(17) + op(18) + text("b") + number(3);
const std::vector<std::string> kEveryText{"SET a=1",    "COMPARE_SET a==2", "GET ",         "ADD n#-7",  "CHECK a,b",   "WAIT",      "GETNUMKEYS",
                                          "DELETE_KEY a", "APPEND a=x",     "MULTI_GET a,b", "MULTI_SET a,b=1=2", "CANCEL_WAIT", "PING#1234", "QUEUE_PUSH q=i",
                                          "QUEUE_POP q", "QUEUE_LEN q",     "LIST_KEYS",    "BARRIER b#3"};

TEST(TcpStoreDecoder, ReadsEveryMessageOfNewClients) {
  EXPECT_EQ(decoded(kEveryStrict), kEveryText);
  EXPECT_EQ(decoded(kEveryStrict, Dialect::kStrict), kEveryText);
}

TEST(TcpStoreDecoder, TakesBytesInAnyPieces) {
  for (size_t piece = 1; piece < 9; ++piece) {
    Decoder decoder(Dialect::kAuto);
    std::vector<std::string> got;
    for (size_t at = 0; at < kEveryStrict.size(); at += piece) {
      decoder.put(std::string_view(kEveryStrict).substr(at, piece));
      for (std::string& message : all(decoder)) got.push_back(std::move(message));
    }
    EXPECT_EQ(got, kEveryText) << piece;
    EXPECT_FALSE(decoder.in_message());
  }
  for (size_t split = 0; split <= kEveryStrict.size(); ++split) {
    Decoder decoder(Dialect::kAuto);
    decoder.put(std::string_view(kEveryStrict).substr(0, split));
    std::vector<std::string> got = all(decoder);
    decoder.put(std::string_view(kEveryStrict).substr(split));
    for (std::string& message : all(decoder)) got.push_back(std::move(message));
    ASSERT_EQ(got, kEveryText) << split;
  }
}

TEST(TcpStoreDecoder, PeeksOnlyAtOneWholeReadOfSeveralKeys) {
  const auto peeked = [](const std::string& bytes) -> std::string {
    Decoder decoder(Dialect::kAuto);
    decoder.put(kValidate + op(7));
    all(decoder);
    decoder.put(bytes);
    ReadView view;
    return decoder.peek_list_read(view) ? text_of({view.op, {view.keys.begin(), view.keys.end()}}) : "";
  };
  const std::string keys = number(2) + text("a") + text("bc");
  EXPECT_EQ(peeked(op(6) + keys), "WAIT a,bc");
  EXPECT_EQ(peeked(op(10) + keys), "MULTI_GET a,bc");
  EXPECT_EQ(peeked(op(5) + keys), "") << "CHECK";
  EXPECT_EQ(peeked(op(6) + keys + op(7)), "") << "another message follows";
  EXPECT_EQ(peeked(op(6) + number(1) + text("a")), "");
  EXPECT_EQ(peeked(op(6) + number(2) + text("a") + text(std::string(8193, 'k'))), "");
  for (size_t size = 0; size < keys.size(); ++size) EXPECT_EQ(peeked(op(6) + keys.substr(0, size)), "") << size;
}

TEST(TcpStoreDecoder, ReadsWhatTorch113Sends) {
  // Captured.
  const auto hex = [](std::string_view digits) {
    std::string bytes;
    for (size_t i = 0; i + 1 < digits.size(); i += 2) bytes.push_back(static_cast<char>(std::stoi(std::string(digits.substr(i, 2)), nullptr, 16)));
    return bytes;
  };
  EXPECT_THAT(decoded(hex("030500000000000000696e69742f0100000000000000")), ElementsAre("ADD init/#1"));
  EXPECT_THAT(decoded(hex("0002000000000000002f6b010000000000000076")), ElementsAre("SET /k=v"));
  EXPECT_THAT(decoded(hex("0002000000000000002f650000000000000000")), ElementsAre("SET /e="));
  EXPECT_THAT(decoded(hex("0302000000000000002f6ef9ffffffffffffff")), ElementsAre("ADD /n#-7"));
  EXPECT_THAT(decoded(hex("0103000000000000002f63730000000000000000010000000000000061")), ElementsAre("COMPARE_SET /cs==a"));
  EXPECT_THAT(decoded(hex("04010000000000000003000000000000002f7a7a")), ElementsAre("CHECK /zz"));
  EXPECT_THAT(decoded(hex("050000000000000000")), ElementsAre("WAIT"));
  EXPECT_THAT(decoded(hex("06")), ElementsAre("GETNUMKEYS"));
}

TEST(TcpStoreDecoder, TellsDeleteOfOldClientsFromAppendOfTwoOneBySilence) {
  EXPECT_THAT(decoded(op(7) + text("a")), ElementsAre("DELETE_KEY a"));
  EXPECT_THAT(decoded(op(8) + text("a") + text("x") + op(6)), ElementsAre("APPEND a=x", "GETNUMKEYS"));
  Decoder decoder(Dialect::kAuto);
  decoder.put(op(8) + text("a"));
  EXPECT_THAT(all(decoder), ElementsAre("UNDECIDED"));
  decoder.settle();
  EXPECT_THAT(all(decoder), ElementsAre("DELETE_KEY a"));
  // Half of a value is a value, however long the rest takes.
  decoder.put(op(8) + text("a") + number(2).substr(0, 3));
  EXPECT_THAT(all(decoder), IsEmpty());
  decoder.settle();
  EXPECT_THAT(all(decoder), IsEmpty());
  decoder.put(number(2).substr(3) + "xy");
  EXPECT_THAT(all(decoder), ElementsAre("APPEND a=xy"));
  EXPECT_THAT(decoded(op(8) + text("a"), Dialect::kClassic), ElementsAre("DELETE_KEY a"));
  EXPECT_THAT(decoded(op(8) + text("a") + text("x"), Dialect::kTwoOne), ElementsAre("APPEND a=x"));
  EXPECT_THAT(decoded(op(9) + number(1) + text("a") + op(10) + number(1) + text("a") + text("1") + op(11)), ElementsAre("MULTI_GET a", "MULTI_SET a=1", "CANCEL_WAIT"));
}

TEST(TcpStoreDecoder, RefusesWhatIsNoTcpStore) {
  EXPECT_THAT(decoded("GET / HTTP/1.1\r\n"), ElementsAre("BROKEN"));
  EXPECT_THAT(decoded("\x16\x03\x01"), ElementsAre("BROKEN"));
  EXPECT_THAT(decoded(kValidate + op(0)), ElementsAre("BROKEN"));
  EXPECT_THAT(decoded(kValidate + op(19)), ElementsAre("BROKEN"));
  EXPECT_THAT(decoded(op(3), Dialect::kStrict), ElementsAre("BROKEN"));
  EXPECT_THAT(decoded(kValidate.substr(0, 4) + "xxxxx"), ElementsAre("BROKEN")) << "a key of a gigabyte";
  EXPECT_THAT(decoded(op(9), Dialect::kClassic), ElementsAre("BROKEN"));
}

TEST(TcpStoreDecoder, HoldsItsLimitsBeforeItTakesMemory) {
  DecoderLimits limits;
  limits.message_bytes_max = 20'000'000;
  const auto error = [&](const std::string& bytes) {
    Decoder decoder(Dialect::kAuto, limits);
    decoder.put(kValidate + bytes);
    all(decoder);
    return decoder.error();
  };
  EXPECT_EQ(error(op(3) + text(std::string(8192, 'k'))), "");
  EXPECT_THAT(error(op(3) + number(8193)), HasSubstr("GET: a key of 8193 bytes; at most 8192"));
  EXPECT_EQ(error(op(1) + text("k") + number(8 << 20)), "");
  EXPECT_THAT(error(op(1) + text("k") + number((8 << 20) + 1)), HasSubstr("a value of 8388609 bytes"));
  EXPECT_THAT(error(op(3) + number(uint64_t{1} << 63)), HasSubstr("a key of 9223372036854775808 bytes"));
  EXPECT_EQ(error(op(6) + number(131'072)), "");
  EXPECT_THAT(error(op(6) + number(uint64_t{1} << 40)), HasSubstr("WAIT: 1099511627776 keys; at most 131072"));
  std::string large = op(11) + number(3);
  for (int i = 0; i < 3; ++i) large += text("k") + text(std::string(8 << 20, 'v'));
  EXPECT_THAT(error(large), HasSubstr("MULTI_SET: more than 20000000 bytes in one message"));
}

TEST(TcpStoreTranslate, AnswersAreThoseOfTorchsServer) {
  const auto answer = [](Op op, std::vector<std::string> values, int64_t number = 0, bool found = false) {
    v1::StoreResponse response;
    for (std::string& value : values) response.add_values(std::move(value));
    response.set_number(number);
    response.set_found(found);
    std::string out;
    append_answer(out, op, response);
    return out;
  };
  EXPECT_EQ(answer(Op::kSet, {}), "");
  EXPECT_EQ(answer(Op::kAppend, {}), "");
  EXPECT_EQ(answer(Op::kGet, {""}), number(0)) << "a missing key, or an empty value";
  EXPECT_EQ(answer(Op::kMultiGet, {"a", "bc"}, 0, true), text("a") + text("bc"));
  EXPECT_EQ(answer(Op::kAdd, {"-2"}, -2), number(static_cast<uint64_t>(-2)));
  EXPECT_EQ(answer(Op::kCheck, {}), "\1");
  EXPECT_EQ(answer(Op::kWait, {}, 0, true), std::string(1, '\0'));
  EXPECT_EQ(answer(Op::kDelete, {}, 0, true), number(1));
  EXPECT_EQ(answer(Op::kQueuePop, {"i"}, 3, true), number(3) + text("i"));
  EXPECT_EQ(answer(Op::kQueuePop, {}), number(0));
  EXPECT_EQ(answer(Op::kListKeys, {"a", "b"}), number(2) + text("a") + text("b"));
}

TEST(WaitedValue, TheGetRightBehindAWaitIsAnsweredWithWhatCameAlong) {
  WaitedValue waited;
  std::string out;
  const Instant now{1'000'000};
  const auto wait_for = [&](const std::vector<std::string>& keys) {
    v1::StoreRequest request = to_request({Op::kWait, keys, {}, 0});
    waited.asked(request);
    return request.with_value();
  };
  v1::StoreResponse response;
  response.set_found(true);
  response.add_values("v");
  const Message get{Op::kGet, {"k"}, {}, 0};

  EXPECT_FALSE(waited.answers(get, now, out));
  EXPECT_TRUE(wait_for({"k"}));
  EXPECT_FALSE(waited.answers(get, now, out)) << "not before the wait's answer";
  EXPECT_TRUE(wait_for({"k"}));
  waited.answered(Op::kWait, response, now);
  EXPECT_TRUE(waited.answers(get, now + WaitedValue::kFresh, out));
  EXPECT_EQ(out, text("v"));
  EXPECT_FALSE(waited.answers(get, now, out)) << "once";

  wait_for({"k"});
  waited.answered(Op::kWait, response, now);
  EXPECT_FALSE(waited.answers(get, now + WaitedValue::kFresh + Duration::micros(1), out)) << "it is old";
  wait_for({"k"});
  waited.answered(Op::kWait, response, now);
  EXPECT_FALSE(waited.answers({Op::kGet, {"other"}, {}, 0}, now, out));
  EXPECT_FALSE(waited.answers(get, now, out)) << "something came in between";
  wait_for({"k"});
  response.clear_values();
  waited.answered(Op::kWait, response, now);
  EXPECT_FALSE(waited.answers(get, now, out)) << "a queue, or a long value";
  EXPECT_FALSE(wait_for({"k", "l"}));
}

/// Found with torch 1.13: a survivor of a broken round and a newcomer never met, each looking under its own count.
TEST(TcpStoreTranslate, TheRestartsThatAnAgentHasCountedAreForgotten) {
  v1::StoreRequest request;
  for (const char* key : {"/worker/attempt_0//init", "//worker/attempt_12/a", "/worker/attempt_3/worker/attempt_4/b", "/worker/attempt_/c", "/worker/attempt_5",
                          "/worker/attempt_5x/d", "worker/attempt_5/e", "/other/attempt_5/f", ""})
    request.add_keys(key);
  forget_restarts(request);
  EXPECT_THAT(request.keys(), ElementsAre("/worker/attempt_0//init", "//worker/attempt_0/a", "/worker/attempt_0/worker/attempt_4/b", "/worker/attempt_/c", "/worker/attempt_5",
                                          "/worker/attempt_5x/d", "worker/attempt_5/e", "/other/attempt_5/f", ""));
}

}  // namespace
}  // namespace rallypoint::tcpstore
