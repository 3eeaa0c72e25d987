#include "server/lifecycle/founding/etcd_damage.h"

#include <algorithm>

namespace rallypoint::server {
namespace {

enum class EtcdComparison : uint8_t { kImpossible, kPending, kEqual, kDifferent };

EtcdComparison compare_etcd_data(const OfferedEtcdData& one, const OfferedEtcdData& other) {
  const pb::EtcdOffer& a = *one.offer;
  const pb::EtcdOffer& b = *other.offer;
  const int64_t first = std::max(a.compacted(), b.compacted()), last = std::min(a.revision(), b.revision());
  if (first > last) return EtcdComparison::kImpossible;
  const auto at = [](const pb::EtcdOffer& offer, int64_t revision) {
    const auto found = std::ranges::find(offer.hashes(), revision, &pb::EtcdOffer::Hashes::revision);
    return found == offer.hashes().end() ? nullptr : &*found;
  };
  const auto *a_first = at(a, first), *a_last = at(a, last), *b_first = at(b, first), *b_last = at(b, last);
  if (a_first == nullptr || a_last == nullptr || b_first == nullptr || b_last == nullptr)
    return EtcdComparison::kPending;
  const bool is_equal = a_first->pairs() == b_first->pairs() &&
                        a_last->history() - a_first->history() == b_last->history() - b_first->history();
  return is_equal ? EtcdComparison::kEqual : EtcdComparison::kDifferent;
}

bool is_outvoted(const OfferedEtcdData& one, const std::vector<OfferedEtcdData>& offers) {
  const auto differs = [&](const OfferedEtcdData& other) {
    return compare_etcd_data(one, other) == EtcdComparison::kDifferent;
  };
  return std::ranges::any_of(offers, [&](const OfferedEtcdData& witness) {
    const auto agrees = [&](const OfferedEtcdData& other) {
      return differs(other) && compare_etcd_data(witness, other) == EtcdComparison::kEqual;
    };
    return differs(witness) && 2 * std::ranges::count_if(offers, agrees) > std::ssize(offers);
  });
}

bool is_blamed_by_etcd(const OfferedEtcdData& one, const std::vector<OfferedEtcdData>& offers) {
  const auto applied = [](const OfferedEtcdData& any) { return any.offer->applied(); };
  const uint64_t newest = applied(*std::ranges::max_element(offers, {}, applied));
  // A member that is behind may have missed that the alarm was cleared.
  const auto blames = [&](const OfferedEtcdData& other) {
    return applied(other) == newest &&
           std::ranges::count(other.offer->corrupt_members(), one.offer->member_id()) != 0;
  };
  const auto confirms = [&](const OfferedEtcdData& other) {
    const bool has_all = other.offer->revision() >= one.offer->revision() &&
                         other.offer->compacted() <= one.offer->compacted();
    // A member that has skipped writes is at a lower revision, although it has applied as much.
    const bool has_skipped =
        other.offer->revision() > one.offer->revision() && applied(other) <= applied(one);
    return other.by != one.by && has_all && !has_skipped &&
           compare_etcd_data(one, other) == EtcdComparison::kEqual;
  };
  return std::ranges::any_of(offers, blames) && std::ranges::none_of(offers, confirms);
}

}  // namespace

Result<std::map<std::string, std::string>> find_damaged_etcd_data(
    const std::vector<OfferedEtcdData>& offers) {
  std::map<std::string, std::string> damaged;
  // All founders must make the same choice, and release 0.3.0 compares nothing.
  for (const OfferedEtcdData& one : offers)
    if (one.offer->hashes().empty() || one.offer->cluster_id() != offers.front().offer->cluster_id())
      return damaged;
  for (const OfferedEtcdData& one : offers) {
    for (const OfferedEtcdData& other : offers)
      if (compare_etcd_data(one, other) == EtcdComparison::kPending)
        return Status::unavailable(one.by + " and " + other.by + " have not compared their data of etcd yet");
    if (is_outvoted(one, offers))
      damaged[one.by] = "it differs from that of a majority";
    else if (is_blamed_by_etcd(one, offers))
      damaged[one.by] = "etcd has raised the alarm CORRUPT against it";
  }
  for (const OfferedEtcdData& one : offers)
    for (const OfferedEtcdData& other : offers)
      if (!damaged.contains(one.by) && !damaged.contains(other.by) &&
          compare_etcd_data(one, other) == EtcdComparison::kDifferent)
        return Status::failed_precondition(
            "the data of etcd differs between " + one.by + " and " + other.by + " at revision " +
            std::to_string(std::min(one.offer->revision(), other.offer->revision())) +
            ", and no majority shows which is damaged");
  return damaged;
}

}  // namespace rallypoint::server
