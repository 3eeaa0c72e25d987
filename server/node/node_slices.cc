// NodeLoop: the long work at the end of a turn (server/node/slice_pacer.h).
#include <algorithm>

#include "server/node/node_loop.h"

namespace rallypoint::server {

void NodeLoop::run_slices() {
  pacer_.observe(machine_->applied().index.value() + requests_.small_reads(), now_);
  V3Requests& v3 = requests_.v3();
  if (!v3.has_slices()) return;
  const Instant served = time_.monotonic();
  if (served < pacer_.paused_until()) return;
  if (ports_.serve) ports_.serve();  // the answers of this turn leave first
  const Instant began = time_.monotonic();
  const Instant until = began + pacer_.budget(began, served - now_);
  Instant now = began;
  for (uint32_t slices = 0; slices < settings_.slices_per_turn_max && now < until && v3.has_slices();
       ++slices) {
    if (const Status status = v3.run_slice(*machine_, now_, clock(), position()); !status.is_ok())
      return ports_.fatal(status);
    now = time_.monotonic();
  }
  pacer_.ran(began, now);
  requests_.flush();
}

Instant NodeLoop::next_tick() const {
  return has_slices() ? std::min(next_tick_, pacer_.paused_until()) : next_tick_;
}

}  // namespace rallypoint::server
