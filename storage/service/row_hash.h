// A digest of rows that can be kept along: the sum of one hash per row, so that a row is taken out as it was
// put in, and the order does not matter.
#pragma once

#include <cstdint>
#include <string_view>

namespace rallypoint::service {

/// The hash of a row whose value may grow: FNV-1a over key and value, with the key's length between them;
/// then the finish of splitmix64, as sums need all bits mixed.
class RowHasher {
 public:
  RowHasher(std::string_view key, std::string_view value) {
    append(key);
    state_ = (state_ ^ key.size()) * kPrime;
    append(value);
  }
  void append(std::string_view bytes) {
    uint64_t state = state_;  // The bytes could alias the member, which would then be stored at each step.
    for (const char c : bytes) state = (state ^ static_cast<uint8_t>(c)) * kPrime;
    state_ = state;
  }
  [[nodiscard]] uint64_t hash() const {
    uint64_t mixed = (state_ ^ state_ >> 30) * 0xbf58476d1ce4e5b9;
    mixed = (mixed ^ mixed >> 27) * 0x94d049bb133111eb;
    return mixed ^ mixed >> 31;
  }

 private:
  static constexpr uint64_t kPrime = 0x100000001b3;
  uint64_t state_ = 0xcbf29ce484222325;
};

inline uint64_t row_hash(std::string_view key, std::string_view value) {
  return RowHasher(key, value).hash();
}

}  // namespace rallypoint::service
