#include "server/clients/rpc/http1_parser.h"

#include <gtest/gtest.h>

#include <array>
#include <random>

namespace rallypoint::server {
namespace {

const std::string kChunkedHead = "PUT /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";

struct ParsedPieces {
  bool is_done = false;
  boost::beast::error_code error;
  size_t taken = 0;  ///< The bytes that had arrived when the parser ended.
  std::string body;
};

/// Gives the parser the bytes in pieces of this size, as a session does.
ParsedPieces parse_in_pieces(std::string_view bytes, size_t piece, const HttpLimits& limits = {}) {
  Http1Request request;
  Http1Parser parser(request, limits);
  ParsedPieces parsed;
  for (size_t used = 0; parsed.taken < bytes.size() && !parser.is_done() && !parsed.error;) {
    parsed.taken = std::min(parsed.taken + piece, bytes.size());
    used += parser.take({bytes.data() + used, parsed.taken - used}, parsed.error);
    if (parsed.error == boost::beast::http::error::need_more) parsed.error = {};
  }
  parsed.is_done = parser.is_done();
  parsed.body = request.body;
  return parsed;
}

TEST(Http1Parser, AChunkedBodyMayArriveInAnyPieces) {
  for (const auto& [chunks, body] : {std::pair{"0\r\n\r\n", ""},
                                     {"1\r\na\r\n0\r\n\r\n", "a"},
                                     {"2;x=y\r\nab\r\n0\r\nX: y\r\n\r\n", "ab"}}) {
    const std::string request = kChunkedHead + chunks;
    for (size_t piece = 1; piece <= request.size(); ++piece) {
      const ParsedPieces parsed = parse_in_pieces(request, piece);
      EXPECT_TRUE(parsed.is_done && parsed.body == body) << chunks << " in pieces of " << piece;
    }
  }
}

TEST(Http1Parser, TheLimitCountsHeadersThatArriveLineByLine) {
  std::string request = "GET / HTTP/1.1\r\n";
  const size_t line_bytes = request.size();
  for (int i = 0; i < 100; ++i) request += "X: aaaaaaaaaaa\r\n";
  const ParsedPieces parsed = parse_in_pieces(request, line_bytes, {.header_bytes_max = 1000});
  EXPECT_EQ(parsed.error, boost::beast::http::error::header_limit);
  EXPECT_LE(parsed.taken, 1000 + line_bytes);
}

TEST(Http1Parser, EveryEndlessInputEndsTheRequest) {
  constexpr auto kParts =
      std::to_array<std::string_view>({"\r\n", "\r\n", "\r", "\n", "0", "0\r\n", "1\r\n", "a", ";", "=", "\"",
                                       " ", "X:", "X: y\r\n", "1\r\na\r\n"});
  const HttpLimits limits{.header_bytes_max = 200, .body_bytes_max = 20};
  std::mt19937 dice(1);
  for (int trial = 0; trial < 3000; ++trial) {
    std::string request =
        kChunkedHead.substr(0, dice() % 4 == 0 ? dice() % kChunkedHead.size() : std::string::npos);
    for (size_t parts = dice() % 6; parts > 0; --parts) request += kParts[dice() % kParts.size()];
    const std::string_view repeated = kParts[dice() % kParts.size()];
    while (request.size() < 1000) request += repeated;
    const ParsedPieces parsed = parse_in_pieces(request, 1 + dice() % 20, limits);
    ASSERT_TRUE(parsed.is_done || parsed.error) << request.substr(0, 120);
  }
}

}  // namespace
}  // namespace rallypoint::server
