// What the parts of the keyspace share (keyspace*.cc, compaction.cc). Private to storage/mvcc.
#pragma once

#include <memory>
#include <set>

#include "storage/mvcc/key_index.h"
#include "storage/mvcc/keyspace.h"
#include "storage/mvcc/range_counts.h"
#include "storage/mvcc/revision_sizes.h"
#include "storage/mvcc/row.h"
#include "storage/mvcc/row_cache.h"
#include "storage/mvcc/row_summaries.h"

namespace rallypoint::mvcc {

struct Keyspace::State {
  State(std::shared_ptr<storage::Engine> e, const Settings& s, LeaseBook& l) : engine(std::move(e)), settings(s), leases(l), cache(s.cache_bytes_max) {}

  std::shared_ptr<storage::Engine> engine;
  Settings settings;
  LeaseBook& leases;
  KeyIndex index;
  mutable RangeCounts range_counts;
  RowSummaries summaries;
  RevisionSizes sizes;
  bool has_unread_rows = false;
  mutable RowCache cache;
  mutable Counts counts;
  mutable std::vector<Hash> given_hashes;  ///< the last answers of HashKind::kEtcd; not part of the state

  int64_t revision = 1;
  int64_t compacted = 0;
  RevisionGaps gaps;
  int64_t live_bytes = 0;
  RowTally tally;
  uint64_t digest = 0;

  storage::WriteBatch rows;     ///< changes since the last collect
  bool meta_changed = false;
  int64_t collected = 0;        ///< revision of the rows handed over and not yet confirmed
  std::vector<Event> events;

  /// Revisions that open cursors read at; shared, since a cursor may outlive the keyspace.
  std::shared_ptr<std::multiset<int64_t>> pins = std::make_shared<std::multiset<int64_t>>();

  /// The row of a version that the index has, or had when a reader pinned it.
  Result<Bytes> row(const Version& version) const;

  // One change, at revision `at`. The caller raises `revision` when the request is through.
  /// `old` is the key's entry, if it has one.
  void store(const KeyEntry* old, std::string_view key, std::string_view value, int64_t lease, const Revision& at);
  void erase(std::string_view key, const Revision& at);
  void add_row(const Pair& pair, const RowName& name, const Revision& previous);

  // These two keep the index, the tally and the live bytes in step.
  void add_to_index(const RowSummary& row);
  bool remove_dead(int64_t limit, bool is_in_engine);  ///< false = there is none; a row in the engine stays in the tally

  /// InvalidArgument and OutOfRange as etcd has them.
  [[nodiscard]] Status check_revision(int64_t wanted, bool reads_in_gaps = false) const;
  [[nodiscard]] int64_t read_revision(int64_t wanted) const { return wanted <= 0 ? revision : wanted; }
};

/// While it lives, physical compaction deletes nothing that is readable at the revision.
class RevisionPin {
 public:
  RevisionPin(const Keyspace::State& state, int64_t revision) : pins_(state.pins), pin_(pins_->insert(revision)) {}
  ~RevisionPin() { pins_->erase(pin_); }
  RevisionPin(const RevisionPin&) = delete;
  RevisionPin& operator=(const RevisionPin&) = delete;
  [[nodiscard]] int64_t revision() const { return *pin_; }

 private:
  std::shared_ptr<std::multiset<int64_t>> pins_;
  std::multiset<int64_t>::iterator pin_;
};

RowSummary summary_of(const Pair& pair, std::string_view row, const RowName& name);

/// What a slice may cost, in keys visited: about 0.1 ms.
inline constexpr size_t kSliceWork = 512;
/// The cost of a row that may have to come from the engine.
inline size_t row_work(const Version& version) { return 16 + version.row_bytes / 256; }

inline constexpr uint32_t kRangePairsField = etcdserverpb::RangeResponse::kKvsFieldNumber;
/// The view that includes all changes of a revision.
inline Revision end_of_revision(int64_t revision) { return {revision, INT64_MAX}; }
/// A cursor for a request that has been checked. If the request names no revision, it sees the changes before `view`. It pins
/// `view.main`; for a view inside a revision the caller must pin the revision before.
std::unique_ptr<Keyspace::Cursor> make_cursor(const Keyspace::State& state, const etcdserverpb::RangeRequest& request, Revision view,
                                              uint32_t pairs_field = kRangePairsField);
/// The tags and lengths before the response of one operation in a TxnResponse. `kind` is its field number in ResponseOp.
std::string operation_prefix(uint32_t kind, size_t response_bytes);
/// `entry` null = no such key: compares as zeros, and never by value. An engine error goes to `engine`.
bool holds_for(const Keyspace::State& state, const etcdserverpb::Compare& compare, const KeyEntry* entry, Status& engine);
/// InvalidArgument if one of the transaction's own lists is too long.
Status check_txn_size(const Keyspace::State& state, const etcdserverpb::TxnRequest& request);

/// The ResponseHeader of an answer at a revision, as its first field.
void append_header(std::string& out, const HeaderInfo& header, int64_t revision);

Status key_missing();    ///< etcd: ErrGRPCEmptyKey
Status compacted_error();
Status future_error();

/// The range's answer without its header, appended to `out`. `newest` = what the state counts as the newest revision, for
/// transactions that have written already. Fails only with the engine.
Status append_range(const Keyspace::State& state, const etcdserverpb::RangeRequest& request, int64_t newest, std::string& out);

}  // namespace rallypoint::mvcc
