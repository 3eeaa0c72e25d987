#include "rendezvous/job/slow_rank.h"

#include <algorithm>
#include <span>
#include <tuple>
#include <vector>

#include "raft/base/yield.h"

namespace rallypoint::rendezvous {
namespace {

/// In percent of a step.
constexpr int64_t kLeadPercentMin = 5;
constexpr int64_t kSlowCostPercentMin = 5;

struct SampledRank {
  const v1::RankTimes* times;
  uint32_t seat;
};

/// One figure of at least two ranks.
class RoleFigure {
 public:
  RoleFigure(std::span<const SampledRank> ranks, uint32_t (v1::RankTimes::*figure)() const) {
    sorted_.reserve(ranks.size());
    for (const SampledRank& rank : ranks) sorted_.push_back((rank.times->*figure)());
    std::ranges::sort(sorted_);
  }

  /// `own` is one of the values.
  [[nodiscard]] int64_t median_without(uint32_t own) const {
    const auto other = [&](size_t i) { return int64_t{sorted_[sorted_[i] < own ? i : i + 1]}; };
    const size_t others = sorted_.size() - 1;
    return (other((others - 1) / 2) + other(others / 2)) / 2;
  }

 private:
  std::vector<uint32_t> sorted_;
};

struct Lead {
  SampledRank rank;
  int64_t permille;  ///< of a step
  int64_t least_cost_percent;
};

void add_leads(std::span<const SampledRank> role, std::vector<Lead>& leads) {
  if (role.size() < 2) return;
  const RoleFigure own_high(role, &v1::RankTimes::own_high_us), longest(role, &v1::RankTimes::longest_us);
  for (const SampledRank& rank : role) {
    const v1::RankTimes& times = *rank.times;
    const int64_t lead_us = times.own_low_us() - own_high.median_without(times.own_high_us());
    const int64_t cost_us = longest.median_without(times.longest_us()) - times.longest_us();
    if (100 * lead_us < kLeadPercentMin * times.step_us()) continue;
    leads.push_back({rank, std::min<int64_t>(1000 * lead_us / times.step_us(), 1000),
                     std::clamp<int64_t>(100 * cost_us / times.step_us(), 0, 100)});
  }
}

/// By 10 % or more, in each of the last windows. One slow window may be an evaluation.
bool is_below_usual_rate(const v1::RoundTally& tally) {
  return tally.usual_step_ns() != 0 && tally.window_step_ns_size() >= 2 &&
         std::ranges::min(tally.window_step_ns()) / 10 * 9 >= tally.usual_step_ns();
}

}  // namespace

std::optional<v1::SlowRank> find_slow_rank(const v1::Round& round, const TimesBySeat& times,
                                           const v1::RoundTally& tally) {
  std::map<uint64_t, std::vector<SampledRank>> roles;
  for (const auto& [seat, node] : times) {
    yield_point();
    for (const v1::RankTimes& rank : node.ranks()) roles[rank.role()].push_back({&rank, seat});
  }
  std::vector<Lead> leads;
  for (const auto& [role, ranks] : roles) {
    yield_point();
    add_leads(ranks, leads);
  }
  if (leads.empty()) return std::nullopt;
  const Lead first = std::ranges::min(
      leads, {}, [](const Lead& lead) { return std::tuple(-lead.permille, lead.rank.times->rank()); });
  v1::SlowRank slow;
  slow.set_rank(first.rank.times->rank());
  slow.set_node(round.seats(static_cast<int>(first.rank.seat)).node().name());
  slow.set_lead_percent(static_cast<uint32_t>(first.permille / 10));
  slow.set_least_cost_percent(static_cast<uint32_t>(first.least_cost_percent));
  slow.set_slows_job(first.least_cost_percent >= kSlowCostPercentMin || is_below_usual_rate(tally));
  slow.set_more_ranks(static_cast<uint32_t>(leads.size() - 1));
  return slow;
}

}  // namespace rallypoint::rendezvous
