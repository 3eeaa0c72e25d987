// Keyspace: etcd's multi-version keys. Every write makes a new revision; a range can be read at any revision that has
// not been compacted.
//
// Rows: 'k' main:be64 sub:be64 -> encoded mvccpb.KeyValue (a delete: key and mod_revision, marked by the row key's last
// byte), so that history in order of revision is one scan and an answer is made of rows as they lie. The index of keys (key -> its
// revisions since the compaction) lives in memory, as in etcd; values do not, but for a bounded cache.
//
// Pure: the same requests in the same order give the same rows, answers and digest on every node. Owned by the state
// machine; single-threaded. A write takes effect in memory at once; collect_changes() hands its rows over for the engine
// batch, and reads see rows that are not in the engine yet. Engine errors (DataLoss) are returned, never swallowed: the
// node stops.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "raft/base/bytes.h"
#include "raft/base/option_defaults.h"
#include "raft/base/status.h"
#include "storage/engine/engine.h"
#include "storage/etcd_api/kv.pb.h"
#include "storage/mvcc/engine_read.h"
#include "storage/mvcc/event.h"
#include "storage/mvcc/lease_book.h"
#include "storage/mvcc/reader.h"
#include "storage/mvcc/revision_gaps.h"
#include "storage/mvcc/row_tally.h"

namespace rallypoint::mvcc {

class KeyIndex;

/// What a ResponseHeader says beside the revision.
struct HeaderInfo {
  uint64_t cluster_id = 0;
  uint64_t member_id = 0;
  uint64_t raft_term = 0;
};

/// A request's result. `status` as the client sees it (code and text as in etcd), never an engine error.
struct Outcome {
  Status status;
  std::string response;  ///< encoded response message; empty if the request failed or nobody asked for it
  std::shared_ptr<Reader> reader = nullptr;  ///< from Keyspace::open_answer(): builds the response

  /// True if the write was executed and its answer is large. Then `response` is the input of Keyspace::open_answer(), and `status`
  /// is what the client gets if that cannot be called, for example from an older release after a downgrade.
  [[nodiscard]] bool is_deferred() const { return status.code() == Code::kDeadlineExceeded && !response.empty(); }
};

/// The error for a write that was executed but cannot be answered. Clients do not repeat a write after this code.
Status answer_lost(const std::string& reason);

/// Limits on the time for which one write blocks the event loop, and on what it may store.
struct WriteRules {
  bool defers_large_answer = false;  ///< see Outcome::is_deferred()
  bool limits_visits = false;        ///< see Keyspace::Settings::txn_visits_base
  bool reads_in_gaps = false;        ///< A range may name a revision that a jump has skipped.
  /// Gets the puts of the branches that a transaction takes, and may refuse it. Empty = no check.
  std::function<Status(std::span<const etcdserverpb::PutRequest* const>)> check_puts = nullptr;
};

class Keyspace {
 public:
  struct Settings {
    size_t cache_bytes_max = 32 << 20;   ///< values kept in memory beside what waits for the engine
    size_t txn_operations_max = option_defaults::kMaxTxnOps;  ///< per list of a transaction; nested: what the outer ones leave
    /// An answer is deferred if its ranges and previous pairs visit more keys or bytes than this.
    size_t answer_keys_max = 512;
    size_t answer_bytes_max = 64 << 10;
    /// The compares and deletes of a transaction may visit this many keys, and the whole keyspace this many times more.
    /// Beyond that it fails with InvalidArgument and changes nothing.
    size_t txn_visits_base = 1'000'000;
    size_t txn_visits_per_key = 4;
  };

  /// Loads the index from the rows of `engine`, which must outlive the keyspace; tells `leases` of every attached key.
  /// With the tally that was `stored` with them, it may read their summaries instead (row_summaries.h).
  static Result<std::unique_ptr<Keyspace>> open(const std::shared_ptr<storage::Engine>& engine, Settings settings, LeaseBook& leases,
                                                const std::optional<RowTally>& stored = std::nullopt);
  /// True if open() has done so. Then damage in the rows has not been noticed yet.
  [[nodiscard]] bool has_unread_rows() const;
  ~Keyspace();

  // ---- writes, called by the state machine only; requests may be anything that parses ----
  // `header` null = nobody waits for the answer here: it is not made. Engine errors come as the Result's status.
  Result<Outcome> put(const etcdserverpb::PutRequest& request, const HeaderInfo* header);
  Result<Outcome> delete_range(const etcdserverpb::DeleteRangeRequest& request, const HeaderInfo* header, const WriteRules& rules = {});
  Result<Outcome> txn(const etcdserverpb::TxnRequest& request, const HeaderInfo* header, const WriteRules& rules = {});
  /// Turns the deferred outcome of `request` into one with a reader, or into an error if a revision that it needs is compacted.
  [[nodiscard]] Outcome open_answer(const etcdserverpb::TxnRequest& request, const Outcome& deferred, const HeaderInfo& header) const;
  [[nodiscard]] Outcome open_answer(const etcdserverpb::DeleteRangeRequest& request, const Outcome& deferred, const HeaderInfo& header) const;
  /// Marks the revision as compacted; the rows go slice by slice (compact_slice).
  Result<Outcome> compact(const etcdserverpb::CompactionRequest& request, const HeaderInfo* header);
  /// Deletes these keys (sorted) as one revision, for a lease that ends; no revision if none of them exists.
  Status delete_keys(const std::vector<std::string>& keys);

  /// The events since the last call, in order of revision.
  std::vector<Event> take_events();
  /// Puts the rows of all writes since the last call, and how far the keyspace is, into the batch.
  void collect_changes(storage::WriteBatch& batch);
  /// Those rows are in the engine now: reads may go there for them.
  void changes_written();

  // ---- reads ----
  /// The answer as an encoded RangeResponse with header. Status: key not provided, compacted, future revision, invalid sort.
  Result<Outcome> range(const etcdserverpb::RangeRequest& request, const HeaderInfo& header) const;
  /// A transaction of ranges only.
  Result<Outcome> read_txn(const etcdserverpb::TxnRequest& request, const HeaderInfo& header) const;
  /// Whether `request` writes nothing whichever branch is taken, so that it need not go through the log.
  static bool is_read_only(const etcdserverpb::TxnRequest& request);

  /// A range in slices, so that a long one holds nobody up, whatever its order and bounds, and its answer can go out in pieces.
  /// Pins its revision against physical compaction while it lives.
  class Cursor {
   public:
    virtual ~Cursor() = default;
    /// Appends pairs, as a RangeResponse has them on the wire, until `bytes_max` is passed or it has worked for about 0.1 ms
    /// (then there may be none); false = that was the end.
    virtual Result<bool> next(size_t bytes_max, Pieces& out) = 0;
    /// Keys in the whole range, and whether the limit cut it. Valid at the end.
    [[nodiscard]] virtual int64_t count() const = 0;
    [[nodiscard]] virtual bool more() const = 0;
    /// These two as fields of a RangeResponse.
    [[nodiscard]] std::string totals() const;
    [[nodiscard]] virtual int64_t pinned_revision() const = 0;
    /// The memory that it uses for sorting.
    [[nodiscard]] virtual size_t bytes_held() const = 0;
  };
  Result<std::unique_ptr<Cursor>> open_cursor(const etcdserverpb::RangeRequest& request) const;

  /// Takes rows that were read outside of the keyspace. Those that it no longer has are ignored.
  void cache_rows(std::vector<Pieces::Row> rows) const;
  /// An empty load for rows that are readable at `revision`.
  [[nodiscard]] std::shared_ptr<RowLoad> open_load(int64_t revision) const;
  /// Loads the rows that the write will probably read, for cache_rows(). Null = they are all cached.
  [[nodiscard]] std::shared_ptr<RowLoad> load_for(const etcdserverpb::TxnRequest& write, bool builds_answer) const;

  /// Copying this much takes about as long as a slice should.
  static constexpr size_t kSliceBytes = 64 << 10;

  /// The keys that have this lease now, as fields of a LeaseTimeToLiveResponse. Visits all keys.
  [[nodiscard]] std::unique_ptr<Reader> open_lease_keys(int64_t lease) const;
  /// A read-only transaction in slices, on the keyspace as it is now. The request must outlive the reader.
  [[nodiscard]] std::unique_ptr<Reader> open_txn(const etcdserverpb::TxnRequest& request, const HeaderInfo& header) const;

  /// Upper bounds of the keys that a read visits and of the bytes of the rows that it reads. Counting stops above `keys_max`.
  struct Cost { size_t keys = 0, bytes = 0; bool is_cached = true; };
  [[nodiscard]] Cost cost_of(const etcdserverpb::RangeRequest& request, size_t keys_max) const;
  [[nodiscard]] Cost cost_of(const etcdserverpb::TxnRequest& request, size_t keys_max) const;

  /// Visits the events from `from` to the end of revision `to` in order, and stops when it has reached `bytes_max` or `events_max`.
  /// Returns where to continue; `sub` is 0 unless that is inside a revision. `from.main` must be at least compacted().
  /// With `loaded`, which must contain `from`, it does not use the engine and stops at the end of that.
  Result<Revision> history(Revision from, int64_t to, size_t bytes_max, const std::function<void(Event&&)>& visit, size_t events_max = SIZE_MAX,
                           const LoadedHistory* loaded = nullptr) const;
  /// The engine must have all changes before `until`.
  [[nodiscard]] std::shared_ptr<HistoryLoad> load_history(const Revision& from, const Revision& until, size_t bytes_max) const;
  /// The row of Event::previous, with its bytes if it is cached; nullopt if there is none or it is compacted away.
  /// It keeps the key's newest row in the cache, because the key's next event will need that.
  [[nodiscard]] std::optional<Pieces::Row> previous_of(const Event& event) const;
  /// The encoded pair written to `key` at `revision`; nullopt if it is compacted away.
  Result<std::optional<Bytes>> pair_at(std::string_view key, const Revision& revision) const;

  [[nodiscard]] int64_t revision() const;   ///< of the newest write or jump; 1 in a new store
  [[nodiscard]] int64_t compacted() const;  ///< 0 or -1 = never; reads below fail
  [[nodiscard]] const RevisionGaps& gaps() const;
  /// Bytes of keys and values of all versions that are not compacted; what the quota counts.
  [[nodiscard]] int64_t live_bytes() const;
  /// Whether so many more bytes stay within the limit. Compacted rows do not count, so all members agree.
  [[nodiscard]] bool has_room(int64_t bytes, int64_t limit) const;
  /// The part of it that belongs to the newest versions of existing keys, so that no compaction frees it.
  [[nodiscard]] uint64_t newest_bytes() const;
  /// Of the rows that the engine holds once all changes are written.
  [[nodiscard]] RowTally tally() const;
  [[nodiscard]] size_t keys() const;        ///< that exist now
  /// For reads that need no values. Its iterators are valid until the next write or compact_slice().
  [[nodiscard]] const KeyIndex& index() const;
  enum class HashKind : uint8_t {
    kSum,   ///< what releases before cluster version 6 answer; it needs no memory
    kEtcd,  ///< etcd's number (etcd_hash.h), and its -1 for "never compacted"
  };
  /// Over the history above compacted() up to `revision` (0 = now): equal on all members that are equal.
  struct Hash { uint32_t hash = 0; int64_t revision = 0; int64_t compacted = 0; };
  Result<Hash> hash_kv(int64_t revision, HashKind kind = HashKind::kSum) const;
  /// The same in slices. Pins compacted() while it lives.
  class Hasher {
   public:
    virtual ~Hasher() = default;
    /// Returns the hash after the last slice.
    virtual std::optional<Hash> next() = 0;
    [[nodiscard]] virtual size_t bytes_held() const { return 0; }
  };
  [[nodiscard]] std::unique_ptr<Hasher> open_hash(int64_t revision, HashKind kind = HashKind::kSum) const;
  Status check_hash_revision(int64_t revision) const;
  /// Running digest of everything applied so far; O(1).
  [[nodiscard]] uint64_t digest() const;

  /// Physical compaction: deletes at most `rows_max` rows that nothing can read any more. False = nothing left to do.
  /// Not part of the replicated history: each node goes at its own pace, and no answer depends on it.
  /// It writes the summaries of the neighbouring rows again: `bytes_max` of them, and one more block at most.
  Result<bool> compact_slice(size_t rows_max, uint64_t bytes_max = UINT64_MAX);
  /// Whether rows below compacted() are still there, an open reader's included.
  [[nodiscard]] bool has_rows_to_delete() const;

  /// What this object was asked for, operations of transactions included. Not part of the state.
  struct Counts { uint64_t puts = 0, deletes = 0, ranges = 0, txns = 0, compacted_rows = 0; };
  [[nodiscard]] const Counts& counts() const;

  struct State;  ///< storage/mvcc only (keyspace_state.h)

 private:
  explicit Keyspace(std::unique_ptr<State> state);
  std::unique_ptr<State> state_;
};

}  // namespace rallypoint::mvcc
