// WorkerStore: replaces the TCPStore on rank 0. Each attempt of a run has a replicated table of keys and
// queues, which does not depend on any process of the job and is deleted when the attempt ends. Messages:
// rendezvous/store.proto.
//
// Fencing: a run has at most one attempt at a time (begin_attempt, end_attempt). A request for another
// attempt is refused, so that a worker of an old round can't disturb the next one. Attempt 0 is for runs
// without rounds and always exists.
//
// From cluster version 5 on, the keys of attempt 0 end with the job of their run (end_job), unless they are
// kept. Keys are kept if their writer asks for it, or if they are from an earlier version: version 1 promised
// to store them until they are cleared, and the rows of versions 2 to 4 do not say which version wrote a key.
// The exception is a table that those versions were about to remove with the last client of a port.
//
// From cluster version 6 on, the keys that would end with the job stay as leftovers, so that its driver can
// read the result. They count against no quota and no other limit, and the owner removes them
// (erase_leftovers). Whatever is written after the end is no leftover, and reaches the next launch.
//
// Pure; see rendezvous/part.h.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "rendezvous/part.h"
#include "rendezvous/store.pb.h"
#include "rendezvous/store/store_table.h"

namespace rallypoint::rendezvous {

class WorkerStore final : public Part {
  struct Run;
  using Runs = std::map<std::string, Run, std::less<>>;

 public:
  /// Before cluster version 3, a table has at most 512 MiB and all tables have at most 2 GiB.
  struct Limits {
    StoreTable::Limits table;
    size_t runs_max = 20'000;                ///< see counted_stores()
    uint64_t bytes_max = uint64_t{8} << 30;  ///< of all tables; they are in memory
    int64_t leftover_bytes_max = 256 << 20;  ///< of SpaceUse::leftover_bytes; the owner keeps to it
  };
  static constexpr char kAttemptRowPrefix = 'a';  ///< + run: its attempt, u64 big-endian

  WorkerStore() = default;
  explicit WorkerStore(const Limits& limits) : limits_(limits) {}

  // ---- attempts, as the runs begin and end them ----
  /// The attempt begins, with an empty table; an older one of the run ends. Ignored unless it is newer.
  void begin_attempt(const std::string& run, uint64_t attempt, Touched& touched, int64_t wall_us = 0);
  /// Ignored if it is not the run's current one.
  void end_attempt(const std::string& run, uint64_t attempt, Touched& touched);
  /// 0 = none.
  [[nodiscard]] uint64_t attempt_of(std::string_view run) const;
  /// The job of the run has ended. What is not kept in the table of attempt 0 becomes leftovers. It is removed
  /// in cluster version 5, and if it exceeds leftover_bytes_max() by itself. Does nothing before version 5.
  /// Without `may_leave_keys`, the keys that are not kept end at once.
  void end_job(std::string_view run, Instant now, bool may_leave_keys = true);
  [[nodiscard]] bool has_leftovers(std::string_view run) const;
  void erase_leftovers(std::string_view run);
  /// The run whose table of attempt 0 has accepted a request from the log since the last call; empty = none.
  std::string take_used_run() { return std::exchange(used_run_, {}); }

  /// Removes a slice of what has ended in bulk, about `work_max` short keys. It changes rows, but no answer and
  /// no digest, so each member calls it at its own pace. False = there was nothing to do.
  bool remove_ended(int64_t work_max);
  /// The part of remove_ended() that only frees memory and changes no row.
  void free_ended(int64_t work_max) { garbage_.free(work_max); }

  struct LongList {
    std::unique_ptr<KeyListing> keys;
    std::string other_fields;  ///< of the response
  };
  /// In place of ask(), for a STORE_LIST that must be answered in slices. nullopt for any other request.
  [[nodiscard]] std::optional<LongList> open_long_list(std::string_view request) const;

  /// Lists the tables of the runs whose names pass the filter. The state of their jobs is left empty.
  [[nodiscard]] v1::ListStoresResponse list(const v1::ListStoresRequest& request,
                                            const std::function<bool(std::string_view)>& is_visible) const;

  // ---- Part ----
  Status load(const storage::EngineView& view) override;
  Answer apply(Kind kind, std::string_view request, const Moment& moment, Touched& touched) override;
  [[nodiscard]] Answer ask(Kind kind, std::string_view request) const override;
  void collect_changes(storage::WriteBatch& batch) override;
  [[nodiscard]] uint64_t digest() const override;

  [[nodiscard]] size_t runs() const { return runs_.size(); }
  [[nodiscard]] uint64_t bytes() const { return bytes_; }

  // ---- for quotas (store_use.cc) ----
  /// An upper bound of what a valid request would add to use(), apart from patterns.
  [[nodiscard]] SpaceUse growth_of(const v1::StoreRequest& request) const;
  /// Null if the run has no such table now.
  [[nodiscard]] const StoreTable* find_table(std::string_view run, uint64_t attempt) const;
  /// True if remove_ended() has rows to delete.
  [[nodiscard]] bool has_dead_keys() const { return !runs_with_dead_keys_.empty(); }
  [[nodiscard]] const SpaceUse& use() const { return use_; }
  /// By the name of the run. Each entry has a use().
  [[nodiscard]] const Runs& all() const { return runs_; }
  /// What counts against Limits::runs_max: the runs with a table, apart from inherited ones. From cluster
  /// version 5 on only tables of attempt 0 count, because the limit of runs bounds the others.
  [[nodiscard]] int64_t counted_stores() const {
    return (version_ >= since::kStoreLifetimes ? use_.stores : static_cast<int64_t>(runs_.size())) -
           static_cast<int64_t>(inherited_);
  }
  [[nodiscard]] int64_t stores_max() const { return static_cast<int64_t>(limits_.runs_max); }
  [[nodiscard]] int64_t bytes_max() const { return static_cast<int64_t>(limits_.bytes_max); }
  [[nodiscard]] int64_t leftover_bytes_max() const { return limits_.leftover_bytes_max; }

  /// Grows whenever a cached key may have changed (rendezvous/tcpstore/cache_rules.h). It is not replicated.
  [[nodiscard]] uint64_t revocations() const { return revocations_; }
  /// The runs in which that has happened since revocations() returned `count`.
  [[nodiscard]] std::vector<std::string> runs_revoked_after(uint64_t count) const;

 private:
  struct Run {
    uint64_t attempt = 0;               ///< 0 = none at present
    std::unique_ptr<StoreTable> table;  ///< of the attempt
    std::unique_ptr<StoreTable> loose;  ///< attempt 0; made by the first write
    uint64_t last_revocation = 0;       ///< a value of revocations()
    bool is_inherited = false;          ///< `loose` is from before cluster version 5; see inherited_
    SpaceUse measured;                  ///< its part of use_
    [[nodiscard]] const SpaceUse& use() const { return measured; }
  };
  /// nullptr = attempt 0, and nothing has been written yet. FailedPrecondition = it is not the run's current
  /// attempt.
  [[nodiscard]] Result<const StoreTable*> find(const v1::StoreRequest& request) const;
  /// Like find(), but creates the table of attempt 0.
  Result<StoreTable*> table_for(const v1::StoreRequest& request);
  /// ResourceExhausted if what the request writes may not fit.
  [[nodiscard]] Status room_for(const StoreTable& table, const v1::StoreRequest& request) const;
  /// Executes a request from the log, with one of the functions below.
  Answer write(StoreTable& table, const v1::StoreRequest& request, Instant now, Touched& touched);
  Answer add(StoreTable& table, const v1::StoreRequest& request, Touched& touched);
  Answer set(StoreTable& table, const v1::StoreRequest& request, Touched& touched);
  Answer compare_set(StoreTable& table, const v1::StoreRequest& request, Touched& touched);
  Answer append(StoreTable& table, const v1::StoreRequest& request, Touched& touched);
  Answer push(StoreTable& table, const v1::StoreRequest& request, Touched& touched);
  Answer pop(StoreTable& table, const v1::StoreRequest& request);
  Answer update_port(StoreTable& table, const v1::StoreRequest& request, Instant now);
  void set_and_wake(StoreTable& table, std::string_view key, std::string_view value, Touched& touched);
  [[nodiscard]] bool is_incremental() const { return version_ >= since::kIncrementalStores; }
  Status read_rows(const storage::EngineView& view);
  /// False if the row is malformed.
  bool load_table_row(std::string_view key, std::string_view value);
  [[nodiscard]] bool changes_ports(const StoreTable& table, const v1::StoreRequest& request) const;
  /// Answers without changing the table, or says that the request must wait or go through the log.
  [[nodiscard]] Answer read(const StoreTable& table, const v1::StoreRequest& request) const;
  void drop(Run& run, Touched& touched);
  /// Calls `change` with the run's table of attempt 0, if it has one. The table keeps its time of creation.
  void change_loose(std::string_view run, const std::function<void(StoreTable&)>& change);
  /// What these keys and items would count as leftovers.
  static int64_t counted_leftover_bytes(const StoreTable::Size& size);
  /// Call this after each change of `loose`. It deletes an empty table, and with it a run without an attempt.
  void settle_loose(Runs::iterator run);
  /// Call this after each change of a run's tables, and before the run is erased.
  void measure(Runs::value_type& named);
  /// Brings a table that was just loaded into the form of the present version.
  void migrate(StoreTable& table);

  Limits limits_;
  ClusterVersion loaded_version_ = ClusterVersion::k1;  ///< of the last load()
  Runs runs_;
  /// The runs with is_inherited. They do not count for runs_max, because earlier versions have left tables
  /// behind until they reached it.
  size_t inherited_ = 0;
  std::set<std::string> runs_with_dead_keys_;  ///< in `loose`
  StoreGarbage garbage_;
  std::string used_run_;
  uint64_t bytes_ = 0;
  SpaceUse use_;
  uint64_t revocations_ = 0;
  uint64_t attempts_digest_ = 0;
  uint64_t tables_digest_ = 0;
  storage::WriteBatch rows_;
};

}  // namespace rallypoint::rendezvous
