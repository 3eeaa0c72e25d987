#include "raft/base/cluster_advice.h"

#include <algorithm>
#include <array>
#include <utility>

#include "raft/base/cluster_id.h"

namespace rallypoint {
namespace {

using SeenState = SeenMember::State;
using SeenLink = SeenMember::Link;

/// In the order of the enums.
constexpr std::array<std::string_view, 11> kSeenStateWords = {
    "UNKNOWN",    "SILENT", "VOTES",    "WITHOUT_VOTE",  "OLDER_COPY",      "HELD",
    "LACKS_ROOM", "EMPTY",  "RESTORED", "HAS_ETCD_DATA", "IN_OTHER_CLUSTER"};
constexpr std::array<std::string_view, 4> kSeenLinkWords = {"NO_TROUBLE", "MOVED", "REFUSED",
                                                            "OUTDATED_CERTIFICATE"};
constexpr const char* kStartSilentMembers = "Start the members that do not answer";

class Adviser {
 public:
  Adviser(uint64_t cluster_id, const std::vector<SeenMember>& members)
      : cluster_id_(cluster_id),
        members_(members),
        voters_(static_cast<size_t>(std::ranges::count_if(members, &SeenMember::is_voter))) {}

  [[nodiscard]] ClusterAdvice advise() const {
    const auto lacks_leader = [](const SeenMember& one) {
      return (one.state == SeenState::kVotes || one.state == SeenState::kWithoutVote) && !one.has_leader;
    };
    const bool works = is_majority(voting()) && std::ranges::none_of(members_, lacks_leader);
    auto [step, remedy] = works ? step_with_leader() : step_without_leader();
    return {step, summary(step), details(), std::move(remedy)};
  }

 private:
  using Step = std::pair<NextStep, std::string>;

  template <class Test>
  [[nodiscard]] std::string names_where(const Test& test) const {
    std::vector<std::string> names;
    for (const SeenMember& one : members_)
      if (test(one)) names.push_back(one.name);
    return list_in_words(names);
  }
  [[nodiscard]] std::string names(SeenState state) const {
    return list_in_words(names_in_state(members_, state));
  }
  [[nodiscard]] std::string names(SeenLink link) const {
    return names_where([&](const SeenMember& one) { return one.link == link; });
  }
  [[nodiscard]] size_t voters_in(SeenState state) const {
    return static_cast<size_t>(std::ranges::count_if(
        members_, [&](const SeenMember& one) { return one.is_voter && one.state == state; }));
  }
  [[nodiscard]] size_t voting() const { return voters_in(SeenState::kVotes); }
  [[nodiscard]] bool is_majority(size_t count) const { return 2 * count > voters_; }

  [[nodiscard]] std::string summary(NextStep step) const {
    if (step != NextStep::kRenewCertificates)
      return std::to_string(voting()) + " of " + std::to_string(voters_) +
             " voting members answer and have the data";
    std::string errors;
    for (const SeenMember& one : members_)
      if (one.link == SeenLink::kOutdatedCertificate)
        errors.append(errors.empty() ? "" : ", ").append(one.error.empty() ? one.name : one.error);
    return "a certificate of the peer ports is out of date (" + errors + ")";
  }

  [[nodiscard]] std::string details() const {
    std::string text;
    const auto add = [&](const char* words, const std::string& list) {
      if (!list.empty()) text.append(text.empty() ? "" : "; ").append(words).append(list);
    };
    add("no data at ", names(SeenState::kEmpty));
    add("a restored backup at ", names(SeenState::kRestored));
    add("data of etcd at ", names(SeenState::kHasEtcdData));
    add("only an older copy at ", names(SeenState::kOlderCopy));
    add("a new peer URL at ", names(SeenLink::kMoved));
    add("data but no vote at ", names_where([](const SeenMember& one) {
          return one.is_voter && one.state == SeenState::kWithoutVote && one.link != SeenLink::kMoved;
        }));
    add("no room on the disk at ", names(SeenState::kLacksRoom));
    add("no vote, for a reason that its log names, from ", names(SeenState::kHeld));
    add("another cluster answers in place of ", names(SeenState::kInOtherCluster));
    add("no answer from ", names(SeenState::kSilent));
    return text;
  }

  /// It is empty if no link is refused.
  [[nodiscard]] std::string about_refused_links() const {
    const std::string list = names_where([](const SeenMember& one) {
      return one.link == SeenLink::kRefused || one.link == SeenLink::kOutdatedCertificate;
    });
    return list.empty() ? ""
                        : "A process accepts connections at the peer URL of " + list +
                              ", but gives no answer. Check the peer certificates and CAs on both sides, and "
                              "that this process is the member";
  }

  /// Silent members are worth starting whatever else is wrong.
  [[nodiscard]] std::string with_start(const std::string& remedy) const {
    const auto is_down = [](const SeenMember& one) {
      return one.state == SeenState::kSilent && one.link == SeenLink::kNoTrouble;
    };
    return std::ranges::any_of(members_, is_down) ? remedy + ". " + kStartSilentMembers : remedy;
  }

  [[nodiscard]] Step step_with_leader() const {
    const std::string refused = about_refused_links();
    const std::string hint = refused.empty() ? "" : ". " + refused;
    if (voting() + voters_in(SeenState::kWithoutVote) < voters_)
      return {NextStep::kBringMembersBack,
              "Bring the missing members back before you restart another one" + hint};
    const std::string absent =
        names_where([](const SeenMember& one) { return !one.is_voter && !one.is_survivor(); });
    if (!absent.empty())
      return {NextStep::kFinishAdding,
              "The cluster already waits for " + absent +
                  (refused.empty() ? ". Start that member. If it runs, read its log, and check its peer URL "
                                     "and its certificate"
                                   : hint)};
    if (voting() < voters_)
      return {NextStep::kFinishAdding,
              "Restart no other member until " + names(SeenState::kWithoutVote) + " has caught up"};
    if (const std::string learners = names(SeenState::kWithoutVote); !learners.empty())
      return {NextStep::kFinishAdding, "Wait until " + learners +
                                           " has caught up. If it was added as a learner, run `rallypoint "
                                           "member promote` then"};
    if (voters_ >= 3) return {NextStep::kNone, ""};
    return {NextStep::kAddMembers, voters_ == 1
                                       ? "Add two members with `rallypoint member add` to survive a failure"
                                       : "Add a third member with `rallypoint member add`"};
  }

  /// A recovery can lose writes or undo a restore, so everything else comes first.
  [[nodiscard]] Step step_without_leader() const {
    if (!names(SeenLink::kOutdatedCertificate).empty())
      return {NextStep::kRenewCertificates,
              "Check the clocks, and renew --peer-cert-file or the CA in --peer-trusted-ca-file. The members "
              "reload these files by themselves"};
    if (const std::string full = names(SeenState::kLacksRoom); !full.empty())
      return {
          NextStep::kFreeSpace,
          with_start("These members have their data, and go on when you free space on their disks: " + full)};
    if (is_majority(voting()) || std::ranges::any_of(members_, &SeenMember::has_leader))
      return {NextStep::kAwaitLeader, how_to_get_leader()};
    if (std::string restore = how_to_finish_restore(); !restore.empty())
      return {NextStep::kFinishRestore, std::move(restore)};
    if (const std::string refused = about_refused_links(); !refused.empty())
      return {NextStep::kCheckSilentMembers, with_start(refused)};
    if (const std::string unknown = about_unknown_members(); !unknown.empty())
      return {NextStep::kCheckSilentMembers, with_start(unknown)};
    return step_after_loss();
  }

  /// It is empty unless a member waits with other data, which an operator has put there.
  [[nodiscard]] std::string how_to_finish_restore() const {
    const std::string restored = names(SeenState::kRestored), with_etcds = names(SeenState::kHasEtcdData);
    if (restored.empty() && with_etcds.empty()) return "";
    if (std::ranges::none_of(members_, &SeenMember::is_survivor))
      return with_start("The log of " + (restored.empty() ? with_etcds : restored) +
                        " says why the new cluster has not begun");
    const std::string others = names_where([](const SeenMember& one) {
      return one.state != SeenState::kRestored && one.state != SeenState::kHasEtcdData;
    });
    const bool has_silent = !names(SeenState::kSilent).empty();
    const std::string start = has_silent ? ", and start the members that do not answer" : "";
    if (!restored.empty())
      return "To finish that restore, stop " + others +
             ", and restore the same file there, with --replace where there is data. That loses all writes "
             "since the backup. To give the restore up instead, move "
             "the data directory of " +
             restored + " away" + start +
             ". Keep it, because its folder retired-N may have the latest writes";
    return "If the data of etcd is to replace this cluster's, stop " + others +
           ", and move the data directory away there. Otherwise, move the folder member/ away at " +
           with_etcds + start;
  }

  [[nodiscard]] std::string about_unknown_members() const {
    const std::string list =
        names_where([](const SeenMember& one) { return one.is_voter && one.state == SeenState::kUnknown; });
    return list.empty() ? ""
                        : "Nothing is known of " + list +
                              ". Check that they run, check this client's options, and name them in "
                              "--endpoints";
  }

  [[nodiscard]] std::string how_to_get_leader() const {
    if (is_majority(voting())) {
      const std::string refused = about_refused_links();
      return "An election takes a few seconds. If no leader is elected soon, check the peer ports and the "
             "members' logs" +
             (refused.empty() ? "" : ". " + refused);
    }
    if (is_majority(voting() + voters_in(SeenState::kWithoutVote)))
      return "Writes go on by themselves when the leader has brought " + names(SeenState::kWithoutVote) +
             " up to date";
    const std::string unknown = about_unknown_members();
    return with_start("There is still a leader according to " +
                      names_where([](const SeenMember& one) { return one.has_leader; }) +
                      ", so the others may run out of reach. Check the network and their URLs" +
                      (unknown.empty() ? "" : ". " + unknown));
  }

  [[nodiscard]] Step step_after_loss() const {
    const bool may_return = is_majority(voting() + voters_in(SeenState::kSilent));
    const auto best = std::ranges::find_if(members_, &SeenMember::is_survivor);
    if (best == members_.end() && may_return) return {NextStep::kStartMembers, kStartSilentMembers};
    if (best == members_.end())
      return {NextStep::kRestoreBackup, names(SeenState::kHeld).empty()
                                            ? "Restore a backup"
                                            : "If none can vote again, restore a backup"};
    const std::string start = may_return ? std::string(kStartSilentMembers) + ". " : "";
    const std::string recover = ", run 'rallypoint recover' on " + best->name;
    if (!names(SeenState::kInOtherCluster).empty())
      return {NextStep::kChooseCluster,
              start + "To join the other cluster, run " + retire_command(cluster_id_) +
                  " on each survivor. To go on beside it as a second cluster" + recover};
    if (may_return) return {NextStep::kStartMembers, start + "If their data is lost" + recover};
    return {NextStep::kRecover,
            (names(SeenLink::kMoved).empty() ? "The quorum is lost" : "To register the new URLs") + recover};
  }

  const uint64_t cluster_id_;
  const std::vector<SeenMember>& members_;
  const size_t voters_;
};

/// Removes the first word from `text`, and returns its place in `words`. That is their number if it is
/// unknown.
template <size_t Count>
size_t take_known_word(std::string_view& text, const std::array<std::string_view, Count>& words) {
  const std::string_view word = text.substr(0, text.find(' '));
  text.remove_prefix(std::min(text.size(), word.size() + 1));
  return static_cast<size_t>(std::ranges::find(words, word) - words.begin());
}

}  // namespace

std::string ClusterAdvice::text() const {
  return summary + (details.empty() ? "" : "; ") + details + (remedy.empty() ? "" : ". ") + remedy;
}

ClusterAdvice advise(uint64_t cluster_id, const std::vector<SeenMember>& members) {
  return Adviser(cluster_id, members).advise();
}

std::vector<std::string> names_in_state(const std::vector<SeenMember>& members, SeenMember::State state) {
  std::vector<std::string> names;
  for (const SeenMember& one : members)
    if (one.state == state) names.push_back(one.name);
  return names;
}

std::string to_report(const SeenMember& member) {
  return id_text(member.id) + " " + std::string(kSeenStateWords.at(static_cast<size_t>(member.state))) + " " +
         std::string(kSeenLinkWords.at(static_cast<size_t>(member.link)));
}

void add_reports(std::vector<SeenMember>& members, const std::vector<std::string_view>& reports) {
  auto unordered = members.begin();
  for (std::string_view report : reports) {
    const auto member = std::find_if(unordered, members.end(), [&](const SeenMember& one) {
      return report.starts_with(id_text(one.id) + " ");
    });
    if (member == members.end()) continue;
    report.remove_prefix(report.find(' ') + 1);
    const size_t state = take_known_word(report, kSeenStateWords);
    const size_t link = take_known_word(report, kSeenLinkWords);
    const bool is_unseen = member->state == SeenState::kUnknown || member->state == SeenState::kSilent;
    if (is_unseen && state < kSeenStateWords.size()) member->state = static_cast<SeenState>(state);
    if (member->link == SeenLink::kNoTrouble && link < kSeenLinkWords.size())
      member->link = static_cast<SeenLink>(link);
    if (member->link == SeenLink::kMoved && member->state == SeenState::kVotes)
      member->state = SeenState::kWithoutVote;
    std::rotate(unordered, member, member + 1);
    ++unordered;
  }
}

std::string retire_command(uint64_t cluster_id) {
  return "'rallypoint retire --cluster " + id_text(cluster_id) + "'";
}

std::string list_in_words(const std::vector<std::string>& names) {
  std::string text;
  for (size_t i = 0; i < names.size(); ++i)
    text.append(i == 0 ? "" : i + 1 == names.size() ? " and " : ", ").append(names[i]);
  return text;
}

}  // namespace rallypoint
