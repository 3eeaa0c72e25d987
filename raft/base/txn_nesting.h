// How deep transactions may be nested, and how to parse their answers.
//
// Protobuf parses 100 levels of messages, and each nested transaction takes two. That limits a request. The
// log and the kept answers hold requests and answers as bytes, so they add no level. But an answer is one
// level deeper than its request, because each of its parts has a header or pairs.
#pragma once

#include <google/protobuf/io/coded_stream.h>
#include <google/protobuf/message_lite.h>

#include <cstdint>
#include <string_view>

namespace rallypoint {

/// With the outermost one. The innermost may still hold transactions that are empty.
inline constexpr int kTxnLevelsMax = 50;

/// Like ParseFromArray(), but it takes the answer to each request that a member accepts.
inline bool parse_answer(std::string_view bytes, google::protobuf::MessageLite& answer) {
  const int size = static_cast<int>(bytes.size());
  if (answer.ParseFromArray(bytes.data(), size)) return true;
  google::protobuf::io::CodedInputStream input(reinterpret_cast<const uint8_t*>(bytes.data()), size);
  input.SetRecursionLimit(2 * kTxnLevelsMax + 1);
  return answer.ParseFromCodedStream(&input) && input.ConsumedEntireMessage();
}

}  // namespace rallypoint
