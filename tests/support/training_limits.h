// Gives training small limits, so that a test soon reaches them.
#pragma once

#include <memory>

#include "server/training/state/training_state.h"

namespace rallypoint::server {

/// Returns a value for StateSettings::make_service.
inline auto training_with(const rendezvous::JobBook::Limits& limits) {
  return [limits](const StateHost& host) { return std::make_unique<TrainingState>(host, limits); };
}

}  // namespace rallypoint::server
