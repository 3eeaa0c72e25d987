#include "rendezvous/run/rank_assigner.h"

#include <algorithm>
#include <iterator>
#include <set>
#include <tuple>

namespace rallypoint::rendezvous {
namespace {

using Labels = google::protobuf::RepeatedPtrField<std::string>;

size_t shared_labels(const v1::Node& a, const v1::Node& b) {
  size_t shared = 0;
  const auto most = static_cast<size_t>(std::min(a.topology_size(), b.topology_size()));
  while (shared < most && a.topology(static_cast<int>(shared)) == b.topology(static_cast<int>(shared))) ++shared;
  return shared;
}

int compare(const Labels& x, int x_size, const Labels& y, int y_size) {
  for (int i = 0; i < std::min(x_size, y_size); ++i)
    if (const int order = x[i].compare(y[i]); order != 0) return order;
  return x_size - y_size;
}

/// The first labels of a node: what nodes near it begin with.
struct Neighbourhood {
  const v1::Node* node;
  size_t labels;
};

struct ByPlace {
  using is_transparent = void;
  bool operator()(const Candidate* a, const Candidate* b) const {
    const int order = compare(a->node->topology(), a->node->topology_size(), b->node->topology(), b->node->topology_size());
    const auto names = [](const Candidate* one) {
      const std::string_view name = one->node->name();
      return std::pair(one->sort_name.empty() ? name : one->sort_name, name);
    };
    return order != 0 ? order < 0 : names(a) < names(b);
  }
  bool operator()(const Candidate* a, const Neighbourhood& b) const {
    const int most = static_cast<int>(b.labels);
    return compare(a->node->topology(), std::min(a->node->topology_size(), most), b.node->topology(), most) < 0;
  }
  bool operator()(const Neighbourhood& a, const Candidate* b) const {
    const int most = static_cast<int>(a.labels);
    return compare(a.node->topology(), most, b->node->topology(), std::min(b->node->topology_size(), most)) < 0;
  }
};
using Rest = std::set<const Candidate*, ByPlace>;

/// Who lies nearest, and of several the first. In the order of places they lie together, so nobody else is looked at.
Rest::iterator nearest(const Rest& rest, const v1::Node& neighbour) {
  const auto behind = rest.lower_bound(Neighbourhood{&neighbour, static_cast<size_t>(neighbour.topology_size())});
  size_t shared = 0;
  if (behind != rest.end()) shared = shared_labels(*(*behind)->node, neighbour);
  if (behind != rest.begin()) shared = std::max(shared, shared_labels(*(*std::prev(behind))->node, neighbour));
  return shared == 0 ? rest.begin() : rest.lower_bound(Neighbourhood{&neighbour, shared});
}

}  // namespace

std::string last_resort_text(uint32_t blames) {
  return "spare of last resort: it was blamed for " + std::to_string(blames) + " failures, so it gets a seat only if no other node can take it";
}

Seating assign_seats(std::vector<Candidate> candidates, size_t seats_max, const std::string& rank_zero) {
  Seating seating;
  const auto decide = [&](const std::string& node, std::string text) {
    v1::Decision& decision = seating.decisions.emplace_back();
    decision.set_node(node);
    decision.set_text(std::move(text));
  };
  const auto order = [](const Candidate& one) {
    return std::tuple(one.blames != 0, !one.was_seated, one.is_culprit, one.was_seated ? one.last_rank : 0, one.join_order);
  };
  std::sort(candidates.begin(), candidates.end(), [&](const Candidate& a, const Candidate& b) { return order(a) < order(b); });
  for (size_t i = seats_max; i < candidates.size(); ++i) {
    const Candidate& spare = candidates[i];
    seating.spares.push_back(spare.node->name());
    decide(spare.node->name(), spare.blames != 0 ? last_resort_text(spare.blames)
        : "stands by: all " + std::to_string(seats_max) + " seats went to members of the last round and to nodes that came earlier");
  }
  candidates.resize(std::min(candidates.size(), seats_max));

  const size_t count = candidates.size();
  std::vector<const Candidate*> places(count, nullptr);
  Rest rest;
  for (const Candidate& candidate : candidates) {
    if (candidate.node->name() == rank_zero) places[0] = &candidate;
  }
  for (const Candidate& candidate : candidates) {
    if (!places.empty() && places[0] == &candidate) continue;
    if (candidate.was_seated && candidate.last_rank < count && places[candidate.last_rank] == nullptr) places[candidate.last_rank] = &candidate;
    else rest.insert(&candidate);
  }
  const bool first_round = rest.size() == count;  // then the order is right as it is
  for (size_t rank = 0; rank < count && !rest.empty(); ++rank) {
    if (places[rank] != nullptr) continue;
    const Candidate* neighbour = rank > 0 ? places[rank - 1] : count > 1 ? places[1] : nullptr;
    const auto best = neighbour != nullptr && !first_round ? nearest(rest, *neighbour->node) : rest.begin();
    places[rank] = *best;
    const std::string& name = (*best)->node->name();
    const std::string now = "has rank " + std::to_string(rank);
    if ((*best)->was_seated) decide(name, now + " and had " + std::to_string((*best)->last_rank) + ", which is taken or beyond the world");
    else decide(name, now + (neighbour != nullptr ? ", beside " + neighbour->node->name() : ", first of its place"));
    rest.erase(best);
  }

  uint32_t first = 0;
  for (size_t rank = 0; rank < count; ++rank) {
    v1::Seat& seat = seating.seats.emplace_back();
    *seat.mutable_node() = *places[rank]->node;
    seat.set_group_rank(static_cast<uint32_t>(rank));
    seat.set_first_rank(first);
    first += places[rank]->node->local_world_size();
  }
  return seating;
}

}  // namespace rallypoint::rendezvous
