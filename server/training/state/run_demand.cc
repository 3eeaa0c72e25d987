#include "server/training/state/run_demand.h"

#include "rendezvous/counted_bytes.h"
#include "rendezvous/dispatch.h"
#include "rendezvous/store/store_request.h"
#include "server/training/state/rally_state.h"

namespace rallypoint::server {
namespace {

using rendezvous::Job;
using rendezvous::kSmallRowBytes;

/// Of a new job with its first events.
constexpr uint64_t kNewJobBytes = 4 * kSmallRowBytes;
constexpr RunDemand kOnlyHistory{{}, true};

SpaceUse added_bytes(uint64_t after, uint64_t before = 0) {
  return {.bytes = static_cast<int64_t>(after) - static_cast<int64_t>(before)};
}

/// An ended job and its closed run count again when they are opened.
SpaceUse growth_of_opening(const std::string& id, const RallyState& rally) {
  const Job* job = rally.jobs().find(id);
  if (job != nullptr && !rendezvous::is_final(job->row().state())) return {};
  SpaceUse growth = added_bytes(kNewJobBytes + rally.jobs().row_bytes(id) + rally.runs().closed_bytes(id));
  growth.jobs = 1;
  return growth;
}

/// An ended job and its closed run count against no quota, but they must not outgrow one.
SpaceUse use_if_ended(const std::string& id, const RallyState& rally) {
  const Job* job = rally.jobs().find(id);
  if (job == nullptr || !rendezvous::is_final(job->row().state())) return {};
  return added_bytes(rally.jobs().row_bytes(id) + rally.runs().closed_bytes(id));
}

RunDemand demand_of_write(const v1::JoinRequest& request, const RallyState& rally) {
  SpaceUse growth = growth_of_opening(request.run(), rally);
  const rendezvous::Run* run = rally.runs().find(request.run());
  const uint64_t node_bytes = request.node().ByteSizeLong();
  if (run == nullptr) growth += added_bytes(rendezvous::kMainRowBytes + request.ByteSizeLong() - node_bytes);
  if (run == nullptr || !run->nodes().contains(request.node().name()))
    growth += added_bytes(rendezvous::kNodeRowBytes + rendezvous::kSeatBytes + request.ByteSizeLong());
  else if (const uint64_t old = run->nodes().at(request.node().name()).row.node().ByteSizeLong();
           node_bytes > old + kSmallRowBytes)  // A new agent of the node differs by a few bytes.
    growth += added_bytes(node_bytes, old);
  return {growth, true};
}

/// Like a join, it can create the run with its job, and a node.
RunDemand demand_of_write(const v1::HealthRequest& request, const RallyState& rally) {
  const rendezvous::Run* run = rally.runs().find(request.run());
  if (run == nullptr && !request.has_create_for_job_key()) return {};
  SpaceUse growth = use_if_ended(request.run(), rally);
  if (run == nullptr) {
    growth = growth_of_opening(request.run(), rally);
    growth += added_bytes(rendezvous::kMainRowBytes);
  }
  if (run == nullptr || !run->nodes().contains(request.node()))
    growth += added_bytes(rendezvous::kNodeRowBytes + request.ByteSizeLong());
  return {growth, true};
}

/// Below cluster version 6, a run keeps the unknown fields of a config, and each request can add more.
RunDemand demand_of_write(const v1::ConfigureRequest& request, const RallyState& rally) {
  return {use_if_ended(request.run(), rally), true};
}

RunDemand demand_of_write(const v1::ReopenRequest& request, const RallyState& rally) {
  return {growth_of_opening(request.run(), rally), true};
}

RunDemand demand_of_write(const v1::SubmitRequest& request, const RallyState& rally) {
  const Job* job = rally.jobs().find(request.job());
  SpaceUse growth = growth_of_opening(request.job(), rally);
  growth += added_bytes(request.data().size(), job == nullptr ? 0 : job->row().data().size());
  return {growth, true};
}

RunDemand demand_of_write(const v1::MoveRequest& request, const RallyState&) {
  return {{}, request.to() != v1::JOB_CANCELLED};
}

RunDemand demand_of_write(const v1::SetParamRequest& request, const RallyState& rally) {
  const Job* job = rally.jobs().find(request.job());
  if (job == nullptr || request.erase()) return {};
  const v1::Param* old = job->find_param(request.name());
  SpaceUse growth = added_bytes(request.value().size(), old == nullptr ? 0 : old->value().size());
  // The key of the row and its value both have the two names.
  if (old == nullptr)
    growth += added_bytes(kSmallRowBytes + 2 * (request.job().size() + request.name().size()));
  if (growth.bytes > 0) growth += use_if_ended(request.job(), rally);
  return {growth};
}

RunDemand demand_of_write(const v1::ReportRequest& request, const RallyState& rally) {
  const Job* job = rally.jobs().find(request.job());
  if (job == nullptr) return {};
  const auto old = job->workers_by_rank().find(request.worker().rank());
  const uint64_t bytes = request.worker().ByteSizeLong();
  if (old == job->workers_by_rank().end())
    return {added_bytes(kSmallRowBytes + request.job().size() + bytes), true};
  return {added_bytes(bytes, old->second->ByteSizeLong()), true};
}

/// It takes a row for the party, and perhaps one for the barrier.
RunDemand demand_of_write(const v1::BarrierRequest& request, const RallyState&) {
  return {added_bytes(2 * (kSmallRowBytes + request.ByteSizeLong()))};
}

RunDemand demand_of_write(const v1::StoreRequest& request, const RallyState& rally) {
  if (!rendezvous::validate(request).is_ok()) return {};
  return {rally.store().growth_of(request), request.operation() == v1::STORE_CACHE};
}

}  // namespace

RunDemand demand_of(rendezvous::Kind kind, std::string_view bytes, const RallyState& rally) {
  using rendezvous::Demand;
  RunDemand demand = rendezvous::method_of(kind).demand == Demand::kHistory ? kOnlyHistory : RunDemand();
  rendezvous::for_each_method([&]<class Row>(Row) {
    if constexpr (Row::kRow.demand == Demand::kEstimated) {
      if (kind != Row::kRow.kind) return;
      typename Row::Request request;
      if (request.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())))
        demand = demand_of_write(request, rally);
    }
  });
  return demand;
}

}  // namespace rallypoint::server
