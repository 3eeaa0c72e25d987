// YieldScope: a piece of work that may take seconds (deleting a million keys in one transaction) calls yield_point() at every step. If
// its thread has duties beside it, as the node loop has towards the other members, they are seen to now and then; else it costs
// next to nothing. The duties must not touch what the work is about.
#pragma once

#include <cstdint>
#include <functional>

namespace rallypoint {

/// While it lives, yield_point() sees to `duties` on this thread, once in `steps` calls, and never from within them.
class YieldScope {
 public:
  explicit YieldScope(const std::function<void()>& duties, uint32_t steps = 256);
  ~YieldScope();
  YieldScope(const YieldScope&) = delete;
  YieldScope& operator=(const YieldScope&) = delete;

 private:
  friend void yield_point();
  void take();

  static thread_local YieldScope* current_;
  const std::function<void()>& duties_;
  const uint32_t steps_;
  uint32_t taken_ = 0;
  YieldScope* const before_;
};

inline void yield_point() {
  if (YieldScope::current_ != nullptr && ++YieldScope::current_->taken_ >= YieldScope::current_->steps_) YieldScope::current_->take();
}

}  // namespace rallypoint
