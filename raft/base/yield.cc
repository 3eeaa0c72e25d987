#include "raft/base/yield.h"

#include <utility>

namespace rallypoint {

thread_local YieldScope* YieldScope::current_ = nullptr;

YieldScope::YieldScope(const std::function<void()>& handler, uint32_t steps)
    : handler_(handler), steps_per_yield_(steps), outer_(std::exchange(current_, this)) {}

YieldScope::~YieldScope() {
  current_ = outer_;
}

void YieldScope::run_handler() {
  steps_ = 0;
  current_ = nullptr;
  handler_();
  current_ = this;
}

}  // namespace rallypoint
