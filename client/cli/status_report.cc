#include "client/cli/status_report.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cctype>
#include <map>
#include <optional>

#include "client/cli/text.h"
#include "raft/base/cluster_advice.h"
#include "raft/base/reason.h"

namespace rallypoint::client::cli {
namespace {

bool claims_leadership(const Probe& probe) {
  return probe.cluster() != 0 && probe.status.leader() == probe.member();
}

bool is_same_server(const Probe& one, const Probe& other) {
  if (one.cluster() != other.cluster() || one.member() != other.member()) return false;
  // Each copy of a cluster of one lists its own client URLs.
  const auto only_member = [](const Probe& probe) {
    return probe.list.members_size() == 1 ? probe.list.members(0).SerializeAsString() : "";
  };
  return only_member(one).empty() || only_member(other).empty() || only_member(one) == only_member(other);
}

bool is_only_listed_voter(const Probe& probe) {
  const auto& members = probe.list.members();
  return !members.empty() &&
         std::all_of(members.begin(), members.end(), [&](const etcdserverpb::Member& member) {
           return member.islearner() != (member.id() == probe.member());
         });
}

bool is_refusal_of_client(const Probe& probe) {
  const Code code = probe.error.code();
  return code != Code::kOk && code != Code::kUnavailable && code != Code::kDeadlineExceeded;
}

/// True for a member that has its data, but cannot open it until its disk has room.
bool lacks_room(const Probe& probe) {
  return probe.status.condition().state() == reason_name(Reason::kDiskFull);
}

bool lists_url(const etcdserverpb::Member& member, const std::string& url) {
  return std::find(member.clienturls().begin(), member.clienturls().end(), url) != member.clienturls().end();
}

std::string place_of(const Probe& probe) {
  return probe.address.empty() ? probe.url : fmt::format("{} ({})", probe.url, probe.address);
}

/// The name under which a server lists itself, or an empty text.
std::string own_name(const Probe& probe) {
  for (const etcdserverpb::Member& member : probe.list.members())
    if (member.id() == probe.member()) return member.name();
  return {};
}

std::string name_and_place(const Probe& probe) {
  const std::string name = own_name(probe);
  return fmt::format("{} at {}", name.empty() ? "member " + member_id(probe.member()) : name,
                     place_of(probe));
}

/// For a server that has no data of the cluster, or does not vote with it.
SeenMember::State state_outside_cluster(const Probe& probe) {
  using State = SeenMember::State;
  switch (reason_named(probe.status.condition().state())) {
    case Reason::kWaitingRestored:
      return State::kRestored;
    case Reason::kWaitingWithEtcdData:
      return State::kHasEtcdData;
    case Reason::kHeldOlderCopy:
      return State::kOlderCopy;
    default:
      return probe.keeps_data() ? State::kHeld : State::kEmpty;
  }
}

class StatusJudge {
 public:
  StatusJudge(const std::vector<Probe>& probes, Compat compat)
      : probes_(probes), reference_(find_reference(probes)), has_table_of_0_2_(compat <= Compat::k0_2) {
    for (const Probe& probe : probes_) {
      const auto is_same = [&](const Probe* other) { return is_same_server(*other, probe); };
      if (probe.has_answered() && std::none_of(servers_.begin(), servers_.end(), is_same))
        servers_.push_back(&probe);
      if (!is_of_cluster(probe)) continue;
      newest_index_ = std::max(newest_index_, probe.status.raftindex());
      if (claims_leadership(probe)) leader_term_ = std::max(leader_term_, probe.status.raftterm());
    }
    report_.table.head = {"NAME", "ID", "URL", "ROLE", "TERM", "APPLIED", "BEHIND", "ON DISK", "LIVE"};
    if (!has_table_of_0_2_) report_.table.head.emplace_back("WITH HISTORY");
    report_.unlisted = servers_;
  }

  StatusReport judge() && {
    if (reference_ != nullptr)
      for (const etcdserverpb::Member& member : reference_->list.members()) add_member(member);
    for (const Probe* server : report_.unlisted) add_unlisted(*server);
    note_silent_endpoints();
    report_.summary = summary();
    if (!find_split()) judge_quorum();
    heed_members();
    return std::move(report_);
  }

 private:
  /// Operators stop the next member when this counts all, so a voter that gets no writes must not count.
  [[nodiscard]] std::string summary() const {
    if (reference_ == nullptr) return "no member that answers belongs to a cluster yet";
    std::string text = fmt::format("{} of {} voting members answer; ", voting() - stale_voters_, voters());
    text += leaders_.empty() ? "nobody leads"
                             : list_in_words(leaders_) + (leaders_.size() == 1 ? " leads" : " lead");
    if (!stale_.empty())
      text += fmt::format("; {} {} not current", list_in_words(stale_), stale_.size() == 1 ? "is" : "are");
    return text;
  }

  /// True if there is a leader, and the server does not follow it or does not apply its writes in time.
  [[nodiscard]] bool is_stale(const Probe& server) const {
    return leader_term_ != 0 && server.has_data() &&
           (server.has_condition(Reason::kNotCurrent) || server.status.leader() == 0 ||
            server.status.raftterm() < leader_term_);
  }

  [[nodiscard]] bool is_of_cluster(const Probe& probe) const {
    return reference_ != nullptr && probe.cluster() == reference_->cluster();
  }

  /// A member that has restarted with its data is not registered either until there is a leader, but it
  /// votes. It may still name a leader that has just died.
  [[nodiscard]] bool is_catching_up(const Probe& probe) const {
    if (probe.has_condition(Reason::kCatchingUp) || probe.has_condition(Reason::kUnregisteredWithoutVote))
      return true;
    const bool is_unregistered =
        probe.has_condition(Reason::kUnregistered) || probe.has_condition(Reason::kCatchingUpUnregistered);
    return is_unregistered && leader_term_ != 0 && probe.status.leader() != 0 &&
           probe.status.leader() != probe.member();
  }

  template <class Test>
  [[nodiscard]] const Probe* find_probe(const Test& test) const {
    const auto found = std::find_if(probes_.begin(), probes_.end(), test);
    return found == probes_.end() ? nullptr : &*found;
  }

  /// A server without identity has no member id yet, so its URL or its name says which member it will be.
  [[nodiscard]] const Probe* find_server_of(const etcdserverpb::Member& member) const {
    const auto has_id = [&](const Probe& probe) {
      return is_of_cluster(probe) && probe.member() == member.id();
    };
    if (const Probe* found =
            find_probe([&](const Probe& probe) { return has_id(probe) && lists_url(member, probe.url); }))
      return found;
    if (const Probe* found = find_probe(has_id)) return found;
    return find_probe([&](const Probe& probe) {
      if (!probe.has_answered() || probe.cluster() != 0) return false;
      const std::string name = own_name(probe);
      return (!name.empty() && name == member.name()) ||
             (lists_url(member, probe.url) && !is_shared_url(probe.url));
    });
  }

  [[nodiscard]] bool is_shared_url(const std::string& url) const {
    const auto& members = reference_->list.members();
    return std::count_if(members.begin(), members.end(),
                         [&](const auto& member) { return lists_url(member, url); }) > 1;
  }

  void add_member(const etcdserverpb::Member& member) {
    const std::string name = member.name().empty() ? "(not started)" : member.name();
    const std::string label = member.name().empty() ? member_id(member.id()) : name;
    const Words cells = {name, member_id(member.id()),
                         member.clienturls_size() > 0 ? member.clienturls(0) : ""};
    seen_.push_back({member.id(), label, !member.islearner()});
    const Probe* server = find_server_of(member);
    if (server == nullptr) return add_missing_member(member, label, cells);
    std::erase_if(report_.unlisted, [&](const Probe* other) { return is_same_server(*other, *server); });
    seen_.back().state = state_of(*server, member.islearner());
    seen_.back().has_leader = server->has_data() && server->status.leader() != 0;
    if (is_stale(*server)) {
      stale_.push_back(label);
      stale_voters_ += seen_.back().state == SeenMember::State::kVotes;
    }
    if (member.clienturls_size() > 0 && !lists_url(member, server->url) && server->cluster() != 0)
      report_.findings.push_back(
          fmt::format("{} answers at {}, but not at its client URL {}", label, place_of(*server), cells[2]));
    add_server(*server, label, cells, role_of(*server, member.islearner()));
  }

  [[nodiscard]] SeenMember::State state_of(const Probe& server, bool is_learner) const {
    if (lacks_room(server)) return SeenMember::State::kLacksRoom;
    if (!server.has_data()) return state_outside_cluster(server);
    return is_learner || is_catching_up(server) ? SeenMember::State::kWithoutVote : SeenMember::State::kVotes;
  }

  void add_missing_member(const etcdserverpb::Member& member, const std::string& label, Words cells) {
    const Probe* other = find_probe([&](const Probe& probe) {
      // At a URL that several members list, each of them is expected.
      return probe.has_answered() && lists_url(member, probe.url) &&
             !(is_shared_url(probe.url) && (is_of_cluster(probe) || probe.cluster() == 0));
    });
    const Probe* refusal = find_probe(
        [&](const Probe& probe) { return is_refusal_of_client(probe) && lists_url(member, probe.url); });
    // A member without a name has never started. Others may run, although this list lacks their URLs.
    const bool is_url_unknown =
        member.clienturls().empty() && (!member.name().empty() || !reference_->has_data());
    if (is_url_unknown) {
      cells.emplace_back("not asked");
    } else if (other != nullptr) {
      cells.emplace_back("wrong id");
      report_.findings.push_back(
          fmt::format("{} has the id {} in cluster {}, but {} answers as member {} of cluster {}", label,
                      member_id(member.id()), member_id(reference_->cluster()), place_of(*other),
                      member_id(other->member()), member_id(other->cluster())));
    } else if (refusal != nullptr) {
      cells.emplace_back("refuses");
      report_.findings.push_back(fmt::format("{} refuses this client: {}", label, refusal->error.message()));
    } else {
      const std::optional<std::string> time = has_table_of_0_2_ ? std::nullopt : time_down(member.id());
      cells.emplace_back(time ? "down" : "no answer");
      if (time)
        report_.findings.push_back(
            fmt::format("{} is down: it has given the other members no answer{}", label, *time));
      seen_.back().state = SeenMember::State::kSilent;
    }
    cells.resize(report_.table.head.size());
    report_.table.rows.push_back(std::move(cells));
  }

  /// Returns nothing unless the members that answer agree that it is down. Perhaps only this client cannot
  /// reach it. The text is empty if they do not know since when.
  [[nodiscard]] std::optional<std::string> time_down(uint64_t id) const {
    bool is_down = false;
    int64_t known_us = 0, at_least_us = 0;
    for (const Probe* server : servers_) {
      if (!is_of_cluster(*server) || !server->view) continue;
      for (const v1::InspectClusterResponse::Member& member : server->view->members()) {
        if (member.id() != id) continue;
        if (member.state() != v1::InspectClusterResponse::Member::DOWN) return std::nullopt;
        is_down = true;
        if (member.down_us() == 0) continue;
        const int64_t down_us = member.down_us() + server->view->age_us();
        if (member.was_never_up())
          at_least_us = std::max(at_least_us, down_us);
        else
          known_us = known_us == 0 ? down_us : std::min(known_us, down_us);
      }
    }
    if (!is_down) return std::nullopt;
    if (known_us != 0) return " for " + rough_time(known_us);
    return at_least_us != 0 ? " for at least " + rough_time(at_least_us) : "";
  }

  void add_unlisted(const Probe& server) {
    const std::string name = own_name(server);
    if (lacks_room(server))
      seen_.push_back({server.member(), name_and_place(server), false, SeenMember::State::kLacksRoom});
    const char* role = server.cluster() == 0 || lacks_room(server) ? role_of(server, false)
                       : is_of_cluster(server)                     ? "not listed"
                                                                   : "other cluster";
    add_server(server, name.empty() ? place_of(server) : name,
               {name, server.cluster() == 0 ? "" : member_id(server.member()), place_of(server)}, role);
  }

  [[nodiscard]] const char* role_of(const Probe& server, bool is_learner) const {
    if (lacks_room(server)) return "no room";
    if (!server.has_data()) return server.keeps_data() && !has_table_of_0_2_ ? "keeps data" : "no data";
    if (claims_leadership(server)) return server.status.raftterm() == leader_term_ ? "leader" : "old leader";
    if (is_learner) return "learner";
    return is_catching_up(server) ? "catching up" : "follower";
  }

  void add_server(const Probe& server, const std::string& label, Words cells, std::string_view role) {
    const etcdserverpb::StatusResponse& status = server.status;
    if (role == "leader") leaders_.push_back(label);
    for (const std::string& error : status.errors())
      report_.member_errors.push_back(label + ": " + with_hex_member_id(error));
    const uint64_t applied = status.raftappliedindex();
    const uint64_t disk_bytes = status.condition().disk_bytes();  // Older releases send only dbSize.
    cells.insert(
        cells.end(),
        {std::string(role), std::to_string(status.raftterm()), std::to_string(applied),
         is_of_cluster(server) ? std::to_string(newest_index_ - std::min(newest_index_, applied)) : "",
         size_text(disk_bytes != 0 ? disk_bytes : static_cast<uint64_t>(status.dbsize()))});
    // In release 0.2.0, LIVE included the history.
    if (!has_table_of_0_2_)
      cells.push_back(server.view ? size_text(server.view->storage().live_bytes()) : "unknown");
    cells.push_back(size_text(static_cast<uint64_t>(status.dbsizeinuse())));
    report_.table.rows.push_back(std::move(cells));
  }

  /// The table shows the URLs of listed members.
  void note_silent_endpoints() {
    for (const Probe& probe : probes_) {
      const auto is_listed = [&](const etcdserverpb::Member& member) { return lists_url(member, probe.url); };
      if (!probe.is_endpoint || probe.has_answered()) continue;
      if (reference_ != nullptr &&
          std::any_of(reference_->list.members().begin(), reference_->list.members().end(), is_listed))
        continue;
      const bool url_answers = find_probe([&](const Probe& other) {
                                 return other.url == probe.url && other.has_answered();
                               }) != nullptr;
      if (!url_answers || is_refusal_of_client(probe))
        report_.findings.push_back(
            fmt::format("the endpoint {} gives no status: {}", place_of(probe), probe.error.message()));
    }
  }

  bool find_split() {
    std::map<uint64_t, Words> clusters;
    for (const Probe* server : servers_)
      if (server->cluster() != 0) clusters[server->cluster()].push_back(name_and_place(*server));
    if (clusters.size() > 1) {
      Words parts;
      for (const auto& [id, members] : clusters)
        parts.push_back(fmt::format("cluster {} has {}", member_id(id), fmt::join(members, ", ")));
      report_.error = fmt::format("the members belong to {} different clusters: {}", clusters.size(),
                                  fmt::join(parts, "; "));
    } else {
      report_.error = describe_rival_leaders();
    }
    if (report_.error.empty()) return false;
    report_.advice =
        "Each side may accept writes that the other never gets. If they are meant to be one cluster, run "
        "`rallypoint retire --cluster ID` on the members of the side that you give up. Otherwise, correct "
        "--endpoints.";
    return true;
  }

  /// A leader of an older term can commit nothing and steps down soon, unless it is its own majority.
  [[nodiscard]] std::string describe_rival_leaders() const {
    const auto describe = [](const Probe& leader) {
      return fmt::format("{} (id {}) in term {}", name_and_place(leader), member_id(leader.member()),
                         leader.status.raftterm());
    };
    for (const Probe* one : servers_)
      for (const Probe* other : servers_) {
        if (one >= other || !claims_leadership(*one) || !claims_leadership(*other)) continue;
        if (one->status.raftterm() == other->status.raftterm() || is_only_listed_voter(*one) ||
            is_only_listed_voter(*other))
          return fmt::format("cluster {} has two leaders: {}, and {}", member_id(one->cluster()),
                             describe(*one), describe(*other));
      }
    return {};
  }

  void judge_quorum() {
    const bool lack_room = std::ranges::any_of(servers_, [](const Probe* one) { return lacks_room(*one); });
    const bool has_majority = 2 * voting() > voters();
    if (reference_ == nullptr && !lack_room) {
      report_.error = std::ranges::any_of(probes_, &Probe::keeps_data)
                          ? "no cluster: the members that answer keep their data, but do not vote"
                          : "no cluster: the members that answer have no data";
      report_.advice =
          "Their messages say what they wait for. To see the other members too, name them in --endpoints.";
      return;
    }
    if (find_probe([&](const Probe& probe) { return is_of_cluster(probe) && probe.leads_quorum; }) !=
        nullptr) {
      if (!has_majority)
        report_.findings.emplace_back(
            "the leader has a majority all the same: this client does not reach all voters, or some members "
            "have no vote until they return");
      return;
    }
    if (has_majority && !leaders_.empty()) return;
    if (voters() == 0 && lack_room) report_.summary = "no member that answers serves its data";
    report_.error = has_majority && !lack_room ? "no leader answers, although a majority does"
                                               : "no majority: nothing can be written or read consistently";
    report_.advice = advice_for_operator();
  }

  [[nodiscard]] std::string advice_for_operator() const {
    std::vector<SeenMember> members = seen_;
    for (const Probe* server : servers_)
      if (const auto& reports = server->status.condition().seen_members(); is_of_cluster(*server))
        add_reports(members, {reports.begin(), reports.end()});
    const ClusterAdvice advice = advise(reference_ == nullptr ? 0 : reference_->cluster(), members);
    if (advice.step <= NextStep::kNone)
      return "The members have a leader. An election takes a few seconds. If this lasts, check that this "
             "client reaches all client URLs.";
    std::string text = advice.details.empty() ? "" : advice.details + ".\n";
    if (!text.empty()) text[0] = static_cast<char>(std::toupper(static_cast<unsigned char>(text[0])));
    return text + advice.remedy + ".";
  }

  void heed_members() {
    for (const Probe* server : servers_)
      for (const auto& [reason, error] : server->conditions()) {
        if (reason == Reason::kRivalCluster) {
          if (report_.error.empty()) report_.error = "two clusters take writes";
          report_.advice = fmt::format("{} reports: {}", name_and_place(*server), error);
          return;
        }
        // Older releases, and processes in no cluster, say only in words that their peers are not lost.
        const bool do_members_run = reason == Reason::kPeerCertificateOutOfDate ||
                                    reason == Reason::kPeersMoved || reason == Reason::kRestoreConflict;
        if (!report_.error.empty() && leaders_.empty() && do_members_run && !has_reports())
          report_.advice = fmt::format("{} reports: {}", name_and_place(*server), error);
      }
  }

  [[nodiscard]] bool has_reports() const {
    return std::ranges::any_of(
        servers_, [](const Probe* server) { return !server->status.condition().seen_members().empty(); });
  }
  [[nodiscard]] size_t voters() const {
    return static_cast<size_t>(std::ranges::count_if(seen_, &SeenMember::is_voter));
  }
  [[nodiscard]] size_t voting() const {
    return static_cast<size_t>(std::ranges::count(seen_, SeenMember::State::kVotes, &SeenMember::state));
  }

  const std::vector<Probe>& probes_;
  const Probe* const reference_;
  const bool has_table_of_0_2_;
  std::vector<const Probe*> servers_;  ///< One probe for each server that has answered.
  uint64_t newest_index_ = 0;
  uint64_t leader_term_ = 0;
  std::vector<SeenMember> seen_;  ///< what this client itself has seen of each member
  Words leaders_;
  Words stale_;  ///< see is_stale()
  size_t stale_voters_ = 0;
  StatusReport report_;
};

}  // namespace

StatusReport judge_status(const std::vector<Probe>& probes, Compat compat) {
  StatusReport report = StatusJudge(probes, compat).judge();
  const auto clean = [](Words& texts) {
    for (std::string& text : texts) text = printable(std::move(text));
  };
  std::ranges::for_each(report.table.rows, clean);
  clean(report.member_errors);
  clean(report.findings);
  for (std::string* text : {&report.summary, &report.error, &report.advice})
    *text = printable(std::move(*text));
  return report;
}

}  // namespace rallypoint::client::cli
