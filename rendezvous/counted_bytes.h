// What the rows of ended jobs and closed runs count against JobBook::Limits::ended_bytes_max.
//
// The counts decide which jobs are forgotten, so they are replicated rules of cluster version 5. They follow
// from the rows alone. Texts for people count as fixed amounts, because builds may word them differently
// (rendezvous/row_hash.h). The fixed amounts are about what a member needs in memory.
#pragma once

#include <cstdint>
#include <string_view>

#include "rendezvous/job.pb.h"
#include "rendezvous/job_status.pb.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// Of an event, a parameter, a worker, a barrier or a party.
inline constexpr uint64_t kSmallRowBytes = 512;
inline constexpr uint64_t kNodeRowBytes = 1024;
inline constexpr uint64_t kSeatBytes = 640;
/// Of the record of a round.
inline constexpr uint64_t kRoundRowBytes = 1024;
/// Of a name in a list.
inline constexpr uint64_t kListedNameBytes = 48;
/// Of a run or a job.
inline constexpr uint64_t kMainRowBytes = 2048;

/// A cause may quote a client, so it counts as the longest text that a client can send.
inline uint64_t counted_cause_bytes(std::string_view cause) {
  return cause.empty() ? 0 : 4096;
}

/// The two frequent events count less. The cause of a checkpoint is the client's text alone, and an event
/// about a straggler quotes no text.
inline uint64_t counted_cause_bytes(const v1::JobEvent& event) {
  if (event.from() == event.to() && event.attempt() != 0 && event.to() != v1::JOB_RESTARTING) return 0;
  return event.to() == v1::JOB_CHECKPOINTING ? event.cause().size() : counted_cause_bytes(event.cause());
}

inline uint64_t counted_bytes(const v1::Run& run) {
  return kMainRowBytes + run.id().size() + run.job_key().size() + run.command_key().size() +
         run.dialect().size() + run.config().ByteSizeLong();
}

inline uint64_t counted_bytes(const v1::Member& node) {
  return kNodeRowBytes + node.run().size() + node.node().ByteSizeLong() + node.health_reason().size() +
         node.facts().ByteSizeLong() + node.predecessor().size() + node.challenger().ByteSizeLong() +
         node.challenger_facts().ByteSizeLong() + node.wanted().ByteSizeLong() + node.traits().host().size() +
         node.challenger_traits().host().size() + node.traits().sort_name().size() +
         node.challenger_traits().sort_name().size() + node.promise_reason().size() +
         sizeof(int64_t) * static_cast<uint64_t>(node.failures_us_size());
}

/// Takes O(seats).
inline uint64_t counted_bytes(const v1::Round& round) {
  uint64_t bytes = round.rank_zero().ByteSizeLong();
  for (const v1::Seat& seat : round.seats()) bytes += kSeatBytes + seat.ByteSizeLong();
  return bytes;
}

inline uint64_t counted_bytes(const v1::RoundNodes& changes) {
  return changes.ByteSizeLong() + kListedNameBytes * (uint64_t{changes.in_count()} + changes.out_count());
}

inline uint64_t counted_bytes(const v1::Job& job) {
  return kMainRowBytes + job.id().size() + job.data().size();
}

}  // namespace rallypoint::rendezvous
