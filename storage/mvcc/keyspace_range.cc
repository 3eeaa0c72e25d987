// Reads: ranges of any revision with etcd's options, at once or in slices.
#include <algorithm>

#include "raft/base/server_bug.h"
#include "raft/base/yield.h"
#include "storage/mvcc/keyspace_state.h"
#include "storage/mvcc/row_lookahead.h"

namespace rallypoint::mvcc {
namespace {

using etcdserverpb::RangeRequest;

constexpr size_t kCachedRowWork = 2;
constexpr size_t kUsualAnswer = 512;  ///< bytes, so that most answers are one allocation

Status check_sort(const RangeRequest& request) {
  if (!RangeRequest::SortOrder_IsValid(request.sort_order()) || !RangeRequest::SortTarget_IsValid(request.sort_target()))
    return Status::invalid_argument("etcdserver: invalid sort option");
  return Status::ok();
}

bool is_within(int64_t revision, int64_t min, int64_t max) { return (min == 0 || revision >= min) && (max == 0 || revision <= max); }

/// Counts the keys of a range from one key on, in slices. If another page of the list has left its count, it counts only the keys in between.
class RestCount {
 public:
  RestCount(const Keyspace::State& state, const RangeRequest& request, Revision view, std::string from)
      : state_(state), rest_{view, std::move(from), request.range_end()}, next_key_(rest_.from),
        may_remember_(view.main <= state.revision && (request.revision() > 0 || !request.count_only())) {
    const RangeCounts::Count* known = request.revision() > 0 ? state.range_counts.nearest(view, rest_.from, rest_.range_end) : nullptr;
    if (known == nullptr) {
      if (rest_.range_end != std::string_view("\0", 1)) end_ = rest_.range_end;
      return;
    }
    rest_.keys = known->keys;
    end_ = known->from;
    subtracts_ = *end_ < next_key_;
    if (subtracts_) next_key_.swap(*end_);
  }

  /// Returns the work that it has done.
  size_t advance(size_t work_max) {
    const KeyTree::Count counted = state_.index.map().count(next_key_, end_, rest_.view, work_max);
    rest_.keys += subtracts_ ? -counted.keys : counted.keys;
    work_ += counted.work;
    is_done_ = !counted.stopped_at;
    next_key_ = counted.stopped_at.value_or("");
    // Small ranges must not push out the counts of long lists.
    if (is_done_ && may_remember_ && (subtracts_ || work_ >= kSliceWork || rest_.keys >= int64_t{kSliceWork})) state_.range_counts.add(rest_);
    return counted.work;
  }
  [[nodiscard]] bool is_done() const { return is_done_; }
  [[nodiscard]] int64_t keys() const { return rest_.keys; }

 private:
  const Keyspace::State& state_;
  RangeCounts::Count rest_;
  std::string next_key_;  ///< [next_key_, end_) is still to be counted
  std::optional<std::string> end_;
  const bool may_remember_;  ///< The view is not inside a running transaction, and further pages may follow.
  bool subtracts_ = false, is_done_ = false;
  size_t work_ = 0;
};

/// One walk over the keys of a range. What is wanted in order of key goes out as it is met. For another order each slice
/// leaves a sorted run, and when all keys were seen the runs are merged while they go out, so no slice has to sort them all.
class RangeWalk {
 public:
  /// The request must outlive it. See make_cursor() for the other arguments.
  RangeWalk(const Keyspace::State& state, const RangeRequest& request, Revision view, uint32_t pairs_field)
      : state_(state), request_(request), view_(request.revision() <= 0 ? view : end_of_revision(request.revision())), pairs_field_(pairs_field),
        limit_(request.limit() > 0 ? request.limit() : INT64_MAX),
        is_sorted_(request.sort_target() != RangeRequest::KEY || request.sort_order() == RangeRequest::DESCEND),
        asks_for_numbers_(request.min_create_revision() != 0 || request.max_create_revision() != 0 || request.sort_target() == RangeRequest::VERSION ||
                          request.sort_target() == RangeRequest::CREATE || request.keys_only()) {}

  /// Appends pairs until so many bytes were added or so much was done; false = that was the end.
  Result<bool> next(size_t bytes_max, size_t work_max, std::string& out) {
    bytes_end_ = bytes_max > SIZE_MAX - out.size() ? SIZE_MAX : out.size() + bytes_max;
    work_left_ = work_max;
    if (!has_seen_all_) {
      RALLY_RETURN_IF_ERROR(look(out));
      if (!has_seen_all_) return true;
    }
    for (; !runs_.empty() && sent_ < limit_; ++sent_) {
      if (is_enough(out)) return true;
      std::pop_heap(runs_.begin(), runs_.end(), Later{*this});
      Run& run = runs_.back();
      RALLY_RETURN_IF_ERROR(append(run.matches[run.next], out));
      if (++run.next == run.matches.size()) runs_.pop_back();
      else std::push_heap(runs_.begin(), runs_.end(), Later{*this});
    }
    return false;
  }
  /// The same, but whole rows are neither copied nor read from the engine.
  Result<bool> next(size_t bytes_max, Pieces& out) {
    std::string keys;
    pieces_ = &out;
    rows_.emplace();
    rows_bytes_ = 0;
    const Result<bool> more = next(bytes_max, kSliceWork, keys);
    out.add(std::move(keys));
    // Separate passes let the cache misses of many rows overlap.
    for (const Pieces::Row& row : *rows_)
      if (const Bytes* cached = state_.cache.find(row.revision, row.place)) prefetch_row(*cached, 0);
    for (Pieces::Row& row : *rows_)
      if (const Bytes* cached = state_.cache.find(row.revision, row.place)) row.bytes = *cached;
    out.add(pairs_field_, std::move(*rows_), state_.engine);
    return more;
  }
  /// Valid at the end.
  [[nodiscard]] int64_t count() const { return count_; }
  [[nodiscard]] bool more() const { return matched_ > limit_; }
  [[nodiscard]] size_t bytes_held() const { return bytes_held_; }

 private:
  /// A pair that is to be sorted by its number or its text; the one that it is not sorted by is the same in all.
  struct Match {
    int64_t number = 0;
    std::string_view text;  ///< the key, which the index has as long as the revision can be read; or a part of `row`
    Version version;
    Bytes row;
    std::string_view key;
  };
  struct Run {
    std::vector<Match> matches;
    size_t next = 0;
    size_t position = 0;  ///< equal ones stay in order of key
  };

  [[nodiscard]] bool is_enough(const std::string& out) const { return work_left_ == 0 || out.size() + rows_bytes_ >= bytes_end_; }
  /// A range in an answer that cannot be deferred has no slices, so it must let the node answer the other members.
  void work(size_t cost) {
    yield_point();
    work_left_ -= std::min(cost, work_left_);
  }

  [[nodiscard]] bool before(const Match& a, const Match& b) const {
    const Match& first = request_.sort_order() == RangeRequest::DESCEND ? b : a;
    const Match& second = request_.sort_order() == RangeRequest::DESCEND ? a : b;
    return first.number != second.number ? first.number < second.number : first.text < second.text;
  }
  /// Of two runs, whether the first one's next pair comes after the other's.
  struct Later {
    const RangeWalk& walk;
    bool operator()(const Run& a, const Run& b) const {
      const Match &one = a.matches[a.next], &other = b.matches[b.next];
      return walk.before(other, one) || (!walk.before(one, other) && b.position < a.position);
    }
  };

  /// Goes on over the keys, from where the last slice ended.
  Status look(std::string& out) {
    Status status;
    std::vector<Match> run;
    has_seen_all_ = true;
    const std::string from = std::exchange(next_key_, {});
    const RowLookahead::Rows inspected = inspected_rows();
    const auto visit = [&](std::string_view key, const KeyEntry& entry) {
      if (is_enough(out) || only_counts_rest() || (pieces_ != nullptr && lookahead_.asks(inspected, key, entry, request_.range_end(), *pieces_))) {
        next_key_ = key;
        return has_seen_all_ = false;
      }
      work(1);
      const Version* version = entry.visible_before(view_);
      if (version == nullptr) return true;
      ++count_;
      if (!request_.count_only()) status = take(key, entry, *version, run, out);
      return status.is_ok();
    };
    if (rest_) has_seen_all_ = false;
    else state_.index.visit(from.empty() ? request_.key() : from, request_.range_end(), visit);
    while (!has_seen_all_ && only_counts_rest() && work_left_ > 0) count_rest();
    if (!run.empty()) {
      std::stable_sort(run.begin(), run.end(), [this](const Match& a, const Match& b) { return before(a, b); });
      if (static_cast<int64_t>(run.size()) > limit_) run.resize(static_cast<size_t>(limit_)), run.shrink_to_fit();
      for (const Match& match : run) bytes_held_ += sizeof match + match.row.size();
      runs_.push_back({std::move(run), 0, runs_.size()});
    }
    if (has_seen_all_) std::make_heap(runs_.begin(), runs_.end(), Later{*this});
    return status;
  }

  [[nodiscard]] RowLookahead::Rows inspected_rows() const {
    if (request_.count_only()) return RowLookahead::Rows::kNone;
    if (request_.sort_target() == RangeRequest::VALUE) return RowLookahead::Rows::kAll;
    return asks_for_numbers_ ? RowLookahead::Rows::kOlder : RowLookahead::Rows::kNone;
  }

  /// True if no further key of a range can be in the answer.
  [[nodiscard]] bool only_counts_rest() const {
    return !request_.range_end().empty() && (request_.count_only() || ((!is_sorted_ || RALLY_SERVER_BUG(kLimitBeforeSort)) && more()));
  }

  void count_rest() {
    if (!rest_) rest_.emplace(state_, request_, view_, std::exchange(next_key_, {}));
    // Without slices it counts a leaf at a time, because yield_point() expects small steps.
    work(rest_->advance(work_left_ <= kSliceWork ? work_left_ : 1));
    has_seen_all_ = rest_->is_done();
    if (has_seen_all_) count_ += rest_->keys();
  }

  Status take(std::string_view key, const KeyEntry& entry, const Version& version, std::vector<Match>& run, std::string& out) {
    if (!is_within(version.main, request_.min_mod_revision(), request_.max_mod_revision())) return Status::ok();
    // Of a key's newest version the index knows all but the value, of the others the revision alone.
    Pair pair{key, entry.create_revision, version.main, entry.version, {}, entry.lease};
    Bytes row;
    if (request_.sort_target() == RangeRequest::VALUE || (asks_for_numbers_ && &version != &entry.newest))
      RALLY_RETURN_IF_ERROR(read(version, row, pair));
    if (!is_within(pair.create_revision, request_.min_create_revision(), request_.max_create_revision())) return Status::ok();
    ++matched_;
    if (!is_sorted_) {
      if (more()) return Status::ok();
      if (!request_.keys_only()) return append(version, out);
      append_key(pair, out);
      return Status::ok();
    }
    Match match{0, {}, version, {}, key};
    switch (request_.sort_target()) {
      case RangeRequest::VERSION: match.number = pair.version; break;
      case RangeRequest::CREATE: match.number = pair.create_revision; break;
      case RangeRequest::MOD: match.number = pair.mod_revision; break;
      case RangeRequest::VALUE: match.text = pair.value, match.row = std::move(row); break;
      default: match.text = key;
    }
    run.push_back(std::move(match));
    return Status::ok();
  }

  Status read(const Version& version, Bytes& row, Pair& pair) {
    work(row_work(version));
    auto found = state_.row(version);
    if (!found.is_ok()) return found.status();
    row = std::move(*found);
    const auto parsed = parse_pair(row.view());
    if (!parsed) return Status::data_loss("a row of the keyspace is malformed");
    pair = *parsed;
    return Status::ok();
  }
  Status append(const Version& version, std::string& out) {
    if (rows_) {
      if (is_sorted_) work(kCachedRowWork);
      if (rows_->size() == 8) rows_->reserve(std::min(kSliceWork, bytes_end_ / version.row_bytes + 1));
      state_.cache.prefetch(version.place);
      rows_->push_back(reference_to(version));
      rows_bytes_ += version.row_bytes;
      return Status::ok();
    }
    work(kCachedRowWork);
    if (const Bytes* cached = state_.cache.find(version.revision(), version.place)) {  // spares the atomic count of a copy
      wire::append_message(out, pairs_field_, cached->view());
      return Status::ok();
    }
    work(row_work(version));
    auto row = state_.row(version);
    if (!row.is_ok()) return row.status();
    wire::append_message(out, pairs_field_, row->view());
    return Status::ok();
  }
  Status append(const Match& match, std::string& out) {
    if (!request_.keys_only()) return append(match.version, out);
    work(kCachedRowWork);
    const KeyEntry& entry = *state_.index.find(match.key);
    Pair pair{match.key, entry.create_revision, match.version.main, entry.version, {}, entry.lease};
    Bytes row;
    if (entry.newest.revision() != match.version.revision()) RALLY_RETURN_IF_ERROR(read(match.version, row, pair));
    append_key(pair, out);
    return Status::ok();
  }
  void append_key(Pair pair, std::string& out) const {
    pair.value = {};
    wire::append_message(out, pairs_field_, make_row(pair).view());
  }

  const Keyspace::State& state_;
  const RangeRequest& request_;
  const Revision view_;
  const uint32_t pairs_field_;
  const int64_t limit_;
  const bool is_sorted_;
  const bool asks_for_numbers_;  ///< when a pair was made and how often written: of older versions only their rows know
  size_t bytes_end_ = 0, work_left_ = 0;
  std::optional<std::vector<Pieces::Row>> rows_;  ///< of this slice, if it goes into pieces
  size_t rows_bytes_ = 0;
  Pieces* pieces_ = nullptr;  ///< of this slice
  RowLookahead lookahead_{state_, view_};
  size_t bytes_held_ = 0;  ///< by runs_, at most
  bool has_seen_all_ = false;
  std::string next_key_;
  std::optional<RestCount> rest_;  ///< once no further key can be in the answer
  std::vector<Run> runs_;  ///< a heap once all keys were seen, the next pair's on top
  int64_t count_ = 0, matched_ = 0, sent_ = 0;
};

}  // namespace

Status append_range(const Keyspace::State& state, const RangeRequest& request, int64_t newest, std::string& out) {
  ++state.counts.ranges;
  RangeWalk walk(state, request, end_of_revision(newest), kRangePairsField);
  const auto more = walk.next(SIZE_MAX, SIZE_MAX, out);
  if (!more.is_ok()) return more.status();
  wire::append_bool(out, 3, walk.more());
  wire::append_number(out, 4, walk.count());
  return Status::ok();
}

Result<Outcome> Keyspace::range(const RangeRequest& request, const HeaderInfo& header) const {
  if (request.key().empty()) return Outcome{key_missing(), {}};
  if (Status status = check_sort(request); !status.is_ok()) return Outcome{status, {}};
  if (Status status = state_->check_revision(request.revision()); !status.is_ok()) return Outcome{status, {}};
  Outcome outcome;
  outcome.response.reserve(kUsualAnswer);
  append_header(outcome.response, header, state_->revision);
  RALLY_RETURN_IF_ERROR(append_range(*state_, request, state_->revision, outcome.response));
  return outcome;
}

namespace {

/// A walk with the request that it is about, its revision pinned: no key or row that it needs goes away between two slices.
class RangeCursor final : public Keyspace::Cursor {
 public:
  RangeCursor(const Keyspace::State& state, const RangeRequest& request, Revision view, uint32_t pairs_field)
      : pin_(state, request.revision() <= 0 ? view.main : request.revision()), request_(request), walk_(state, request_, view, pairs_field) {}

  Result<bool> next(size_t bytes_max, Pieces& out) override { return walk_.next(bytes_max, out); }
  [[nodiscard]] int64_t count() const override { return walk_.count(); }
  [[nodiscard]] bool more() const override { return walk_.more(); }
  [[nodiscard]] int64_t pinned_revision() const override { return pin_.revision(); }
  [[nodiscard]] size_t bytes_held() const override { return walk_.bytes_held(); }

 private:
  RevisionPin pin_;
  RangeRequest request_;
  RangeWalk walk_;
};

}  // namespace

Result<std::unique_ptr<Keyspace::Cursor>> Keyspace::open_cursor(const RangeRequest& request) const {
  if (request.key().empty()) return key_missing();
  RALLY_RETURN_IF_ERROR(check_sort(request));
  RALLY_RETURN_IF_ERROR(state_->check_revision(request.revision()));
  return make_cursor(*state_, request, end_of_revision(state_->revision));
}

std::unique_ptr<Keyspace::Cursor> make_cursor(const Keyspace::State& state, const RangeRequest& request, Revision view, uint32_t pairs_field) {
  ++state.counts.ranges;
  return std::make_unique<RangeCursor>(state, request, view, pairs_field);
}

std::string Keyspace::Cursor::totals() const {
  std::string response;
  wire::append_bool(response, 3, more());
  wire::append_number(response, 4, count());
  return response;
}

}  // namespace rallypoint::mvcc
