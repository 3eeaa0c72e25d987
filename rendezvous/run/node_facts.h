// FactComparison finds the nodes of a run whose versions or number of devices differ from those of the
// others. The value that most nodes have counts as right. If two values are equally frequent, it names both
// groups.
//
// It serves answers only, so its texts are not replicated. Pure.
#pragma once

#include <array>
#include <cstddef>
#include <functional>
#include <map>
#include <string>
#include <string_view>

#include "rendezvous/job_words.h"
#include "rendezvous/rendezvous.pb.h"

namespace rallypoint::rendezvous {

/// What a row keeps of an agent's facts. Long texts are cut, because a refusal would keep the node out.
[[nodiscard]] v1::NodeFacts bounded_facts(const v1::NodeFacts& facts);

class FactComparison {
 public:
  void add(std::string_view node, const v1::NodeFacts& facts);
  /// Must be called after the last add(), and before the functions below.
  void finish();

  /// "node b has PyTorch 2.5.1, but 7 nodes have PyTorch 2.16.0". Empty if all nodes are alike.
  [[nodiscard]] const std::string& text() const { return text_; }
  /// "differs from other nodes: PyTorch 2.5.1". Empty if these facts are the usual ones.
  [[nodiscard]] std::string difference_of(const v1::NodeFacts& facts) const;

 private:
  static constexpr size_t kFacts = 5;
  struct Fact {
    std::map<std::string, NameList, std::less<>> nodes_by_value;
    std::string usual;  ///< the most frequent value, if there are several
    bool is_tie = false;
  };

  std::array<Fact, kFacts> facts_;
  std::string text_;
};

}  // namespace rallypoint::rendezvous
