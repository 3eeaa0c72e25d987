#include "raft/base/cluster_advice.h"

#include <gmock/gmock.h>

#include <map>
#include <sstream>

namespace rallypoint {
namespace {

/// One word for each member, which are named a, b, c and so on. The first letter is the state. Then come any
/// of: + it has a leader, ~ it is no voter, > it has moved, ! its link is refused, $ a certificate is
/// outdated.
std::vector<SeenMember> members_in(const std::string& words) {
  using State = SeenMember::State;
  using Link = SeenMember::Link;
  const std::map<char, State> states = {
      {'?', State::kUnknown},     {'-', State::kSilent},        {'V', State::kVotes},
      {'W', State::kWithoutVote}, {'O', State::kOlderCopy},     {'H', State::kHeld},
      {'F', State::kLacksRoom},   {'E', State::kEmpty},         {'R', State::kRestored},
      {'I', State::kHasEtcdData}, {'X', State::kInOtherCluster}};
  const std::map<char, Link> links = {
      {'>', Link::kMoved}, {'!', Link::kRefused}, {'$', Link::kOutdatedCertificate}};
  std::vector<SeenMember> members;
  std::istringstream stream(words);
  for (std::string word; stream >> word;) {
    const size_t number = members.size();
    SeenMember one{number + 1, std::string(1, static_cast<char>('a' + number)),
                   word.find('~') == std::string::npos, states.at(word[0])};
    one.has_leader = word.find('+') != std::string::npos;
    if (const size_t link = word.find_first_of(">!$"); link != std::string::npos)
      one.link = links.at(word[link]);
    members.push_back(one);
  }
  return members;
}

bool advises_recovery(const std::vector<SeenMember>& members) {
  return advise(0xc1, members).remedy.find("recover") != std::string::npos;
}

TEST(ClusterAdvice, EachStateOfTheMembersHasItsStep) {
  struct Row {
    const char* members;
    NextStep step;
    const char* words;
  };
  using enum NextStep;
  const std::vector<Row> rows = {
      {"V+ V+ V+", kNone, "3 of 3 voting members"},
      {"V+", kAddMembers, "Add two members"},
      {"V+ V+", kAddMembers, "Add a third member"},
      {"V+ V+ -~", kFinishAdding, "already waits for c. Start that member"},
      {"V+ V+ -~!", kFinishAdding, "peer URL of c, but"},
      {"V+ E~", kFinishAdding, "already waits for b"},
      {"V+ V+ W~+", kFinishAdding, "member promote"},
      {"V+ V+ W+", kFinishAdding, "until c has caught up"},
      {"V+ V+ -", kBringMembersBack, "Bring the missing members back"},
      {"V+ V+ R", kBringMembersBack, "a restored backup at c"},
      {"V V V", kAwaitLeader, "check the peer ports"},
      {"V V+ V+", kAwaitLeader, "check the peer ports"},
      {"V V! V!", kAwaitLeader, "peer URL of b and c"},
      {"V+ - -", kAwaitLeader, "still a leader according to a"},
      {"V+ W+ -", kAwaitLeader, "has brought b up to date"},
      {"V -$ -$", kRenewCertificates, "out of date (b, c)"},
      {"V F -", kFreeSpace, "on their disks: b. Start the members"},
      {"V R R", kFinishRestore, "restore, stop a, and restore"},
      {"V R R", kFinishRestore, "move the data directory of b and c away. Keep it"},
      {"V R -", kFinishRestore, "restore, stop a and c, and restore"},
      {"V R -", kFinishRestore, "of b away, and start the members that do not answer"},
      {"O R E", kFinishRestore, "That loses all writes since the backup"},
      {"V I I", kFinishRestore, "cluster's, stop a, and"},
      {"V I I", kFinishRestore, "move the folder member/ away at b and c"},
      {"E R R", kFinishRestore, "The log of b and c says why"},
      {"V -! -", kCheckSilentMembers, "is the member. Start the members"},
      {"V -! -!", kCheckSilentMembers, "on both sides"},
      {"V ? E", kCheckSilentMembers, "Nothing is known of b"},
      {"V X X", kChooseCluster, "'rallypoint retire --cluster c1' on each survivor"},
      {"V - -", kStartMembers, "do not answer. If their data is lost, run 'rallypoint recover' on a"},
      {"E - -", kStartMembers, "Start the members that do not answer"},
      {"E E -", kRestoreBackup, "Restore a backup"},
      {"H H E", kRestoreBackup, "If none can vote again"},
      {"E V E", kRecover, "The quorum is lost, run 'rallypoint recover' on b"},
      {"O O O", kRecover, "The quorum is lost, run 'rallypoint recover' on a"},
      {"W> W> W>", kRecover, "a new peer URL at a, b and c. To register the new URLs"},
  };
  for (const Row& row : rows) {
    const ClusterAdvice advice = advise(0xc1, members_in(row.members));
    EXPECT_EQ(advice.step, row.step) << row.members << ": " << advice.text();
    EXPECT_THAT(advice.text(), testing::HasSubstr(row.words)) << row.members;
  }
}

TEST(ClusterAdvice, NoCombinationUndoesTheWorkOfAnOperator) {
  const std::vector<std::string> words = {"?",  "-", "-!", "-$", "-~", "V",  "V+", "W", "W~+",
                                          "W>", "O", "H",  "F",  "E",  "E~", "R",  "I", "X"};
  size_t recoveries = 0, additions = 0;
  for (size_t code = 0; code < words.size() * words.size() * words.size(); ++code) {
    const std::string text = words[code % words.size()] + " " + words[code / words.size() % words.size()] +
                             " " + words[code / words.size() / words.size()];
    const std::vector<SeenMember> members = members_in(text);
    // A restore, an import, a leader, a full disk or a process that may run each rule a recovery out.
    if (advises_recovery(members)) {
      EXPECT_EQ(text.find_first_of("RI+F?!$"), std::string::npos) << text;
      ++recoveries;
    }
    const auto third = members_in("V+ V+ " + words[code % words.size()]);
    EXPECT_THAT(advise(0xc1, third).remedy, testing::Not(testing::HasSubstr("member add"))) << text;
    additions += advise(0xc1, third).step == NextStep::kFinishAdding ? 1 : 0;
  }
  EXPECT_GT(recoveries, 0U);
  EXPECT_GT(additions, 0U);
}

TEST(ClusterAdvice, ReportsCompleteAViewAndOrderTheSurvivors) {
  std::vector<SeenMember> view = members_in("V - V E ?");
  std::vector<std::string> reports = {"9 VOTES NO_TROUBLE", "5 OF_A_LATER_RELEASE LIKEWISE"};
  const std::vector<SeenMember> seen = members_in("-! R V V");
  for (const size_t index : {2, 0, 1, 3}) reports.push_back(to_report(seen[index]));
  add_reports(view, {reports.begin(), reports.end()});
  std::vector<std::string> merged(view.size());
  std::ranges::transform(view, merged.begin(), to_report);
  EXPECT_THAT(merged, testing::ElementsAre("5 UNKNOWN NO_TROUBLE", "3 VOTES NO_TROUBLE", "1 VOTES REFUSED",
                                           "2 RESTORED NO_TROUBLE", "4 EMPTY NO_TROUBLE"));
}

}  // namespace
}  // namespace rallypoint
