// Finds the rows that a write will read, so that a worker can load them before the write is applied.
//
// It goes by the present state. If a key changes before the write is applied, its new row is cached anyway.
// A wrong guess only costs time, because the write reads whatever is not cached.
#include <memory>
#include <string_view>

#include "storage/mvcc/keyspace_state.h"
#include "storage/mvcc/row_lookahead.h"

namespace rallypoint::mvcc {
namespace {

class WriteLookahead {
 public:
  WriteLookahead(const Keyspace::State& state, bool builds_answer)
      : state_(state), builds_answer_(builds_answer) {}

  void add(const etcdserverpb::TxnRequest& txn) {
    bool may_succeed = true, may_fail = false;
    for (const etcdserverpb::Compare& compare : txn.compare()) {
      const bool compares_value = compare.target() == etcdserverpb::Compare::VALUE;
      if (compares_value) add_rows(compare.key(), compare.range_end(), state_.revision);
      const bool is_known = !compares_value && compare.range_end().empty();
      may_succeed = !is_known || holds_now(compare);
      may_fail |= !is_known || !may_succeed;
      if (!may_succeed) break;
    }
    if (may_succeed)
      for (const etcdserverpb::RequestOp& operation : txn.success()) add(operation);
    if (may_fail)
      for (const etcdserverpb::RequestOp& operation : txn.failure()) add(operation);
  }

  /// Null if all rows are cached.
  std::shared_ptr<RowLoad> take() { return std::move(load_); }

 private:
  /// It looks no further. A larger answer is deferred, and larger compares are rare.
  static constexpr size_t kKeysMax = 128, kBytesMax = 1 << 20;

  void add(const etcdserverpb::RequestOp& operation) {
    if (operation.has_request_txn()) return add(operation.request_txn());
    const auto& put = operation.request_put();
    if (put.ignore_value() || (put.prev_kv() && builds_answer_)) add_rows(put.key(), {}, state_.revision);
    if (!builds_answer_) return;
    const auto& erase = operation.request_delete_range();
    if (erase.prev_kv()) add_rows(erase.key(), erase.range_end(), state_.revision);
    const auto& range = operation.request_range();
    if (operation.has_request_range() && !range.count_only() && !range.keys_only() &&
        state_.check_revision(range.revision()).is_ok())
      add_rows(range.key(), range.range_end(), state_.read_revision(range.revision()));
  }

  [[nodiscard]] bool holds_now(const etcdserverpb::Compare& compare) const {
    const KeyEntry* entry = state_.index.find(compare.key());
    Status engine;  // Only a compare of values reads it.
    return holds_for(state_, compare, entry != nullptr && entry->exists() ? entry : nullptr, engine);
  }

  void add_rows(std::string_view key, std::string_view range_end, int64_t revision) {
    state_.index.visit(key, range_end, [&](std::string_view, const KeyEntry& entry) {
      if (++keys_ > kKeysMax || bytes_ > kBytesMax) return false;
      const Version* version = entry.at(revision);
      // find() also keeps a cached row from being dropped soon.
      if (version == nullptr || state_.cache.find(version->revision(), version->place) != nullptr)
        return true;
      if (load_ == nullptr)
        load_ =
            std::make_shared<RowLoad>(state_.engine, std::make_shared<RevisionPin>(state_, state_.compacted));
      // Often a transaction reads the key that it has compared.
      if (std::exchange(last_added_, version->revision()) == version->revision()) return true;
      load_->add(reference_to(*version));
      bytes_ += version->row_bytes;
      return true;
    });
  }

  const Keyspace::State& state_;
  const bool builds_answer_;
  size_t keys_ = 0, bytes_ = 0;
  Revision last_added_;
  std::shared_ptr<RowLoad> load_;
};

}  // namespace

std::shared_ptr<RowLoad> Keyspace::load_for(const etcdserverpb::TxnRequest& write, bool builds_answer) const {
  WriteLookahead lookahead(*state_, builds_answer);
  lookahead.add(write);
  return lookahead.take();
}

}  // namespace rallypoint::mvcc
