// KvClient: puts, reads, ranges, transactions, deletes and compactions, one at a time, through any member. Some writes
// carry an idempotency key and are repeated until their outcome is known; the history must have them once.
#pragma once

#include <memory>
#include <string>

#include "server/common/protocol/api.h"
#include "tests/sim/node/client_port.h"
#include "tests/sim/node/history.h"

namespace rallypoint::node_sim {

class KvClient {
 public:
  KvClient(World& world, size_t number) : world_(world), name_("c" + std::to_string(number)) {}
  void start() { later(); }
  [[nodiscard]] bool is_idle() const { return !busy_; }
  /// A last put and read through one member; both must succeed in the end.
  void prove(size_t node);
  [[nodiscard]] bool has_proved() const { return proof_ == 2; }

 private:
  void later();
  void next();
  void put(size_t node);
  void read(size_t node);
  void txn(size_t node);
  void remove(size_t node);
  void compact(size_t node);
  void write(size_t node, server::V3WriteKind kind, const google::protobuf::Message& message, std::function<void(const server::Reply*)> done);
  void ended();
  [[nodiscard]] std::string key();
  [[nodiscard]] std::string value() { return name_ + "-" + std::to_string(++values_); }
  [[nodiscard]] Duration patience();

  World& world_;
  std::string name_;
  uint64_t values_ = 0, keys_ = 0;
  bool busy_ = false;
  int64_t seen_ = 0;  ///< newest mod_revision met, for compares
  int proof_ = 0;
  size_t proof_node_ = 0;
};

}  // namespace rallypoint::node_sim
