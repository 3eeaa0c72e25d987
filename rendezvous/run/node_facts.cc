#include "rendezvous/run/node_facts.h"

#include <algorithm>
#include <vector>

namespace rallypoint::rendezvous {
namespace {

constexpr size_t kFactBytesMax = 64;
/// A text names this many values of one fact, and counts the others.
constexpr size_t kFactValuesShownMax = 4;
constexpr size_t kDifferencesBytesMax = 2000;

std::string version_text(std::string_view product, const std::string& version) {
  return version.empty() ? "no " + std::string(product) : std::string(product) + " " + version;
}

auto fact_texts(const v1::NodeFacts& facts) {
  return std::array{version_text("Python", facts.python()), version_text("PyTorch", facts.torch()),
                    version_text("NCCL", facts.nccl()), version_text("driver", facts.driver()),
                    count_text(facts.devices(), "device")};
}

std::string nodes_have_text(const NameList& nodes, const std::string& value) {
  return (nodes.size() == 1 ? "node " + nodes.text() + " has " : "nodes " + nodes.text() + " have ") + value;
}

}  // namespace

v1::NodeFacts bounded_facts(const v1::NodeFacts& facts) {
  v1::NodeFacts kept;
  kept.set_python(shortened(facts.python(), kFactBytesMax));
  kept.set_torch(shortened(facts.torch(), kFactBytesMax));
  kept.set_nccl(shortened(facts.nccl(), kFactBytesMax));
  kept.set_driver(shortened(facts.driver(), kFactBytesMax));
  kept.set_devices(facts.devices());
  return kept;
}

void FactComparison::add(std::string_view node, const v1::NodeFacts& facts) {
  const std::array<std::string, kFacts> values = fact_texts(facts);
  for (size_t i = 0; i < kFacts; ++i) facts_.at(i).nodes_by_value[values.at(i)].add(node);
}

void FactComparison::finish() {
  for (Fact& fact : facts_) {
    if (fact.nodes_by_value.size() < 2) continue;
    std::vector<const std::pair<const std::string, NameList>*> groups;
    groups.reserve(fact.nodes_by_value.size());
    for (const auto& group : fact.nodes_by_value) groups.push_back(&group);
    std::stable_sort(groups.begin(), groups.end(),
                     [](const auto* a, const auto* b) { return a->second.size() > b->second.size(); });
    const size_t most = groups[0]->second.size();
    fact.usual = groups[0]->first;
    fact.is_tie = groups[1]->second.size() == most;

    std::string clause;
    for (size_t i = fact.is_tie ? 0 : 1; i < std::min(groups.size(), kFactValuesShownMax); ++i)
      clause += (clause.empty() ? "" : ", ") + nodes_have_text(groups[i]->second, groups[i]->first);
    if (groups.size() > kFactValuesShownMax)
      clause += ", others have " + count_text(groups.size() - kFactValuesShownMax, "more value");
    if (!fact.is_tie) clause += ", but " + std::to_string(most) + " nodes have " + fact.usual;
    add_clause(text_, clause);
  }
  text_ = shortened(text_, kDifferencesBytesMax);
}

std::string FactComparison::difference_of(const v1::NodeFacts& facts) const {
  if (text_.empty()) return {};
  const std::array<std::string, kFacts> values = fact_texts(facts);
  std::string text;
  for (size_t i = 0; i < kFacts; ++i) {
    const Fact& fact = facts_.at(i);
    if (!fact.usual.empty() && (fact.is_tie || values.at(i) != fact.usual))
      text += (text.empty() ? "differs from other nodes: " : ", ") + values.at(i);
  }
  return text;
}

}  // namespace rallypoint::rendezvous
