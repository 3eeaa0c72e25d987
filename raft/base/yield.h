// Cooperative yielding. Work that may take seconds and cannot be split, such as deleting a million keys in
// one transaction, calls yield_point() at every step. A thread that must stay responsive installs a handler
// with a YieldScope: the node loop answers the other members from there. Without a scope, yield_point() does
// nothing.
#pragma once

#include <cstdint>
#include <functional>

namespace rallypoint {

/// While it exists, every `steps`-th yield_point() on this thread calls `handler`. The handler must outlive
/// the scope and must not touch the data of the interrupted work. Yield points inside the handler do nothing.
class YieldScope {
 public:
  explicit YieldScope(const std::function<void()>& handler, uint32_t steps = 256);
  ~YieldScope();
  YieldScope(const YieldScope&) = delete;
  YieldScope& operator=(const YieldScope&) = delete;

 private:
  friend void yield_point();
  void run_handler();

  static thread_local YieldScope* current_;
  const std::function<void()>& handler_;
  const uint32_t steps_per_yield_;
  uint32_t steps_ = 0;  ///< since the handler last ran
  YieldScope* const outer_;
};

inline void yield_point() {
  YieldScope* const scope = YieldScope::current_;
  if (scope != nullptr && ++scope->steps_ >= scope->steps_per_yield_) scope->run_handler();
}

}  // namespace rallypoint
