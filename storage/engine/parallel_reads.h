// ParallelReads lets pure code have many reads of the engine in flight. A thread that has helpers installs
// them (server/common/threads/read_workers.h). On any other thread, and so in the simulation, the reads run
// in order.
#pragma once

#include <cstddef>
#include <functional>

#include "raft/base/yield.h"

namespace rallypoint::storage {

class ParallelReads {
 public:
  using Read = std::function<void(size_t number)>;

  /// Calls `read` once for each number below `count`, maybe on other threads, and waits for all calls.
  static void run(size_t count, const Read& read) {
    if (of_thread_ != nullptr && count > 1) return of_thread_->spread(count, read);
    for (size_t number = 0; number < count; ++number) {
      yield_point();
      read(number);
    }
  }

 protected:
  ~ParallelReads() = default;
  void install_on_this_thread() { of_thread_ = this; }

 private:
  virtual void spread(size_t count, const Read& read) = 0;

  static inline thread_local ParallelReads* of_thread_ = nullptr;
};

}  // namespace rallypoint::storage
