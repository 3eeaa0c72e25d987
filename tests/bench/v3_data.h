// The keys and values of the v3 load. Keys are numbered, and sort by their number.
// Values are random bytes, so that no server gains by compressing them.
// Both are cheap to make, because the load shares its cores with the servers.
#pragma once

#include <cstring>
#include <random>
#include <string>
#include <string_view>

#include "tests/bench/v3_works.h"

namespace rallypoint::bench {

/// The views that it returns are valid until the next call of the same function.
class Data {
 public:
  explicit Data(const Plan& plan)
      : plan_(plan),
        random_(plan.seed),
        key_(plan.prefix + std::string(kDigits, '0')),
        pool_(kPoolBytes + plan.value_bytes, '\0') {
    for (size_t i = 0; i + sizeof(uint64_t) <= pool_.size(); i += sizeof(uint64_t)) {
      const uint64_t word = random_();
      std::memcpy(&pool_[i], &word, sizeof word);
    }
  }
  const std::string& key(uint64_t number) {
    for (size_t i = 1; i <= kDigits; ++i, number /= 10)
      key_[key_.size() - i] = static_cast<char>('0' + number % 10);
    return key_;
  }
  uint64_t below(uint64_t bound) { return random_() % bound; }
  const std::string& random_key() { return key(below(plan_.keys)); }
  std::string_view value() {
    offset_ = (offset_ + plan_.value_bytes + 1) % kPoolBytes;
    return std::string_view(pool_).substr(offset_, plan_.value_bytes);
  }

 private:
  static constexpr size_t kDigits = 10;
  static constexpr size_t kPoolBytes = 1 << 20;  ///< Values repeat after this many bytes.

  const Plan& plan_;
  std::mt19937_64 random_;
  std::string key_;
  std::string pool_;
  size_t offset_ = 0;
};

}  // namespace rallypoint::bench
