#include "raft/base/keyed_hash.h"

#include <bit>
#include <cstring>

namespace rallypoint {
namespace {

constinit std::array<uint64_t, 2> hash_secret{};

struct SipState {
  void mix() {
    a += b;
    c += d;
    b = std::rotl(b, 13) ^ a;
    d = std::rotl(d, 16) ^ c;
    a = std::rotl(a, 32) + d;
    c += b;
    b = std::rotl(b, 17) ^ c;
    d = std::rotl(d, 21) ^ a;
    c = std::rotl(c, 32);
  }
  void take(uint64_t word) {
    d ^= word;
    mix();
    a ^= word;
  }

  uint64_t a = hash_secret[0] ^ 0x736f6d6570736575;
  uint64_t b = hash_secret[1] ^ 0x646f72616e646f6d;
  uint64_t c = hash_secret[0] ^ 0x6c7967656e657261;
  uint64_t d = hash_secret[1] ^ 0x7465646279746573;
};

}  // namespace

void set_hash_secret(std::array<uint64_t, 2> secret) {
  hash_secret = secret;
}

uint64_t keyed_hash(std::string_view bytes) {
  SipState state;
  uint64_t last = uint64_t{bytes.size()} << 56;
  for (uint64_t word = 0; bytes.size() >= sizeof word; bytes.remove_prefix(sizeof word)) {
    std::memcpy(&word, bytes.data(), sizeof word);
    state.take(word);
  }
  for (size_t i = 0; i < bytes.size(); ++i) last |= uint64_t{static_cast<uint8_t>(bytes[i])} << (8 * i);
  state.take(last);
  state.c ^= 0xff;
  for (int i = 0; i < 3; ++i) state.mix();
  return state.a ^ state.b ^ state.c ^ state.d;
}

}  // namespace rallypoint
