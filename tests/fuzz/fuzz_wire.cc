// Any bytes as each thing that members send each other: the decoders are total, and what they take can be written and read again,
// equal. Input: one byte for the decoder, then the message. What the node makes of those that are protobuf: fuzz_v3_request.
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "raft/base/check.h"
#include "raft/base/crc32c.h"
#include "raft/membership.h"
#include "raft/wire.h"
#include "server/state/entry.h"
#include "server/coordination/transport/frame.h"
#include "server/coordination/transport/frame_reader.h"
#include "tests/fuzz/parsers.h"
#include "tests/fuzz/targets.h"

namespace rallypoint::fuzz::wire_target {
namespace {

void raft_message(const Bytes& bytes) {
  const auto message = raft::decode(bytes);
  if (!message.is_ok()) return;
  std::string again;
  std::vector<Bytes> payloads;
  raft::encode(message.value(), again, payloads);
  for (const Bytes& payload : payloads) again.append(payload.view());
  const auto decoded = raft::decode(Bytes(std::move(again)));
  RALLY_CHECK(decoded.is_ok(), "status", decoded.status());
  RALLY_CHECK(decoded.value() == message.value());
}

void membership(const Bytes& bytes) {
  if (const auto members = raft::decode_membership(bytes); members.is_ok())
    RALLY_CHECK(raft::decode_membership(raft::encode_membership(*members)).value() == *members);
}

void forwarded_commands(const Bytes& bytes) {
  if (const auto commands = server::decode_commands(bytes); commands.is_ok())
    RALLY_CHECK(server::decode_commands(server::encode_commands(*commands)).value() == *commands);
}

void greeting(const Bytes& bytes) {
  if (const auto hello = server::decode_hello(bytes.view()); hello.is_ok())
    RALLY_CHECK(server::decode_hello(server::encode_hello(*hello)).value() == *hello);
  (void)server::decode_welcome(bytes.view());
  (void)server::decode_reject(bytes.view());
  (void)server::decode_query(bytes.view());
  if (bytes.size() >= 12) (void)server::get_frame_head(bytes.view().substr(0, 12), 1 << 20);
}

void entry(const Bytes& bytes) { (void)server::decode_entry(bytes); }

/// The first part is the size of the reads. Each further one becomes a sound frame, except for the last, which follows as it is.
void frames(const Bytes& bytes) {
  const auto parts = fuzz::parts_of(bytes.view(), 2);
  std::string stream;
  for (size_t i = 1; i + 1 < parts.size(); ++i) {
    const auto length = static_cast<uint32_t>(parts[i].size());
    server::put_frame_head({length, crc32c(server::frame_crc_seed(server::FrameType::kRaft, length), parts[i]), server::FrameType::kRaft}, stream);
    stream += parts[i];
  }
  stream += parts.back();
  server::FrameReader reader(1 << 20);
  std::vector<Bytes> bodies;
  bool is_broken = false;
  for (std::string_view rest = stream; !rest.empty() && !is_broken; reader.settle()) {
    const std::span<char> space = reader.space();
    const size_t count = rest.copy(space.data(), std::min(space.size(), 1 + parts[0].size()));
    rest.remove_prefix(count);
    reader.received(count);
    auto frame = reader.next();
    for (; frame.is_ok() && *frame; frame = reader.next()) bodies.push_back((*frame)->body);
    is_broken = !frame.is_ok();
  }
  for (size_t i = 1; i + 1 < parts.size(); ++i) RALLY_CHECK(bodies.at(i - 1).view() == parts[i]);
}

}  // namespace

int test_input(const uint8_t* data, size_t size) {
  if (size == 0) return 0;
  constexpr void (*kDecoders[])(const Bytes&) = {raft_message, membership, forwarded_commands, greeting, entry, frames};
  kDecoders[data[0] % std::size(kDecoders)](Bytes::copy_of({reinterpret_cast<const char*>(data) + 1, size - 1}));
  return 0;
}

const Target kTarget("wire", test_input);

}  // namespace rallypoint::fuzz::wire_target
