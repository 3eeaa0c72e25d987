#include "raft/base/yield.h"

#include <utility>

namespace rallypoint {

thread_local YieldScope* YieldScope::current_ = nullptr;

YieldScope::YieldScope(const std::function<void()>& duties, uint32_t steps) : duties_(duties), steps_(steps), before_(std::exchange(current_, this)) {}
YieldScope::~YieldScope() { current_ = before_; }

void YieldScope::take() {
  taken_ = 0;
  current_ = nullptr;
  duties_();
  current_ = this;
}

}  // namespace rallypoint
