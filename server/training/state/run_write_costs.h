// RunWriteCosts: how many bytes of the disk a write of training takes. server/state/write_cost.h has the four
// parts of an estimate. Here the names that a row repeats are those of the run and the queue, and the old
// rows that a write may write again are a value that it appends to, or the nodes of its run.
#pragma once

#include <string>
#include <string_view>

#include "rendezvous/store.pb.h"
#include "server/state/write_cost.h"

namespace rallypoint::server {

class RunWriteCosts : private WriteCosts {
 public:
  explicit RunWriteCosts(const WriteCosts& costs) : WriteCosts(costs) {}

  [[nodiscard]] WriteCost of(const ServiceWrite& write) const;

 private:
  /// The unapplied writes of a run are counted apart for each of these.
  enum class Rows : char { kRun, kStore, kAppends };
  static UnappliedBytes::Subject subject(Rows rows, std::string_view run) {
    return {Subject::kService, static_cast<char>(rows) + std::string(run)};
  }
  [[nodiscard]] UnappliedWrites::Total unapplied(Rows rows, std::string_view run) const {
    return unapplied_ != nullptr ? unapplied_->of(subject(rows, run)) : UnappliedWrites::Total();
  }

  [[nodiscard]] WriteCost of_run_call(service::Kind kind, std::string_view request, const WriteKey& key,
                                      const PaidRows& paid) const;
  [[nodiscard]] WriteCost of_drain(std::string_view request, const WriteKey& key) const;
  [[nodiscard]] WriteCost of_store_call(std::string_view request, const WriteKey& key,
                                        const PaidRows& paid) const;
  [[nodiscard]] uint64_t later_value_bytes(const v1::StoreRequest& call, std::string_view key) const;
  [[nodiscard]] uint64_t store_answer_bytes(const v1::StoreRequest& call) const;
  /// What a write to this run or job may write again: every one, one that changes the state of the run, and
  /// one that ends the keys of its store.
  [[nodiscard]] uint64_t main_row_bytes(std::string_view run) const;
  [[nodiscard]] uint64_t transition_bytes(std::string_view run) const;
  [[nodiscard]] uint64_t store_end_bytes(std::string_view run) const;
};

}  // namespace rallypoint::server
