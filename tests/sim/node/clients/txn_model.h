// TxnModel: executes a transaction of etcd's v3 API on a copy of the keys that History has at a revision.
// All compares, nested ones included, see the state before the transaction. Each operation sees what the
// earlier ones have left. The responses have no headers.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "tests/sim/node/history.h"

namespace rallypoint::node_sim {

class TxnModel {
 public:
  /// Requests may use only the keys in this range.
  static constexpr const char* kFirstKey = "t";
  static constexpr const char* kEndKey = "u";

  TxnModel(const History& history, int64_t revision);
  etcdserverpb::TxnResponse run(const etcdserverpb::TxnRequest& request);
  /// True if the history has exactly the model's keys at that revision.
  [[nodiscard]] bool equals_history_at(int64_t revision) const;

 private:
  [[nodiscard]] bool holds(const etcdserverpb::Compare& compare) const;
  [[nodiscard]] std::vector<mvccpb::KeyValue> find(const std::string& key, const std::string& end,
                                                   int64_t revision = 0) const;
  [[nodiscard]] etcdserverpb::RangeResponse range(const etcdserverpb::RangeRequest& request) const;
  etcdserverpb::PutResponse put(const etcdserverpb::PutRequest& request);
  etcdserverpb::DeleteRangeResponse erase(const etcdserverpb::DeleteRangeRequest& request);

  const History& history_;
  const int64_t revision_;
  std::map<std::string, mvccpb::KeyValue> pairs_;
};

}  // namespace rallypoint::node_sim
