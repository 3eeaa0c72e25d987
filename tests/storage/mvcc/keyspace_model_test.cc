// The keyspace against a slow obvious twin: every state that ever was, kept whole. Random operations, compactions in
// slices, crashes; replay one run with RALLYPOINT_SEED=n.
#include <cstdlib>

#include "raft/base/random.h"
#include "tests/storage/mvcc/support.h"

namespace rallypoint::mvcc {
namespace {

struct Twin {
  using Pairs = std::map<std::string, mvccpb::KeyValue>;
  std::map<int64_t, Pairs> states{{1, {}}};  ///< by revision
  int64_t revision = 1;
  int64_t compacted = 0;

  [[nodiscard]] const Pairs& at(int64_t r) const { return std::prev(states.upper_bound(r))->second; }
  void put(Pairs& pairs, const std::string& key, const std::string& value, int64_t lease) const {
    auto& kv = pairs[key];
    if (kv.version() == 0) kv.set_create_revision(revision + 1);
    kv.set_key(key);
    kv.set_value(value);
    kv.set_mod_revision(revision + 1);
    kv.set_version(kv.version() + 1);
    kv.set_lease(lease);
  }
  void commit(Pairs pairs, bool changed) {
    if (changed) states[++revision] = std::move(pairs);
  }
};

/// A transaction on the twin: all compares look at the state before, and each operation at what the ones before it left.
struct TwinTxn {
  explicit TwinTxn(const Twin& twin) : twin(twin), before(twin.at(twin.revision)), pairs(before) {}

  template <class Number>
  static bool holds(Compare::CompareResult result, const Number& is, const Number& wanted) {
    return result == Compare::EQUAL ? is == wanted : result == Compare::NOT_EQUAL ? is != wanted : result == Compare::GREATER ? is > wanted : is < wanted;
  }
  [[nodiscard]] bool holds(const Compare& compare) const {
    const auto it = before.find(compare.key());
    const mvccpb::KeyValue kv = it == before.end() ? mvccpb::KeyValue() : it->second;
    switch (compare.target()) {
      case Compare::VERSION: return holds(compare.result(), kv.version(), compare.version());
      case Compare::CREATE: return holds(compare.result(), kv.create_revision(), compare.create_revision());
      case Compare::MOD: return holds(compare.result(), kv.mod_revision(), compare.mod_revision());
      case Compare::LEASE: return holds(compare.result(), kv.lease(), compare.lease());
      default: return it != before.end() && holds(compare.result(), kv.value(), compare.value());  // a key that is not there has no value
    }
  }
  /// The pairs of [key, end); `end` empty: of the key.
  [[nodiscard]] std::vector<mvccpb::KeyValue> range(const std::string& key, const std::string& end) const {
    std::vector<mvccpb::KeyValue> found;
    for (const auto& [k, kv] : pairs)
      if (end.empty() ? k == key : k >= key) found.push_back(kv);
    return found;
  }
  TxnResponse run(const TxnRequest& txn) {
    TxnResponse response;
    response.mutable_header();
    response.set_succeeded(std::all_of(txn.compare().begin(), txn.compare().end(), [&](const Compare& compare) { return holds(compare); }));
    for (const RequestOp& operation : response.succeeded() ? txn.success() : txn.failure()) {
      etcdserverpb::ResponseOp& answer = *response.add_responses();
      const auto fill_header = [&](auto& inner) { inner.mutable_header()->set_revision(twin.revision + (changed ? 1 : 0)); };
      if (operation.has_request_txn()) {
        *answer.mutable_response_txn() = run(operation.request_txn());
      } else if (operation.has_request_put()) {
        const PutRequest& put = operation.request_put();
        const auto old = range(put.key(), "");
        if (put.prev_kv() && !old.empty()) *answer.mutable_response_put()->mutable_prev_kv() = old.front();
        twin.put(pairs, put.key(), put.value(), put.lease());
        changed = true;
        fill_header(*answer.mutable_response_put());
      } else if (operation.has_request_delete_range()) {
        const DeleteRangeRequest& erase = operation.request_delete_range();
        const auto old = range(erase.key(), erase.range_end());
        for (const mvccpb::KeyValue& kv : old) {
          if (erase.prev_kv()) *answer.mutable_response_delete_range()->add_prev_kvs() = kv;
          pairs.erase(kv.key());
          changed = true;
        }
        answer.mutable_response_delete_range()->set_deleted(static_cast<int64_t>(old.size()));
        fill_header(*answer.mutable_response_delete_range());
      } else {
        const auto found = range(operation.request_range().key(), operation.request_range().range_end());
        for (const mvccpb::KeyValue& kv : found) *answer.mutable_response_range()->add_kvs() = kv;
        answer.mutable_response_range()->set_count(static_cast<int64_t>(found.size()));
        fill_header(*answer.mutable_response_range());
      }
    }
    return response;
  }

  const Twin& twin;
  const Twin::Pairs before;
  Twin::Pairs pairs;
  bool changed = false;
};

class KeyspaceModel : public KeyspaceTest, public testing::WithParamInterface<uint64_t> {
 protected:
  Random random{1};
  Twin twin;

  std::string key() { return std::string(1, static_cast<char>('a' + random.below(6))) + (random.below(3) == 0 ? "x" : ""); }
  std::pair<std::string, std::string> interval() {
    switch (random.below(4)) {
      case 0: return {key(), ""};
      case 1: return {key(), std::string(1, '\0')};
      case 2: return {std::string(1, '\0'), std::string(1, '\0')};
      default: return {key(), key()};
    }
  }
  static bool inside(const std::string& k, const std::string& from, const std::string& to) {
    if (to.empty()) return k == from;
    return k >= from && (to == std::string(1, '\0') || k < to);
  }

  void random_put() {
    const std::string k = key(), value = std::to_string(random.below(5));
    const int64_t lease = random.below(4) == 0 ? 1 + static_cast<int64_t>(random.below(2)) : 0;
    put(k, value, lease);
    auto pairs = twin.at(twin.revision);
    twin.put(pairs, k, value, lease);
    twin.commit(std::move(pairs), true);
  }
  void random_delete() {
    const auto [from, to] = interval();
    const int64_t deleted = erase(from, to).deleted();
    auto pairs = twin.at(twin.revision);
    const auto gone = std::erase_if(pairs, [&](const auto& pair) { return inside(pair.first, from, to); });
    EXPECT_EQ(deleted, static_cast<int64_t>(gone));
    twin.commit(std::move(pairs), gone > 0);
  }
  Compare random_compare() {
    Compare compare;
    compare.set_key(key());
    compare.set_result(static_cast<Compare::CompareResult>(random.below(4)));
    const auto number = static_cast<int64_t>(random.below(4));
    const auto revision = static_cast<int64_t>(random.below(static_cast<size_t>(twin.revision) + 1));
    compare.set_target(static_cast<Compare::CompareTarget>(random.below(5)));
    switch (compare.target()) {
      case Compare::VERSION: compare.set_version(number); break;
      case Compare::CREATE: compare.set_create_revision(revision); break;
      case Compare::MOD: compare.set_mod_revision(revision); break;
      case Compare::LEASE: compare.set_lease(number); break;
      default: compare.set_value(std::to_string(number)); break;
    }
    return compare;
  }
  /// Compares, then reads, puts and deletes, at up to three levels. `used`: keys with an operation; two puts of one are refused.
  void fill(TxnRequest& txn, std::set<std::string>& used, int depth = 0) {
    for (size_t i = random.below(3); i > 0; --i) *txn.add_compare() = random_compare();
    for (const bool branch : {true, false}) {
      for (size_t i = random.below(3); i > 0; --i) {
        RequestOp* operation = branch ? txn.add_success() : txn.add_failure();
        const std::string k = key();
        const bool with_before = random.below(2) == 0;
        if (depth < 2 && random.below(4) == 0) {
          fill(*operation->mutable_request_txn(), used, depth + 1);
        } else if (random.below(8) == 0) {  // up to the last key: it may meet puts of the same transaction
          operation->mutable_request_delete_range()->set_key(k);
          operation->mutable_request_delete_range()->set_range_end(std::string(1, '\0'));
          operation->mutable_request_delete_range()->set_prev_kv(with_before);
        } else if (!used.insert(k).second || random.below(3) == 0) {
          operation->mutable_request_range()->set_key(k);
          if (with_before) operation->mutable_request_range()->set_range_end(std::string(1, '\0'));
        } else if (random.below(2) == 0) {
          operation->mutable_request_put()->set_key(k);
          operation->mutable_request_put()->set_value("t");
          operation->mutable_request_put()->set_prev_kv(with_before);
        } else {
          operation->mutable_request_delete_range()->set_key(k);
          operation->mutable_request_delete_range()->set_prev_kv(with_before);
        }
      }
    }
  }
  void random_txn() {
    TxnRequest request;
    std::set<std::string> used;
    fill(request, used);
    TwinTxn wanted(twin);
    TxnResponse answer = wanted.run(request);
    twin.commit(std::move(wanted.pairs), wanted.changed);
    answer.mutable_header()->set_cluster_id(kHeader.cluster_id);
    answer.mutable_header()->set_member_id(kHeader.member_id);
    answer.mutable_header()->set_raft_term(kHeader.raft_term);
    answer.mutable_header()->set_revision(twin.revision);
    Outcome outcome = keyspace->txn(request, &kHeader, {.defers_large_answer = true, .limits_visits = true}).value();
    if (outcome.is_deferred()) {
      outcome = keyspace->open_answer(request, outcome, kHeader);
      // Neither later writes nor a compaction change the answer.
      random_put();
      random_delete();
      random_compact();
      write();
      compact_all();
      outcome.response = outcome.reader->read_all().value();
    }
    EXPECT_EQ(parsed<TxnResponse>(outcome).DebugString(), answer.DebugString()) << request.DebugString();
  }
  void random_compact() {
    const int64_t revision = static_cast<int64_t>(random.below(static_cast<size_t>(twin.revision) + 2));
    const bool good = revision <= twin.revision && (revision > twin.compacted || twin.compacted == 0);
    EXPECT_EQ(compact(revision).is_ok(), good) << revision;
    if (good) twin.compacted = revision;
  }
  void check_range() {
    const auto [from, to] = interval();
    const int64_t lowest = std::max<int64_t>(1, twin.compacted);
    const int64_t revision = random.below(2) == 0 ? 0 : lowest + static_cast<int64_t>(random.below(static_cast<size_t>(twin.revision - lowest) + 1));
    RangeRequest request = range_of(from, to, revision);
    std::vector<mvccpb::KeyValue> wanted;
    for (const auto& [k, kv] : twin.at(revision == 0 ? twin.revision : revision))
      if (inside(k, from, to)) wanted.push_back(kv);
    const int64_t count = static_cast<int64_t>(wanted.size());
    const auto bound = [&] { return random.below(5) == 0 ? static_cast<int64_t>(random.below(static_cast<size_t>(twin.revision) + 1)) : 0; };
    request.set_min_mod_revision(bound());
    request.set_max_mod_revision(bound());
    request.set_min_create_revision(bound());
    request.set_max_create_revision(bound());
    std::erase_if(wanted, [&](const auto& kv) {
      return (request.min_mod_revision() != 0 && kv.mod_revision() < request.min_mod_revision()) || (request.max_mod_revision() != 0 && kv.mod_revision() > request.max_mod_revision()) ||
             (request.min_create_revision() != 0 && kv.create_revision() < request.min_create_revision()) ||
             (request.max_create_revision() != 0 && kv.create_revision() > request.max_create_revision());
    });
    request.set_sort_target(static_cast<RangeRequest::SortTarget>(random.below(5)));
    request.set_sort_order(static_cast<RangeRequest::SortOrder>(random.below(3)));
    const auto less = [&](const mvccpb::KeyValue& a, const mvccpb::KeyValue& b) {
      switch (request.sort_target()) {
        case RangeRequest::VERSION: return a.version() < b.version();
        case RangeRequest::CREATE: return a.create_revision() < b.create_revision();
        case RangeRequest::MOD: return a.mod_revision() < b.mod_revision();
        case RangeRequest::VALUE: return a.value() < b.value();
        default: return a.key() < b.key();
      }
    };
    std::stable_sort(wanted.begin(), wanted.end(), [&](const auto& a, const auto& b) { return request.sort_order() == RangeRequest::DESCEND ? less(b, a) : less(a, b); });
    if (random.below(4) == 0) {
      request.set_keys_only(true);
      for (auto& kv : wanted) kv.clear_value();
    }
    const auto limit = static_cast<int64_t>(random.below(4));
    request.set_limit(limit);
    const bool more = limit > 0 && static_cast<int64_t>(wanted.size()) > limit;
    if (more) wanted.resize(static_cast<size_t>(limit));
    const RangeResponse response = get(request);
    EXPECT_EQ(response.count(), count);
    EXPECT_EQ(response.more(), more);
    ASSERT_EQ(response.kvs_size(), static_cast<int>(wanted.size()));
    for (int i = 0; i < response.kvs_size(); ++i) EXPECT_EQ(response.kvs(i).SerializeAsString(), wanted[static_cast<size_t>(i)].SerializeAsString());
  }
  /// History from the compaction on, replayed, gives every state again.
  void check_history() {
    write();
    const int64_t from = std::max<int64_t>(2, twin.compacted);
    if (from > twin.revision) return;
    Twin::Pairs pairs = twin.at(from - 1);
    int64_t current = from;
    int64_t next = from;
    const auto visit = [&](Event&& event) {
      if (event.revision.main != current) {
        EXPECT_EQ(pairs.size(), twin.at(current).size());
        current = event.revision.main;
      }
      mvccpb::KeyValue kv;
      ASSERT_TRUE(kv.ParseFromArray(event.kv.data(), static_cast<int>(event.kv.size())));
      EXPECT_EQ(kv.key(), event.key.view());
      EXPECT_EQ(event.is_create, !event.is_delete && !pairs.contains(kv.key()));
      if (event.previous.main > twin.compacted) {
        const Twin::Pairs& before = twin.at(event.revision.main - 1);  // not what the revision itself did to the key
        ASSERT_TRUE(before.contains(kv.key()));
        EXPECT_EQ(event.previous.main, before.at(kv.key()).mod_revision());
      }
      // Of what the compacted revision itself put and deleted, the deletion is left.
      if (event.is_delete) EXPECT_TRUE(pairs.erase(kv.key()) == 1 || event.revision.main == twin.compacted);
      else pairs[kv.key()] = kv;
    };
    for (Revision at{next, 0}; at.main <= twin.revision;) {
      const Revision stopped = keyspace->history(at, twin.revision, random.below(200), visit).value();
      ASSERT_GT(stopped, at);
      at = stopped;
    }
    ASSERT_EQ(pairs.size(), twin.at(twin.revision).size());
    for (const auto& [k, kv] : twin.at(twin.revision)) EXPECT_EQ(pairs[k].SerializeAsString(), kv.SerializeAsString());
  }
  void check_leases() {
    for (const int64_t lease : {1, 2}) {
      std::set<std::string> keys;
      for (const auto& [k, kv] : twin.at(twin.revision))
        if (kv.lease() == lease) keys.insert(k);
      EXPECT_EQ(book.leases[lease], keys);
    }
  }
};

TEST_P(KeyspaceModel, DoesWhatItsTwinDoes) {
  const char* asked = std::getenv("RALLYPOINT_SEED");
  const uint64_t seed = asked != nullptr ? std::strtoull(asked, nullptr, 10) : GetParam();
  SCOPED_TRACE("replay: RALLYPOINT_SEED=" + std::to_string(seed));
  random = Random(seed);
  settings.cache_bytes_max = random.below(2) == 0 ? 0 : 4096;
  if (seed % 2 == 0) settings.answer_keys_max = random.below(3);
  book.leases[1], book.leases[2];
  reopen();
  for (int step = 0; step < 400 && !HasFailure(); ++step) {
    switch (random.below(12)) {
      case 0: case 1: case 2: random_put(); break;
      case 3: random_delete(); break;
      case 4: case 5: random_txn(); break;
      case 6: random_compact(); break;
      case 7: {
        write();
        ASSERT_TRUE(keyspace->compact_slice(1 + random.below(5)).is_ok());
        write();
        break;
      }
      case 8: check_history(); break;
      case 9: {
        // A restart, in the middle of a compaction's deleting perhaps: hash and digest depend on neither.
        write();
        const auto hash = keyspace->hash_kv(0).value();
        const uint64_t digest = keyspace->digest();
        reopen();
        EXPECT_EQ(keyspace->hash_kv(0).value().hash, hash.hash);
        EXPECT_EQ(keyspace->digest(), digest);
        check_leases();
        break;
      }
      default: check_range(); break;
    }
    EXPECT_EQ(keyspace->revision(), twin.revision);
    EXPECT_EQ(keyspace->keys(), twin.at(twin.revision).size());
  }
  compact_all();
  check_history();
  check_leases();
}

INSTANTIATE_TEST_SUITE_P(Seeds, KeyspaceModel, testing::Range<uint64_t>(1, 61));

}  // namespace
}  // namespace rallypoint::mvcc
