// STORE_LIST of a large worker store as a long read (server/node/requests/long_read.h). Its keys are fixed
// when it is made, in the step that has checked the caller's permission. It runs on the node loop.
#pragma once

#include <memory>
#include <utility>

#include "rendezvous/store/worker_store.h"
#include "server/node/requests/long_read.h"

namespace rallypoint::server {

class StoreListRead final : public LongRead {
 public:
  explicit StoreListRead(rendezvous::WorkerStore::LongList list) : list_(std::move(list)) {}

  Result<Progress> next(const ReadContext&, mvcc::Pieces& out) override {
    out.add(list_.keys->take_slice());
    if (!list_.keys->is_done()) return Progress::kIncomplete;
    out.add(list_.other_fields);
    return Progress::kDone;
  }
  bool restart() override {
    list_.keys->restart();
    return true;
  }
  [[nodiscard]] bool ends_with_policy_change() const override { return false; }
  [[nodiscard]] bool keeps_its_state() const override { return true; }

 private:
  rendezvous::WorkerStore::LongList list_;
};

}  // namespace rallypoint::server
