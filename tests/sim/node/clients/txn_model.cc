#include "tests/sim/node/clients/txn_model.h"

#include <algorithm>
#include <compare>

namespace rallypoint::node_sim {
namespace {

using etcdserverpb::Compare;
using etcdserverpb::RangeRequest;
using mvccpb::KeyValue;

std::strong_ordering order_by_compare(const KeyValue& pair, const Compare& compare) {
  switch (compare.target()) {
    case Compare::VERSION:
      return pair.version() <=> compare.version();
    case Compare::CREATE:
      return pair.create_revision() <=> compare.create_revision();
    case Compare::MOD:
      return pair.mod_revision() <=> compare.mod_revision();
    case Compare::LEASE:
      return pair.lease() <=> compare.lease();
    default:
      return pair.value() <=> compare.value();
  }
}

bool sorts_before(const KeyValue& a, const KeyValue& b, RangeRequest::SortTarget target) {
  switch (target) {
    case RangeRequest::VERSION:
      return a.version() < b.version();
    case RangeRequest::CREATE:
      return a.create_revision() < b.create_revision();
    case RangeRequest::MOD:
      return a.mod_revision() < b.mod_revision();
    case RangeRequest::VALUE:
      return a.value() < b.value();
    default:
      return a.key() < b.key();
  }
}

}  // namespace

TxnModel::TxnModel(const History& history, int64_t revision) : history_(history), revision_(revision) {
  for (const KeyValue* pair : history.range(kFirstKey, kEndKey, revision)) pairs_[pair->key()] = *pair;
}

bool TxnModel::equals_history_at(int64_t revision) const {
  const auto theirs = history_.range(kFirstKey, kEndKey, revision);
  return std::equal(pairs_.begin(), pairs_.end(), theirs.begin(), theirs.end(),
                    [](const auto& own, const KeyValue* other) {
                      return own.second.SerializeAsString() == other->SerializeAsString();
                    });
}

std::vector<KeyValue> TxnModel::find(const std::string& key, const std::string& end, int64_t revision) const {
  if (revision != 0) return TxnModel(history_, revision).find(key, end);
  std::vector<KeyValue> found;
  for (const auto& [name, pair] : pairs_)
    if (end.empty() ? name == key : name >= key && name < end) found.push_back(pair);
  return found;
}

bool TxnModel::holds(const Compare& compare) const {
  std::vector<KeyValue> pairs = find(compare.key(), compare.range_end(), revision_);
  // A missing key has no value, and all its numbers are 0.
  if (pairs.empty() && compare.target() == Compare::VALUE) return false;
  if (pairs.empty()) pairs.emplace_back();
  return std::all_of(pairs.begin(), pairs.end(), [&](const KeyValue& pair) {
    const auto order = order_by_compare(pair, compare);
    if (compare.result() == Compare::NOT_EQUAL) return order != 0;
    return compare.result() == (order == 0 ? Compare::EQUAL : order < 0 ? Compare::LESS : Compare::GREATER);
  });
}

etcdserverpb::RangeResponse TxnModel::range(const RangeRequest& request) const {
  std::vector<KeyValue> pairs = find(request.key(), request.range_end(), request.revision());
  etcdserverpb::RangeResponse response;
  response.set_count(std::ssize(pairs));
  if (request.count_only()) return response;
  const auto is_outside = [](int64_t number, int64_t min, int64_t max) {
    return number < min || (max != 0 && number > max);
  };
  std::erase_if(pairs, [&](const KeyValue& pair) {
    return is_outside(pair.mod_revision(), request.min_mod_revision(), request.max_mod_revision()) ||
           is_outside(pair.create_revision(), request.min_create_revision(), request.max_create_revision());
  });
  const bool descends = request.sort_order() == RangeRequest::DESCEND;
  std::stable_sort(pairs.begin(), pairs.end(), [&](const KeyValue& a, const KeyValue& b) {
    return sorts_before(descends ? b : a, descends ? a : b, request.sort_target());
  });
  response.set_more(request.limit() != 0 && std::ssize(pairs) > request.limit());
  if (response.more()) pairs.resize(request.limit());
  for (KeyValue& pair : pairs) {
    if (request.keys_only()) pair.clear_value();
    *response.add_kvs() = pair;
  }
  return response;
}

etcdserverpb::PutResponse TxnModel::put(const etcdserverpb::PutRequest& request) {
  etcdserverpb::PutResponse response;
  KeyValue& pair = pairs_[request.key()];
  if (pair.version() != 0 && request.prev_kv()) *response.mutable_prev_kv() = pair;
  if (pair.version() == 0) pair.set_create_revision(revision_ + 1);
  pair.set_key(request.key());
  pair.set_value(request.value());
  pair.set_mod_revision(revision_ + 1);
  pair.set_version(pair.version() + 1);
  return response;
}

etcdserverpb::DeleteRangeResponse TxnModel::erase(const etcdserverpb::DeleteRangeRequest& request) {
  etcdserverpb::DeleteRangeResponse response;
  for (const KeyValue& pair : find(request.key(), request.range_end())) {
    response.set_deleted(response.deleted() + 1);
    if (request.prev_kv()) *response.add_prev_kvs() = pair;
    pairs_.erase(pair.key());
  }
  return response;
}

etcdserverpb::TxnResponse TxnModel::run(const etcdserverpb::TxnRequest& request) {
  etcdserverpb::TxnResponse response;
  response.set_succeeded(std::all_of(request.compare().begin(), request.compare().end(),
                                     [this](const Compare& compare) { return holds(compare); }));
  for (const auto& operation : response.succeeded() ? request.success() : request.failure()) {
    etcdserverpb::ResponseOp& answer = *response.add_responses();
    if (operation.has_request_txn()) *answer.mutable_response_txn() = run(operation.request_txn());
    if (operation.has_request_put()) *answer.mutable_response_put() = put(operation.request_put());
    if (operation.has_request_range()) *answer.mutable_response_range() = range(operation.request_range());
    if (operation.has_request_delete_range())
      *answer.mutable_response_delete_range() = erase(operation.request_delete_range());
  }
  return response;
}

}  // namespace rallypoint::node_sim
