// The one place that connects training to the store.
#include "server/common/layer.h"

#include "server/training/api/services.h"
#include "server/training/calls/training_calls.h"
#include "server/training/state/stored_rows.h"
#include "server/training/state/training_state.h"
#include "server/training/tcpstore/listen.h"

namespace rallypoint::server {

const Layer& layer() {
  static constexpr Layer kTraining{
      .make_state = [](const StateHost& host) -> std::unique_ptr<ReplicatedService> {
        return std::make_unique<TrainingState>(host);
      },
      .make_calls = [](const CallHost& host) -> std::unique_ptr<CallService> {
        return std::make_unique<TrainingCalls>(host);
      },
      .register_methods = register_training_services,
      .listen = tcpstore::listen,
      .mark_restored = mark_lighthouses_as_restored,
      .add_jump = add_attempt_jump,
      .mark_tokens_void = mark_runs_with_tokens,
      .is_opaque_row = is_data_of_worker_store};
  return kTraining;
}

}  // namespace rallypoint::server
