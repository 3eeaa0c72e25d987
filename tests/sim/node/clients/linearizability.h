// Searches for an order of concurrent calls in which a sequential model gives the results that the clients
// got, and in which no call stands before one that had ended when it began. It is for interfaces whose
// answers have no revision. The search is depth-first and remembers the states that it has tried.
//
// `State` is the model's state: a value with operator<=>. Results are texts.
#pragma once

#include <algorithm>
#include <functional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "raft/base/units.h"

namespace rallypoint::node_sim {

/// The operation may take effect at any time after it began, or never.
inline constexpr const char* kResultUnknown = "unknown";
/// The operation is left out of the search.
inline constexpr const char* kResultNone = "not executed";
/// From a model: the call must wait in this state. From a client: it still waits at the end.
inline constexpr const char* kResultHeld = "held";

template <class State>
struct ModelOperation {
  using Model = std::function<std::string(State&)>;
  std::string text;
  Model model;
  /// For a call that writes and then waits: gives the result at a later time if `model` gave kResultHeld.
  /// It must not change the state.
  Model resume;
  bool reads_only = false;
  std::string result = kResultUnknown;
  Instant began;
  Instant resumed_from;
  Instant ended{INT64_MAX};

  [[nodiscard]] bool is_optional() const { return ended.us == INT64_MAX; }
};

template <class State>
class OrderSearch {
 public:
  using Operation = ModelOperation<State>;

  explicit OrderSearch(const std::vector<Operation>& operations) {
    for (const Operation& operation : operations)
      if (operation.result != kResultNone && !(operation.is_optional() && operation.reads_only))
        operations_.push_back(&operation);
    // The order of the answers is most often the right one.
    std::stable_sort(operations_.begin(), operations_.end(),
                     [](auto* a, auto* b) { return a->ended < b->ended; });
  }

  bool finds_order(const State& initial) { return search(std::string(operations_.size(), kNew), initial); }

  /// After a failed search: the first call that no order explains, and then all calls.
  [[nodiscard]] std::string explain() const {
    std::string text = tried_.size() >= kStatesMax ? "the search was given up at " : "no order explains ";
    text += line_of(*operations_[furthest_]) + "; the model says " + expected_;
    for (const Operation* operation : operations_) text += "\n    " + line_of(*operation);
    return text;
  }

 private:
  /// The search fails beyond this. Workloads keep their histories short enough.
  static constexpr size_t kStatesMax = 500'000;
  /// The progress of a search has one of these for each operation.
  static constexpr char kNew = 'n', kWaiting = 'w', kDone = 'd';

  bool search(const std::string& progress, const State& state) {
    const size_t first = progress.find_first_not_of(kDone);
    if (first == std::string::npos || operations_[first]->is_optional()) return true;
    if (tried_.size() >= kStatesMax || !tried_.emplace(progress, state).second) return false;
    furthest_ = std::max(furthest_, first);
    for (const bool reads : {true, false}) {
      for (size_t i = first; i < operations_.size(); ++i) {
        const Operation& operation = *operations_[i];
        const bool resumes = progress[i] == kWaiting;
        if (progress[i] == kDone || reads != (operation.reads_only || resumes)) continue;
        if ((resumes ? operation.resumed_from : operation.began) > operations_[first]->ended) continue;
        State next = state;
        const std::string result = (resumes ? operation.resume : operation.model)(next);
        if (i == furthest_) expected_ = result;
        const bool waits = !resumes && operation.resume && result == kResultHeld && !operation.is_optional();
        if (operation.is_optional() ? next == state : !waits && result != operation.result) continue;
        std::string further = progress;
        further[i] = waits ? kWaiting : kDone;
        if (search(further, next)) return true;
        if (reads) return false;  // A read that fits here rules out no order of the others.
      }
    }
    return false;
  }

  static std::string line_of(const Operation& operation) {
    return std::to_string(operation.began.us) + ".." +
           (operation.is_optional() ? "" : std::to_string(operation.ended.us)) + " " + operation.text +
           " -> " + operation.result;
  }

  std::vector<const Operation*> operations_;  ///< by their ends
  std::set<std::pair<std::string, State>> tried_;
  size_t furthest_ = 0;
  std::string expected_;
};

}  // namespace rallypoint::node_sim
