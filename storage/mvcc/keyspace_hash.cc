// Hashes of the history. They come from the index alone, and do not depend on how far the deleting of
// compacted rows has come.
#include <algorithm>
#include <utility>
#include <vector>

#include "raft/base/crc32c.h"
#include "storage/mvcc/etcd_hash.h"
#include "storage/mvcc/keyspace_state.h"

namespace rallypoint::mvcc {
namespace {

/// Visits, in slices, the versions up to a revision that no compaction has made unreadable.
class VersionWalk {
 public:
  VersionWalk(const Keyspace::State& state, int64_t revision)
      : state_(state), compacted_(state, state.compacted), revision_(revision) {}

  [[nodiscard]] int64_t revision() const { return revision_; }
  [[nodiscard]] int64_t compacted() const { return compacted_.revision(); }

  /// Calls `see(key, version, is_newest)` in the order of the keys, newest first. `is_newest` marks the
  /// version that the key has at revision(). Returns false at the end.
  template <class See>
  bool next(const See& see) {
    size_t work = 0;
    const auto& map = state_.index.map();
    for (auto it = map.lower_bound(std::string_view(next_key_)); it != map.end(); ++it) {
      const KeyEntry& entry = it->second;
      const auto pause = [&](std::optional<Revision> at) {
        next_key_ = std::string_view(it->first);
        next_version_ = at;
        return true;
      };
      // Returns false after the version that the compaction keeps.
      const auto visit = [&](const Version& version) {
        if (version.main > revision_) return true;
        if (version.main < compacted() && version.is_tombstone) return false;
        see(std::string_view(it->first), version, !std::exchange(has_seen_key_, true));
        return version.main > compacted();
      };
      if (work++ >= kSliceWork) return pause(std::nullopt);
      const std::optional<Revision> resumed = std::exchange(next_version_, std::nullopt);
      if (!resumed) has_seen_key_ = false;
      if (!resumed && !visit(entry.newest)) continue;
      for (auto older = entry.older.until(resumed.value_or(end_of_revision(revision_)));
           older != entry.older.rend(); ++older) {
        if (work++ >= kSliceWork) return pause(older->revision());
        if (!visit(*older)) break;
      }
    }
    return false;
  }

 private:
  const Keyspace::State& state_;
  const RevisionPin compacted_;
  const int64_t revision_;
  std::string next_key_;
  /// It is set if the slice has ended among the older versions of that key.
  std::optional<Revision> next_version_;
  bool has_seen_key_ = false;
};

/// Keyspace::HashKind::kSum.
class SumHasher final : public Keyspace::Hasher {
 public:
  SumHasher(const Keyspace::State& state, int64_t revision)
      : walk_(state, revision), sum_(scramble(static_cast<uint64_t>(revision))) {}

  std::optional<Keyspace::Hash> next() override {
    const auto add = [&](std::string_view, const Version& version, bool) {
      sum_ += scramble(scramble(static_cast<uint64_t>(version.main) << 20 ^ version.sub) ^ version.row_crc ^
                       (version.is_tombstone ? 1U << 31 : 0));
    };
    if (walk_.next(add)) return std::nullopt;
    return Keyspace::Hash{static_cast<uint32_t>(sum_ ^ sum_ >> 32), walk_.revision(), walk_.compacted()};
  }

 private:
  static uint64_t scramble(uint64_t x) {
    x ^= x >> 33;
    x *= 0xff51afd7ed558ccdULL;
    return x ^ x >> 33;
  }

  VersionWalk walk_;
  uint64_t sum_;
};

/// Keyspace::HashKind::kEtcd. The index is ordered by key, but the hash by revision. So each slice of the
/// walk sorts its versions into a run, and later slices merge the runs.
class EtcdHasher final : public Keyspace::Hasher {
 public:
  /// `is_named` says that the client has named the revision.
  EtcdHasher(const Keyspace::State& state, int64_t revision, bool is_named)
      : state_(state), walk_(state, revision), is_named_(is_named) {}

  std::optional<Keyspace::Hash> next() override {
    if (const auto earlier = before_compaction()) return earlier;
    if (is_walking_) {
      add_run();
      return std::nullopt;
    }
    for (size_t i = 0; i < kSliceWork / 2 && !runs_.empty(); ++i) hash_oldest_row();
    if (!runs_.empty()) return std::nullopt;
    const Keyspace::Hash result{hash_.value(), walk_.revision(),
                                walk_.compacted() == 0 ? -1 : walk_.compacted()};
    if (result.compacted < result.revision) remember(result);
    return result;
  }

  [[nodiscard]] size_t bytes_held() const override { return rows_ * sizeof(Row); }

 private:
  static constexpr size_t kRememberedHashesMax = 10;  // As in etcd. The oldest is forgotten.

  struct Row {
    int64_t main;
    uint32_t sub, crc, bytes;
    bool is_delete;
    bool is_replaced;  ///< The compaction has kept it, but the key has changed before the hashed revision.
  };
  /// It is not empty, and its oldest row is last.
  using Run = std::vector<Row>;

  static bool is_newer(const Row& a, const Row& b) {
    return std::pair(a.main, a.sub) > std::pair(b.main, b.sub);
  }
  static bool begins_later(const Run& a, const Run& b) { return is_newer(a.back(), b.back()); }

  void add_run() {
    Run run;
    is_walking_ = walk_.next([&](std::string_view key, const Version& version, bool is_newest) {
      const bool is_delete = version.is_tombstone, is_compacted = version.main <= walk_.compacted();
      if (is_delete && is_compacted) return;
      has_keys_ = has_keys_ || (is_newest && !is_delete);
      Row& row = run.emplace_back(Row{version.main, version.sub, version.row_crc,
                                      static_cast<uint32_t>(version.row_bytes - kRowKeyBytes), is_delete,
                                      is_compacted && !is_newest});
      if (!is_delete) return;
      const std::string value = etcd_delete_row(key);
      row.crc = crc32c(0, value);
      row.bytes = static_cast<uint32_t>(value.size());
    });
    if (run.empty()) return;
    run.shrink_to_fit();
    rows_ += run.size();
    std::ranges::sort(run, is_newer);
    runs_.push_back(std::move(run));
    std::ranges::push_heap(runs_, begins_later);
  }

  void hash_oldest_row() {
    std::ranges::pop_heap(runs_, begins_later);
    Run& run = runs_.back();
    const Row& row = run.back();
    if (!row.is_replaced || !has_keys_) hash_.add({{row.main, row.sub}, row.is_delete}, row.crc, row.bytes);
    run.pop_back();
    if (run.empty()) return runs_.pop_back();
    std::ranges::push_heap(runs_, begins_later);
  }

  /// Scripts check a compaction by asking for the hash of its revision before and after it. etcd hashes the
  /// whole keyspace during each compaction for that. It costs nothing to repeat the earlier answer instead.
  [[nodiscard]] std::optional<Keyspace::Hash> before_compaction() const {
    if (!is_named_ || walk_.revision() != walk_.compacted()) return std::nullopt;
    const auto found = std::ranges::find(state_.given_hashes, walk_.revision(), &Keyspace::Hash::revision);
    return found == state_.given_hashes.end() ? std::nullopt : std::optional(*found);
  }

  void remember(const Keyspace::Hash& hash) const {
    std::vector<Keyspace::Hash>& given = state_.given_hashes;
    std::erase_if(given, [&](const Keyspace::Hash& other) { return other.revision == hash.revision; });
    if (given.size() == kRememberedHashesMax) given.erase(given.begin());
    given.push_back(hash);
  }

  const Keyspace::State& state_;
  VersionWalk walk_;
  const bool is_named_;
  bool is_walking_ = true;
  bool has_keys_ = false;  ///< at the hashed revision
  std::vector<Run> runs_;  ///< a heap with the oldest row on top
  size_t rows_ = 0;
  EtcdHash hash_;
};

}  // namespace

Status Keyspace::check_hash_revision(int64_t revision) const {
  return state_->check_revision(revision);
}

std::unique_ptr<Keyspace::Hasher> Keyspace::open_hash(int64_t revision, HashKind kind) const {
  const int64_t hashed = state_->read_revision(revision);
  if (kind == HashKind::kSum) return std::make_unique<SumHasher>(*state_, hashed);
  return std::make_unique<EtcdHasher>(*state_, hashed, revision > 0);
}

Result<Keyspace::Hash> Keyspace::hash_kv(int64_t revision, HashKind kind) const {
  for (const auto hasher = open_hash(revision, kind);;)
    if (const auto hash = hasher->next()) return *hash;
}

}  // namespace rallypoint::mvcc
