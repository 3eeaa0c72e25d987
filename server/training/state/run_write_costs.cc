#include "server/training/state/run_write_costs.h"

#include <algorithm>

#include "rendezvous/dispatch.h"
#include "rendezvous/store/store_request.h"
#include "server/state/access_rules.h"
#include "server/training/state/run_demand.h"
#include "server/training/state/training_state.h"

namespace rallypoint::server {
namespace {

/// A longer request or kept answer carries a value, so its call does not only delete.
constexpr size_t kDeletingCallBytesMax = 1024;
/// Of the numbers in the rows of one call, and of the texts that the rules add to them.
constexpr uint64_t kCallRowsBytes = 1024;
/// A text of a call for a run can be in the log, in the rows of a node, the run and the job, and in events.
constexpr uint64_t kRunCallCopies = 8;
/// The rows of a run and its job are written once for each event of a call, such as a close and its cause.
constexpr uint64_t kMainRowWrites = 3;
/// A key of a store has rows for its value, marks, generation and pattern. A write may delete and add them.
constexpr uint64_t kRowsPerStoreKey = 6;
/// Of the parts of a store's row that are neither names nor values.
constexpr uint64_t kStoreRowBytes = 32;
/// The most that the rows of one unit of StoreSize::work() take, and the units by which a slice may overrun.
constexpr uint64_t kDeadKeyWorkBytes = 3072, kDeadKeyWorkOverrun = 8;

/// Of a row of the run's store that has this name and no value.
uint64_t store_row_bytes(std::string_view run, uint64_t name_bytes = 0) {
  return kStoreRowBytes + run.size() + name_bytes;
}

uint64_t store_value_bytes(const rendezvous::StoreTable* table, std::string_view key) {
  const std::string* value = table != nullptr ? table->find(key) : nullptr;
  return value != nullptr ? value->size() : 0;
}

/// What the rows that the call adds or deletes take besides their values. Items and blocks also pay for their
/// tombstones, because a delete does not see them until this call is applied.
uint64_t store_name_bytes(const v1::StoreRequest& call, const rendezvous::StoreTable* table) {
  constexpr uint64_t kBlockBytes = rendezvous::StoreKeys::kBlockBytes;
  uint64_t bytes = 0;
  for (const std::string& key : call.keys()) {
    uint64_t rows = kRowsPerStoreKey;
    if (call.operation() == v1::STORE_QUEUE_PUSH)
      rows += 2 * static_cast<uint64_t>(call.values_size());
    else if (call.operation() == v1::STORE_APPEND && !call.values().empty())
      rows += 2 * (call.values(0).size() / kBlockBytes);
    // Writing a value deletes the blocks of the old one. An append does so only if that is a leftover.
    if (call.operation() != v1::STORE_APPEND || (table != nullptr && table->is_leftover(key)))
      rows += store_value_bytes(table, key) / kBlockBytes;
    bytes += WriteCosts::kRowBytes + rows * store_row_bytes(call.run(), key.size());
  }
  return bytes;
}

/// A clear deletes one range, and then writes the patterns and ports again.
uint64_t store_clear_bytes(std::string_view run, const rendezvous::StoreTable& table) {
  uint64_t bytes = 0;
  for (const auto& [pattern, id] : table.patterns()) bytes += store_row_bytes(run, pattern.size());
  for (const auto& [name, port] : table.ports())
    bytes += store_row_bytes(run, name.size() + port.process.size());
  return bytes;
}

/// The rows of the nodes and the round, without the amounts that Run::bytes() adds for their memory.
uint64_t stored_run_bytes(const rendezvous::Run& run) {
  const uint64_t seats = run.round() != nullptr ? run.round()->seats_size() : 0;
  return run.bytes() - run.nodes().size() * (rendezvous::kNodeRowBytes - WriteCosts::kRowBytes) -
         seats * rendezvous::kSeatBytes;
}

WriteCost rare_cost(uint64_t bytes) {
  return {.bytes = bytes, .rare_bytes = bytes};
}

}  // namespace

WriteCost RunWriteCosts::of(const ServiceWrite& write) const {
  const auto& [kind, request, key, paid, is_of_member] = write;
  WriteCost cost = kind == rendezvous::Kind::kStoreCall  ? of_store_call(request, key, paid)
                   : kind == rendezvous::Kind::kSetDrain ? of_drain(request, key)
                                                         : of_run_call(kind, request, key, paid);
  // A member's own writes report lost agents. Its store calls come from the clients of a TCPStore port.
  cost.is_never_refused = is_of_member && kind != rendezvous::Kind::kStoreCall;
  if (cost.adds_rows || request.size() > kDeletingCallBytesMax) return cost += {.adds_rows = true};
  const RunDemand demand = demand_of(kind, request, rally_of(machine_));
  cost.adds_rows = demand.adds_history || demand.growth.bytes > 0;
  return cost;
}

// ---- Runs and jobs

WriteCost RunWriteCosts::of_run_call(rendezvous::Kind kind, std::string_view request, const WriteKey& key,
                                     const PaidRows& paid) const {
  const std::string run = run_named_by(request);
  const bool is_for_run = rendezvous::method_of(kind).handler == rendezvous::Handler::kRuns;
  const bool may_change_state = is_for_run || kind == rendezvous::Kind::kMoveJob;
  // The rows of its events repeat the name of the run.
  WriteCost cost{.bytes = kCallRowsBytes + 3 * request.size() + kRunCallCopies * run.size()};
  cost.unapplied.push_back({subject(Rows::kRun, run), kRowBytes + request.size()});
  if (may_change_state) cost += rare_cost(kRunCallCopies * request.size());
  cost += rare_cost(kMainRowWrites * main_row_bytes(run));
  if (may_change_state) {
    cost.rewritten_rows = 'r' + run;
    if (!paid.contains(cost.rewritten_rows)) cost += rare_cost(transition_bytes(run));
  }
  // The answer has what the request has stored, or the row of the run or the job. That of a join has its
  // round.
  const bool is_join = kind == rendezvous::Kind::kJoin;
  if (key.text.empty() || (is_join && machine_.cluster_version() >= since::kJoinsByIncarnation)) return cost;
  const uint64_t stored_bytes = main_row_bytes(run) + (is_join ? transition_bytes(run) : 0);
  add_kept_answer(key, 2 * request.size() + stored_bytes, cost);
  cost.rare_bytes += stored_bytes;
  return cost;
}

WriteCost RunWriteCosts::of_drain(std::string_view request, const WriteKey& key) const {
  const auto drain = parsed_or_empty<v1::SetDrainRequest>(request);
  const rendezvous::DrainNames nodes(drain.nodes().begin(), drain.nodes().end());
  // Each name is in the log, in a tombstone, and in the key and the value of a row.
  WriteCost cost{.bytes = kCallRowsBytes + 4 * request.size() +
                          static_cast<uint64_t>(drain.nodes_size()) * (kRowBytes + drain.reason().size())};
  const rendezvous::RunBook& runs = rally_of(machine_).runs();
  std::set<std::string_view> used;
  for (const std::string_view run : runs.open_runs())
    if (unapplied(Rows::kRun, run).writes != 0 || runs.find(run)->preview_drain(nodes, used))
      cost += rare_cost(kMainRowWrites * main_row_bytes(run) + transition_bytes(run));
  add_kept_answer(key, request.size(), cost);
  return cost;
}

uint64_t RunWriteCosts::main_row_bytes(std::string_view run) const {
  uint64_t bytes = kCallRowsBytes + 2 * unapplied(Rows::kRun, run).bytes_max;
  if (const rendezvous::Run* found = rally_of(machine_).runs().find(run))
    bytes += found->row().ByteSizeLong();
  if (const rendezvous::Job* job = rally_of(machine_).jobs().find(run)) bytes += job->row().ByteSizeLong();
  return bytes;
}

/// A new round has each node in its row, in its seat, and as rank 0 or in the job's record. The end of a
/// round marks the job's workers as finished, and deletes its barriers.
uint64_t RunWriteCosts::transition_bytes(std::string_view run) const {
  uint64_t bytes = 3 * unapplied(Rows::kRun, run).bytes + store_end_bytes(run);
  if (const rendezvous::Run* found = rally_of(machine_).runs().find(run))
    bytes += 3 * stored_run_bytes(*found);
  const rendezvous::Job* job = rally_of(machine_).jobs().find(run);
  if (job == nullptr) return bytes;
  for (const auto& [rank, worker] : job->workers_by_rank())
    bytes += kRowBytes + 2 * run.size() + worker->node().size() + worker->data().size();
  return bytes + job->barriers().bytes();
}

// ---- Worker stores

/// Each key is marked as a leftover, or loses its marks and is deleted.
uint64_t RunWriteCosts::store_end_bytes(std::string_view run) const {
  const rendezvous::StoreTable* table = rally_of(machine_).store().find_table(run, 0);
  if (table == nullptr) return 0;
  const rendezvous::StoreSize ending = table->ending_singly();
  return 4 * (ending.entries * store_row_bytes(run) + ending.bytes) + store_clear_bytes(run, *table);
}

WriteCost RunWriteCosts::of_store_call(std::string_view request, const WriteKey& key,
                                       const PaidRows& paid) const {
  const auto call = parsed_or_empty<v1::StoreRequest>(request);
  const rendezvous::WorkerStore& store = rally_of(machine_).store();
  const rendezvous::StoreTable* table = store.find_table(call.run(), call.attempt());
  WriteCost cost{.bytes = 3 * (kRowBytes + request.size()) + kRowsPerStoreKey * store_row_bytes(call.run()) +
                          store_name_bytes(call, table)};
  cost.unapplied.push_back({subject(Rows::kStore, call.run()), request.size()});
  if (call.operation() == v1::STORE_APPEND && !call.keys().empty()) {
    cost.rewritten_rows = 's' + call.run() + '\0' + std::to_string(call.attempt()) + '\0' + call.keys(0);
    cost.unapplied.push_back({subject(Rows::kAppends, call.run()), request.size()});
    uint64_t old_bytes = later_value_bytes(call, call.keys(0));
    if (machine_.cluster_version() >= since::kIncrementalStores)
      old_bytes = std::min<uint64_t>(old_bytes, rendezvous::StoreKeys::kBlockBytes);
    if (!paid.contains(cost.rewritten_rows)) cost.bytes += old_bytes;
  }
  if (call.operation() == v1::STORE_CLEAR && table != nullptr)
    cost.bytes += store_clear_bytes(call.run(), *table);
  // The keys end with the last client of a port.
  if (rendezvous::is_port_operation(call.operation())) cost += rare_cost(store_end_bytes(call.run()));
  // A write extends the time of a queued job.
  const rendezvous::Job* job = rally_of(machine_).jobs().find(call.run());
  if (call.attempt() == 0 &&
      (job != nullptr ? job->queue_deadline() != 0 : unapplied(Rows::kRun, call.run()).writes != 0))
    cost += rare_cost(main_row_bytes(call.run()));
  // It deletes as many dead keys of any store as it may add (WorkerStore::apply).
  if (const rendezvous::StoreSize added{static_cast<size_t>(call.values_size()), request.size()};
      store.has_dead_keys())
    cost += rare_cost((added.work() + kDeadKeyWorkOverrun) * kDeadKeyWorkBytes);
  if (key.text.empty()) return cost;
  const uint64_t answer_bytes = store_answer_bytes(call);
  // The answer or its error may quote the request.
  add_kept_answer(
      key, answer_bytes + (call.operation() == v1::STORE_COMPARE_SET ? request.size() : call.run().size()),
      cost);
  // No compaction frees a kept answer, so such a pop must leave the room that deletes need.
  cost.adds_rows = answer_bytes > kDeletingCallBytesMax;
  return cost;
}

/// The largest value that the key can have after the unapplied writes.
uint64_t RunWriteCosts::later_value_bytes(const v1::StoreRequest& call, std::string_view key) const {
  const rendezvous::StoreTable* table = rally_of(machine_).store().find_table(call.run(), call.attempt());
  return std::max(store_value_bytes(table, key), unapplied(Rows::kStore, call.run()).bytes_max) +
         unapplied(Rows::kAppends, call.run()).bytes;
}

/// The stored names and values that the answer may have.
uint64_t RunWriteCosts::store_answer_bytes(const v1::StoreRequest& call) const {
  const rendezvous::StoreTable* table = rally_of(machine_).store().find_table(call.run(), call.attempt());
  const UnappliedWrites::Total earlier = unapplied(Rows::kStore, call.run());
  if (call.operation() == v1::STORE_QUEUE_POP && !call.keys().empty()) {
    // Each unapplied call may be a pop, or may push the item that this one takes.
    const size_t stored_bytes =
        table != nullptr ? table->largest_item_bytes(call.keys(0), earlier.writes + 1) : 0;
    return std::max<uint64_t>(stored_bytes, earlier.bytes_max);
  }
  if (call.operation() == v1::STORE_LIST)
    return earlier.bytes + (table != nullptr ? table->bytes() + table->keys() * kStoreRowBytes : 0);
  if (rendezvous::must_log(call) && call.operation() != v1::STORE_COMPARE_SET) return 0;
  uint64_t bytes = 0;
  for (const std::string& key : call.keys()) bytes += kStoreRowBytes + later_value_bytes(call, key);
  return bytes;
}

}  // namespace rallypoint::server
