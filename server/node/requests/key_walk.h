// KeyWalk: visits the keys with a prefix that a user may read, in slices, in the v3 keyspace or the v2 tree.
//
// It reads no values, and holds only its position between slices. The keys of one directory follow each other
// in both stores. v3 orders whole keys by their bytes, and v2 orders the names in each directory. Pure.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "server/state/state_machine.h"

namespace rallypoint::server {

struct WalkedKey {
  std::string_view key;
  /// kDeleted is a v3 key with only old revisions. kDirectory is one of v2; its key ends without a slash.
  enum class Kind : uint8_t { kKey, kDeleted, kDirectory } kind = Kind::kKey;
  uint64_t bytes = 0;
  uint64_t old_revisions = 0, old_bytes = 0;  ///< only after KeyWalk::measure_history()
  int64_t create_revision = 0, mod_revision = 0, version = 0, lease = 0;
  std::optional<Instant> deadline;  ///< v2
};

/// What a key belongs to, directly below a prefix. The name of a directory is without its last slash.
struct KeyChild {
  std::string_view name;
  bool is_directory = false;

  /// As the API writes it.
  [[nodiscard]] std::string key() const { return std::string(name).append(is_directory ? "/" : ""); }
  [[nodiscard]] bool has_key(std::string_view key) const {
    return key.size() == name.size() + is_directory && key.starts_with(name) &&
           (!is_directory || key.back() == '/');
  }
};

class KeyWalk {
 public:
  enum class Step : uint8_t {
    kNext,
    kSkipChild,  ///< Leaves out the other keys of child_of(key).
    kStop,       ///< The key becomes the position, so it is visited again.
  };
  enum class End : uint8_t { kPaused, kStopped, kComplete };
  using Visit = std::function<Step(const WalkedKey&)>;

  /// `from` is empty, or the position() of an earlier walk.
  KeyWalk(bool is_v2, std::string_view prefix, std::string_view from);

  /// Makes the walk add up the old revisions of each key, which takes longer.
  void measure_history() { measures_history_ = true; }
  /// Runs one slice of about 0.1 ms. `user` is null for all keys.
  End advance(const StateMachine& machine, const auth::User* user, const Visit& visit);
  /// After kStopped it is a key that the user may read.
  [[nodiscard]] const std::string& position() const { return position_; }
  /// In v2 it begins with a slash.
  [[nodiscard]] const std::string& prefix() const { return prefix_; }
  [[nodiscard]] KeyChild child_of(const WalkedKey& key) const;

 private:
  End advance_v3(const mvcc::KeyIndex& index, const auth::RangeSet* readable, const Visit& visit);
  End advance_v2(const v2::Tree& tree, const auth::RangeSet* readable, const Visit& visit);

  bool is_v2_;
  bool measures_history_ = false;
  std::string prefix_;
  std::string position_;
};

/// True if the user may read all keys that begin with `directory` and a slash.
bool covers_directory(const auth::RangeSet& readable, std::string_view directory);

}  // namespace rallypoint::server
