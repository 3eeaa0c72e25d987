// Every waiting rank begins a chain, so the ends of all chains are the ranks that somebody waits for and that
// wait for nobody. Finding them needs no search: one pass over the members of each group is enough.
#include "rendezvous/job/verdict.h"

#include <algorithm>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "raft/base/keyed_hash.h"
#include "raft/base/yield.h"
#include "rendezvous/job/evidence.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

using WorkerFacts = v1::WorkerEvidence;
using RankList = std::vector<uint32_t>;

/// Bounds the ranks of a round, and the members of all groups in which ranks wait. Beyond it, nobody is
/// named.
constexpr uint64_t kRankVisitsMax = 4 << 20;
/// A rank is named although one in so many has no evidence. Otherwise a large job would never get a name.
constexpr size_t kRanksPerMissingRank = 100;
/// A rank whose wait is shorter than a quarter of the longest one, by more than this, only moves slowly.
constexpr int64_t kLateWaiterMs = 5000;
constexpr size_t kVerdictTextBytesMax = 700;
constexpr size_t kShownNameBytesMax = 64;

std::string ranks_text(const RankList& ranks) {
  return (ranks.size() == 1 ? "rank " : "ranks ") + rank_list_text(ranks);
}

v1::Verdict unknown_verdict(const std::string& why) {
  v1::Verdict verdict;
  verdict.set_text(shortened("the culprit is unknown: " + why, kVerdictTextBytesMax));
  return verdict;
}

/// True if no member can finish the collective before all have done their part. That does not hold for one
/// with a root, such as a broadcast.
bool needs_all_members(std::string_view name) {
  return name.find("all") != std::string::npos || name.find("reduce_scatter") != std::string::npos ||
         name == "barrier";
}

class HangJudge {
 public:
  HangJudge(const v1::Round& round, const EvidenceBySeat& evidence, const std::set<uint32_t>& finished,
            ClusterVersion version)
      : round_(round), allows_for_nccl_(version >= since::kNcclVerdicts), ranks_(round.world_size()) {
    exited_.set_state(WorkerFacts::EXITED);
    for (const auto& [seat, node] : evidence)
      if (!finished.contains(seat)) add_node(node);
    for (const uint32_t index : finished) {
      const v1::Seat& seat = round.seats(static_cast<int>(index));
      for (uint32_t i = 0; i < seat.node().local_world_size(); ++i)
        ranks_[seat.first_rank() + i].facts = &exited_;
    }
    excuse_slow_movers();
    if (allows_for_nccl_)
      for (const auto& [key, group] : groups_) doubt_guessed_waits(group);
    for (auto& [key, group] : groups_) find_waits(group);
    for (const auto& [key, group] : groups_) mark_awaited(group);
    for (uint32_t rank = 0; rank < ranks_.size(); ++rank) mark_peers(rank);
    for (uint32_t rank = 0; rank < ranks_.size(); ++rank) classify(rank);
  }

  [[nodiscard]] v1::Verdict verdict(const StepEvidence& steps) const {
    if (const RankList lingering = lingering_ranks(); !lingering.empty())
      return name(v1::Verdict::ENDED, lingering,
                  "the script has ended on all ranks, but this process does not exit");
    v1::Verdict found = verdict_by_waits();
    if (!names_node(found) && !raisers_.empty())
      found.set_text(shortened(found.text() + "; rank " + std::to_string(raisers_.front()) + " has raised " +
                                   ranks_[raisers_.front()].facts->exception(),
                               kVerdictTextBytesMax));
    if (names_node(found) || steps.behind.empty() || !stopped_.empty()) return found;
    const RankList& behind = steps.behind;
    if (!share_node(behind) || std::ranges::any_of(behind, [&](uint32_t rank) { return ranks_[rank].waits; }))
      return found;
    return name(
        v1::Verdict::BEHIND, behind,
        "it is at step " + std::to_string(steps.lowest) + ", the median at " + std::to_string(steps.median));
  }

  [[nodiscard]] std::optional<int64_t> stalled_ms() const {
    std::optional<int64_t> longest_wait;
    std::optional<int64_t> shortest;
    bool all_stand = true;
    for (const Rank& rank : ranks_) {
      if (rank.state() == WorkerFacts::EXITED) continue;
      if (rank.waits || rank.state() == WorkerFacts::STOPPED)
        longest_wait = std::max(longest_wait.value_or(0), rank.facts->still_ms());
      if (rank.stands())
        shortest = std::min(shortest.value_or(INT64_MAX), rank.facts->still_ms());
      else
        all_stand = false;
    }
    return longest_wait || !all_stand ? longest_wait : shortest;
  }

  [[nodiscard]] int64_t longest_still_ms() const {
    int64_t longest = 0;
    for (const Rank& rank : ranks_)
      if (rank.stands()) longest = std::max(longest, rank.facts->still_ms());
    return longest;
  }

  [[nodiscard]] bool is_starting() const {
    const auto starts = [](const Rank& rank) { return rank.facts != nullptr && rank.facts->is_starting(); };
    return std::ranges::any_of(ranks_, starts) &&
           std::ranges::all_of(ranks_, [&](const Rank& rank) { return !rank.stands() || starts(rank); });
  }

 private:
  struct Group {
    const v1::ProcessGroup* members = nullptr;
    std::unordered_map<uint32_t, uint64_t, KeyedHash> entered;                   ///< by rank; only looked up
    std::vector<std::pair<uint32_t, const WorkerFacts::Operation*>> operations;  ///< with their ranks
    RankList counters;                           ///< the ranks that know only their position
    std::map<uint64_t, std::string_view> waits;  ///< the names of the collectives in which ranks wait
  };
  struct Rank {
    const WorkerFacts* facts = nullptr;  ///< null = no evidence
    bool waits = false;
    bool is_awaited = false;
    bool has_position = false;  ///< in the group in which it is awaited
    /// The collective that it has not entered. Without a group, `waiter` sends to it or receives from it.
    const Group* group = nullptr;
    uint64_t sequence = 0;
    uint32_t waiter = 0;

    [[nodiscard]] WorkerFacts::State state() const {
      return facts == nullptr ? WorkerFacts::STATE_UNSPECIFIED : facts->state();
    }
    [[nodiscard]] bool stands() const {
      return state() == WorkerFacts::STILL || state() == WorkerFacts::SILENT ||
             state() == WorkerFacts::STOPPED;
    }
  };
  /// Ranks that have called different collectives under one number.
  struct Mismatch {
    RankList minority;  ///< empty if there is no majority
    std::string text;
  };

  void add_node(const v1::NodeEvidence& node) {
    yield_point();
    std::vector<Group*> groups;
    for (const v1::ProcessGroup& members : node.groups()) {
      groups.push_back(&groups_[members.SerializeAsString()]);
      groups.back()->members = &members;
    }
    for (const WorkerFacts& worker : node.workers()) {
      Rank& rank = ranks_[worker.rank()];
      rank.facts = &worker;
      const auto enter = [&](uint32_t group, uint64_t sequence) {
        uint64_t& entered = groups[group]->entered[worker.rank()];
        entered = std::max(entered, sequence);
      };
      for (const auto& position : worker.positions()) {
        enter(position.group(), position.entered());
        Group& group = *groups[position.group()];
        // A flight recorder would list a finished operation. Without one, a wait for NCCL is invisible.
        const bool lacks_recorder = allows_for_nccl_ && worker.operations().empty() && !is_start(group);
        if (!worker.knows_operations() || lacks_recorder) group.counters.push_back(worker.rank());
      }
      bool is_blocked = worker.in_communication();
      for (const auto& operation : worker.operations()) {
        is_blocked = is_blocked || !operation.is_finished();
        if (operation.is_p2p()) continue;
        enter(operation.group(), operation.sequence());
        groups[operation.group()]->operations.emplace_back(worker.rank(), &operation);
      }
      rank.waits = is_blocked && rank.stands() && !worker.has_ended();
    }
  }

  /// Ranks that evaluate together are caught in a collective now and then, and do not wait for a culprit.
  void excuse_slow_movers() {
    int64_t longest_ms = 0;
    for (const Rank& rank : ranks_)
      if (rank.waits) longest_ms = std::max(longest_ms, rank.facts->still_ms());
    for (Rank& rank : ranks_)
      if (rank.waits && rank.facts->still_ms() + kLateWaiterMs < longest_ms / 4) rank.waits = false;
  }

  /// Without a flight recorder, agents guess that a rank in its backward pass waits for its newest
  /// collective. That is wrong if others have entered later ones.
  void doubt_guessed_waits(const Group& group) {
    uint64_t highest = 0;
    for (const uint32_t rank : group.counters) highest = std::max(highest, group.entered.at(rank));
    for (const auto& [rank, operation] : group.operations) {
      const WorkerFacts& facts = *ranks_[rank].facts;
      if (!facts.knows_operations() && !facts.in_communication() && operation->sequence() < highest)
        ranks_[rank].waits = false;
    }
  }

  void find_waits(Group& group) {
    for (const auto& [rank, operation] : group.operations)
      if (ranks_[rank].waits && !operation->is_finished())
        group.waits.try_emplace(operation->sequence(), operation->name());
    // Without a flight recorder, a rank waits if it has entered more collectives than another member.
    uint64_t lowest = UINT64_MAX;
    for (const uint32_t rank : group.counters) lowest = std::min(lowest, group.entered.at(rank));
    for (const uint32_t rank : group.counters) {
      if (group.entered.at(rank) == lowest || ranks_[rank].state() != WorkerFacts::STILL) continue;
      ranks_[rank].waits = true;
      group.waits.try_emplace(group.entered.at(rank), "collective");
    }
  }

  void mark_awaited(const Group& group) {
    if (group.waits.empty()) return;
    yield_point();
    for (const v1::RankRange& range : group.members->ranks()) {
      uint64_t member = range.first();
      for (uint32_t i = 0; i < range.count() && member < ranks_.size();
           ++i, member += std::max(range.stride(), 1U)) {
        if (++visits_ > kRankVisitsMax) return;
        const auto entered = group.entered.find(static_cast<uint32_t>(member));
        const bool has_position = entered != group.entered.end();
        const auto missed = has_position ? group.waits.upper_bound(entered->second) : group.waits.begin();
        Rank& rank = ranks_[member];
        if (missed == group.waits.end() || rank.has_position) continue;
        rank.is_awaited = true;
        rank.has_position = has_position;
        rank.group = &group;
        rank.sequence = missed->first;
      }
    }
  }

  void mark_peers(uint32_t waiter) {
    if (!ranks_[waiter].waits) return;
    for (const auto& operation : ranks_[waiter].facts->operations()) {
      if (!operation.is_p2p() || operation.is_finished() || !operation.has_peer() ||
          operation.peer() >= ranks_.size())
        continue;
      Rank& peer = ranks_[operation.peer()];
      if (!std::exchange(peer.is_awaited, true)) peer.waiter = waiter;
    }
  }

  void classify(uint32_t number) {
    const Rank& rank = ranks_[number];
    const WorkerFacts::State state = rank.state();
    if (rank.stands() && !rank.facts->exception().empty()) raisers_.push_back(number);
    if (state == WorkerFacts::STOPPED) return stopped_.push_back(number);
    if (rank.waits) return waiting_.push_back(number);
    if (!rank.is_awaited) {
      if (state != WorkerFacts::EXITED) ++bystanders_;
      return;
    }
    const bool has_answered = state == WorkerFacts::STILL || state == WorkerFacts::MOVING;
    // The stack of a silent rank shows that it does not wait.
    if (has_answered ? rank.facts->knows_operations() || rank.has_position
                     : state == WorkerFacts::SILENT && rank.facts->has_stack())
      late_.push_back(number);
    else
      (state == WorkerFacts::SILENT ? silent_ : unseen_).push_back(number);
  }

  /// If all scripts have ended: the ranks of one node whose processes still live.
  [[nodiscard]] RankList lingering_ranks() const {
    RankList lingering;
    for (uint32_t number = 0; number < ranks_.size(); ++number) {
      const Rank& rank = ranks_[number];
      if (rank.state() == WorkerFacts::EXITED) continue;
      if (rank.facts == nullptr || !rank.facts->has_ended()) return {};
      if (lingering.empty() || &seat_of(number) == &seat_of(lingering.front())) lingering.push_back(number);
    }
    return lingering;
  }

  [[nodiscard]] v1::Verdict verdict_by_waits() const {
    if (!stopped_.empty())
      return share_node(stopped_)
                 ? name(v1::Verdict::STOPPED, stopped_, "a signal or a debugger has stopped it")
                 : unknown_verdict(ranks_text(stopped_) + " on several nodes are stopped");
    if (visits_ > kRankVisitsMax) return unknown_verdict("there are too many groups to compare");
    // A rank on a busy machine may be silent for a moment, so a mismatch is better evidence than silence.
    const auto is_silent = [&](uint32_t rank) { return ranks_[rank].state() == WorkerFacts::SILENT; };
    if (!std::ranges::all_of(late_, is_silent)) return verdict_on_late_ranks();
    if (const auto mismatch = find_mismatch()) {
      if (!mismatch->minority.empty()) return name(v1::Verdict::MISMATCH, mismatch->minority, mismatch->text);
      // Its clean-up has called another collective than the others.
      return has_lone_raisers() ? name(v1::Verdict::MISMATCH, raisers_, mismatch->text)
                                : unknown_verdict(mismatch->text);
    }
    if (!late_.empty()) return verdict_on_late_ranks();
    if (auto verdict = allows_for_nccl_ ? verdict_on_passed_ranks() : std::nullopt)
      return *std::move(verdict);
    if (!unseen_.empty()) return verdict_on_unseen_ranks();
    // A silent rank may itself wait for a rank that seems to have no part in the hang.
    if (!silent_.empty())
      return share_node(silent_) && bystanders_ == 0
                 ? name(v1::Verdict::SILENT, silent_, "it does not answer, and all others wait")
                 : unknown_verdict("the others wait for " + ranks_text(silent_) +
                                   ", without an answer from there");
    const auto is_awaited = [&](uint32_t rank) { return ranks_[rank].is_awaited; };
    if (has_lone_raisers() && std::ranges::all_of(raisers_, is_awaited))
      return name(v1::Verdict::AWAITED, raisers_, "it waits for the others, and they wait for it");
    if (!waiting_.empty()) return unknown_verdict(closed_waits_text());
    const bool has_facts =
        std::ranges::any_of(ranks_, [](const Rank& rank) { return rank.facts != nullptr; });
    return unknown_verdict(has_facts ? "no rank is known to wait for another one"
                                     : "no agent has sent evidence");
  }

  /// Of several late ranks, one may wait for another in a way that PyTorch does not record.
  [[nodiscard]] v1::Verdict verdict_on_late_ranks() const {
    RankList ends = late_;
    ends.insert(ends.end(), silent_.begin(), silent_.end());
    std::ranges::sort(ends);
    if (!share_node(ends))
      return unknown_verdict("the others wait for " + ranks_text(ends) + ", on several nodes");
    if (unseen_.size() * kRanksPerMissingRank > ranks_.size())
      return unknown_verdict(missing_text() + ", and for " + ranks_text(ends));
    const Rank& rank = ranks_[late_.front()];
    std::string why = awaited_text(rank);
    if (rank.facts->has_cpu_percent())
      add_clause(why, "it uses " + std::to_string(rank.facts->cpu_percent()) + " % of a core");
    return name(rank.state() == WorkerFacts::SILENT ? v1::Verdict::SILENT : v1::Verdict::AWAITED, ends, why);
  }

  [[nodiscard]] std::string awaited_text(const Rank& rank) const {
    std::string text = rank.group != nullptr
                           ? "it has not entered " + collective_text(*rank.group, rank.sequence)
                           : "rank " + std::to_string(rank.waiter) + " waits to exchange data with it";
    add_clause(text, count_text(waiting_.size(), "rank") + (waiting_.size() == 1 ? " waits" : " wait"));
    return text;
  }

  [[nodiscard]] bool has_lone_raisers() const { return !raisers_.empty() && share_node(raisers_); }

  [[nodiscard]] v1::Verdict verdict_on_unseen_ranks() const {
    const auto has_exited = [&](uint32_t rank) { return ranks_[rank].state() == WorkerFacts::EXITED; };
    if (!allows_for_nccl_ || !silent_.empty() || !share_node(unseen_) ||
        !std::ranges::all_of(unseen_, has_exited))
      return unknown_verdict(missing_text());
    return name(v1::Verdict::AWAITED, unseen_,
                "it has exited with code 0, and " + awaited_text(ranks_[unseen_.front()]));
  }

  /// The CPU of a rank whose device has failed goes on to queue operations, so that rank seems to wait. But
  /// its peers have finished the collective that it waits for.
  [[nodiscard]] std::optional<v1::Verdict> verdict_on_passed_ranks() const {
    std::set<uint32_t> passed;
    std::string why;
    for (const auto& [key, group] : groups_) {
      if (group.waits.empty() || !needs_all_members(group.waits.begin()->second)) continue;
      const uint64_t sequence = group.waits.begin()->first;
      std::set<uint32_t> behind, ahead;
      for (const auto& [rank, operation] : group.operations) {
        if (operation->sequence() > sequence ||
            (operation->sequence() == sequence && operation->is_finished()))
          ahead.insert(rank);
        else if (!operation->is_finished())
          behind.insert(rank);
      }
      std::erase_if(ahead, [&](uint32_t rank) {
        return behind.contains(rank) || !ranks_[rank].facts->knows_operations();
      });
      if (ahead.empty() || behind.empty()) continue;
      // A broken link also lets some ranks finish, and then says nothing about the others.
      if (ahead.size() < behind.size() ||
          !std::ranges::all_of(behind, [&](uint32_t rank) { return ranks_[rank].waits; }))
        return std::nullopt;
      passed.merge(behind);
      if (why.empty())
        why = "it has not finished " + collective_text(group, sequence) +
              ", which its peers have; that points to its device";
    }
    const RankList ranks(passed.begin(), passed.end());
    if (ranks.empty() || !share_node(ranks)) return std::nullopt;
    return name(v1::Verdict::AWAITED, ranks, why);
  }

  /// Compares the calls at the oldest collective in which ranks wait, in each group.
  [[nodiscard]] std::optional<Mismatch> find_mismatch() const {
    std::optional<Mismatch> found;
    for (const auto& [key, group] : groups_) {
      if (group.waits.empty()) continue;
      std::optional<Mismatch> mismatch = compare_calls(group, /*with_shapes=*/false);
      if (!mismatch) mismatch = compare_calls(group, /*with_shapes=*/true);
      if (!mismatch) continue;
      if (!found || found->minority.empty())
        found = std::move(mismatch);
      else if (!mismatch->minority.empty() && mismatch->minority != found->minority)
        return Mismatch{{}, "different ranks have called other collectives than the rest of their groups"};
    }
    return found;
  }

  [[nodiscard]] std::optional<Mismatch> compare_calls(const Group& group, bool with_shapes) const {
    const uint64_t sequence = group.waits.begin()->first;
    std::map<std::string, RankList> by_call;
    for (const auto& [rank, operation] : group.operations) {
      if (operation->sequence() != sequence || (with_shapes ? operation->shape() : operation->name()).empty())
        continue;
      RankList& callers = by_call[operation->name() + (with_shapes ? ' ' + operation->shape() : "")];
      if (callers.empty() || callers.back() != rank) callers.push_back(rank);
    }
    if (by_call.size() < 2) return std::nullopt;
    const auto most =
        std::ranges::max_element(by_call, {}, [](const auto& call) { return call.second.size(); });
    const auto other = most == by_call.begin() ? std::next(most) : by_call.begin();
    RankList minority;
    for (auto& [call, callers] : by_call) {
      std::ranges::sort(callers);
      if (call != most->first) minority.insert(minority.end(), callers.begin(), callers.end());
    }
    std::ranges::sort(minority);
    uint64_t size = 0;
    for (const v1::RankRange& range : group.members->ranks()) size += range.count();
    const bool is_clear = size != 0 && most->second.size() * 2 > size && share_node(minority);
    return Mismatch{is_clear ? minority : RankList(),
                    (is_clear ? "it" : ranks_text(other->second)) + " called " + other->first + ", but " +
                        ranks_text(most->second) + " called " + most->first + ", as collective " +
                        std::to_string(sequence) + group_text(group)};
  }

  /// Agents invent this group for the start of a round.
  static bool is_start(const Group& group) { return group.members->name() == "init"; }
  static std::string group_text(const Group& group) {
    return " of group " + shortened(group.members->name(), kShownNameBytesMax);
  }
  static std::string collective_text(const Group& group, uint64_t sequence) {
    if (is_start(group)) return std::string(group.waits.at(sequence)) + "()";
    // PyTorch 1.13 counts from a random number below 2^31, which tells the reader nothing.
    constexpr uint64_t kShownSequenceMax = 10'000'000;
    const std::string number = sequence <= kShownSequenceMax ? " #" + std::to_string(sequence) : "";
    return std::string(group.waits.at(sequence)) + number + group_text(group);
  }
  [[nodiscard]] std::string missing_text() const {
    const bool has_exited = ranks_[unseen_.front()].state() == WorkerFacts::EXITED && unseen_.size() == 1;
    return "the others may wait for " + ranks_text(unseen_) +
           (has_exited ? ", which has exited" : ", for which there is no evidence");
  }

  /// No chain ends at a rank.
  [[nodiscard]] std::string closed_waits_text() const {
    if (std::ranges::any_of(waiting_, [&](uint32_t rank) { return ranks_[rank].is_awaited; }))
      return "the ranks that are waited for also wait, which points to a deadlock or to the network";
    for (const auto& [key, group] : groups_)
      if (!group.waits.empty() && !group.members->ranks().empty())
        return "all ranks have entered " + collective_text(group, group.waits.begin()->first) +
               ", which points to the network or to a device";
    return "it is not known for whom " + ranks_text(waiting_) + (waiting_.size() == 1 ? " waits" : " wait");
  }

  [[nodiscard]] const v1::Seat& seat_of(uint32_t rank) const {
    const auto precedes = [](uint32_t own, const v1::Seat& seat) { return own < seat.first_rank(); };
    return *std::prev(std::upper_bound(round_.seats().begin(), round_.seats().end(), rank, precedes));
  }
  /// `ranks` is sorted and not empty.
  [[nodiscard]] bool share_node(const RankList& ranks) const {
    return &seat_of(ranks.front()) == &seat_of(ranks.back());
  }

  [[nodiscard]] v1::Verdict name(v1::Verdict::Kind kind, const RankList& ranks,
                                 const std::string& why) const {
    v1::Verdict verdict;
    verdict.set_kind(kind);
    verdict.set_node(seat_of(ranks.front()).node().name());
    std::string text = ranks_text(ranks) + " on node " + shortened(verdict.node(), kShownNameBytesMax);
    if (ranks.size() == 1) verdict.set_rank(ranks.front());
    const auto location = [&](uint32_t rank) {
      return ranks_[rank].facts == nullptr ? std::string() : ranks_[rank].facts->location();
    };
    if (std::ranges::all_of(ranks, [&](uint32_t rank) { return location(rank) == location(ranks.front()); }))
      verdict.set_location(location(ranks.front()));
    if (!verdict.location().empty()) text += ", at " + verdict.location();
    text += ": ";
    if (const auto raiser = std::ranges::find_first_of(ranks, raisers_); raiser != ranks.end())
      text += "it has raised " + ranks_[*raiser].facts->exception() + "; ";
    verdict.set_text(shortened(text + why, kVerdictTextBytesMax));
    return verdict;
  }

  const v1::Round& round_;
  const bool allows_for_nccl_;
  WorkerFacts exited_;  ///< stands for each worker of a finished node
  std::vector<Rank> ranks_;
  std::map<std::string, Group> groups_;  ///< by name and members
  uint64_t visits_ = 0;
  // Each rank is in at most one of these lists, which are sorted. The last three are the ends of the chains.
  RankList stopped_;
  RankList waiting_;
  RankList late_;          ///< It has not done what the others wait for, and waits for nobody.
  RankList silent_;        ///< It does not answer, and has no stack.
  RankList unseen_;        ///< Too little is known of it.
  size_t bystanders_ = 0;  ///< They neither wait nor are waited for.
  RankList raisers_;  ///< They stand still while they handle an exception. Always empty before version 6.
};

}  // namespace

Judgement judge_hang(const v1::Round& round, const EvidenceBySeat& evidence, const StepEvidence& steps,
                     const std::set<uint32_t>& finished, ClusterVersion version) {
  if (round.world_size() > kRankVisitsMax)
    return {unknown_verdict("there are too many ranks to compare"), {}};
  const HangJudge judge(round, evidence, finished, version);
  return {judge.verdict(steps), judge.stalled_ms(), judge.longest_still_ms(), judge.is_starting()};
}

}  // namespace rallypoint::rendezvous
