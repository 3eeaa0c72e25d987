#include "client/cli/survey.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <thread>
#include <tuple>

#include "client/cli/command.h"
#include "client/cli/job_calls.h"
#include "client/endpoint.h"
#include "client/net/resolver.h"
#include "raft/base/known_texts.h"
#include "raft/base/reason.h"

namespace rallypoint::client::cli {
namespace {

/// A listed member may have a newer list, with more members. Lists are followed this many times.
constexpr int kSurveyListsMax = 3;
/// Further addresses of a name are not asked.
constexpr size_t kSurveyAddressesMax = 32;

void run_in_parallel(size_t count, const std::function<void(size_t)>& work) {
  std::vector<std::jthread> threads;
  threads.reserve(count);
  for (size_t i = 0; i < count; ++i) threads.emplace_back(work, i);
}

/// Returns one probe for each address. A probe without an address reports why there is none.
std::vector<Probe> probes_of_url(Context& c, const Probe& unasked) {
  const auto endpoint = parse_endpoint(unasked.url);
  if (!endpoint.is_ok() || !endpoint.value().unix_path.empty()) return {unasked};
  const auto session = c.session_to(unasked.url);
  net::Resolver resolver(session->loop());
  std::optional<Result<net::Addresses>> found;
  resolver.resolve(endpoint.value().host, 0, [&](const Result<net::Addresses>& result) { found = result; });
  session->run_until([&] { return found.has_value(); }, c.global.command_timeout);
  if (!found || !found->is_ok() || found->value().size() == 1) return {unasked};
  std::vector<Probe> probes(std::min(found->value().size(), kSurveyAddressesMax), unasked);
  for (size_t i = 0; i < probes.size(); ++i) probes[i].address = found->value()[i].address().to_string();
  return probes;
}

void ask_probe(Context& c, Probe& probe, bool with_view) {
  CallOptions one_dial;
  one_dial.fail_fast = true;
  etcdserverpb::StatusRequest request;
  request.set_with_condition(true);
  auto session = c.session_to(probe.url, probe.address);
  auto status = session->call(kStatus, request, one_dial);
  if (auto anonymous = c.session_after_failed_login(status.status(), {probe.url}, probe.address)) {
    session = std::move(anonymous);
    if (auto second = session->call(kStatus, request, one_dial); second.is_ok()) status = std::move(second);
  }
  probe.error = status.status();
  if (!status.is_ok()) return;
  probe.status = std::move(*status);
  if (auto list = session->call(kMemberList, etcdserverpb::MemberListRequest(), one_dial); list.is_ok())
    probe.list = std::move(*list);
  if (!with_view || !probe.has_data()) return;
  if (auto view = inspect_cluster(*session, c.global.command_timeout); view.is_ok())
    probe.view = std::move(*view);
}

void ask_urls(Context& c, const std::vector<Probe>& urls, std::vector<Probe>& probes, bool with_views) {
  std::vector<std::vector<Probe>> by_url(urls.size());
  run_in_parallel(urls.size(), [&](size_t url) {
    std::vector<Probe>& some = by_url[url];
    some = probes_of_url(c, urls[url]);
    run_in_parallel(some.size(), [&](size_t i) { ask_probe(c, some[i], with_views); });
  });
  for (const std::vector<Probe>& some : by_url) probes.insert(probes.end(), some.begin(), some.end());
}

/// True if the URLs differ at most in spelling, as "a:2379" and "http://a:2379" do.
bool is_same_place(const GlobalOptions& global, const std::string& one, const std::string& other) {
  const auto first = parse_endpoint(one), second = parse_endpoint(other);
  if (!first.is_ok() || !second.is_ok()) return one == other;
  const bool tls_by_default =
      !global.insecure_transport || !(global.cacert + global.cert + global.server_name).empty();
  const auto meaning = [&](const Endpoint& endpoint) {
    return std::tuple(endpoint.authority(), endpoint.unix_path, endpoint.uses_tls.value_or(tls_by_default));
  };
  return meaning(first.value()) == meaning(second.value());
}

/// Returns the listed URLs that were not asked yet. A probe of an endpoint takes the list's spelling.
std::vector<Probe> take_listed_urls(const GlobalOptions& global, const etcdserverpb::MemberListResponse& list,
                                    std::vector<Probe>& probes) {
  Words listed;
  for (const etcdserverpb::Member& member : list.members())
    for (const std::string& url : member.clienturls())
      if (std::find(listed.begin(), listed.end(), url) == listed.end()) listed.push_back(url);
  std::vector<Probe> unasked;
  for (const std::string& url : listed) {
    for (Probe& probe : probes)
      if (std::find(listed.begin(), listed.end(), probe.url) == listed.end() &&
          is_same_place(global, probe.url, url))
        probe.url = url;
    if (std::none_of(probes.begin(), probes.end(), [&](const Probe& probe) { return probe.url == url; }))
      unasked.push_back({url, {}});
  }
  return unasked;
}

/// The member list shows returning members as voters, so a few members may be a majority.
void ask_for_quorum(Context& c, std::vector<Probe>& probes) {
  const auto answers = std::count_if(probes.begin(), probes.end(), std::mem_fn(&Probe::has_data));
  for (Probe& probe : probes) {
    if (!probe.has_data() || probe.status.leader() != probe.member() ||
        2 * answers > probe.list.members_size())
      continue;
    etcdserverpb::MemberListRequest request;
    request.set_linearizable(true);
    CallOptions options;
    options.timeout = Duration::millis(500);
    probe.leads_quorum = c.session_to(probe.url, probe.address)->call(kMemberList, request, options).is_ok();
  }
}

std::vector<Probe> ask_endpoints(Context& c, bool with_views) {
  std::vector<Probe> probes, unasked;
  for (const std::string& endpoint : c.global.endpoints) unasked.push_back({endpoint, {}, true});
  ask_urls(c, unasked, probes, with_views);
  return probes;
}

}  // namespace

bool Probe::keeps_data() const {
  // Each state that a later release adds counts as one with data, which is the safe assumption.
  if (const std::string& state = status.condition().state(); status.has_condition())
    return !state.empty() && reason_named(state) != Reason::kWaitingEmpty;
  return std::ranges::any_of(status.errors(), [](const std::string& error) {
    return known_texts::state_in(error) != Reason::kNone;
  });
}

std::vector<std::pair<Reason, std::string>> Probe::conditions() const {
  const auto& names = status.condition().reasons();
  std::vector<std::pair<Reason, std::string>> all;
  for (int i = 0; i < status.errors_size(); ++i) {
    const std::string& text = status.errors(i);
    all.emplace_back(i < names.size() ? reason_named(names[i]) : known_texts::condition(text), text);
  }
  return all;
}

bool Probe::has_condition(Reason reason) const {
  return std::ranges::any_of(conditions(), [&](const auto& one) { return one.first == reason; });
}

std::vector<Probe> survey_endpoints(Context& c) {
  return ask_endpoints(c, /*with_views=*/false);
}

std::vector<Probe> survey_members(Context& c, bool with_views) {
  std::vector<Probe> probes = ask_endpoints(c, with_views);
  for (int lists = 0; lists < kSurveyListsMax; ++lists) {
    const Probe* reference = find_reference(probes);
    if (reference == nullptr) break;
    const std::vector<Probe> unasked = take_listed_urls(c.global, reference->list, probes);
    if (unasked.empty()) break;
    ask_urls(c, unasked, probes, with_views);
  }
  ask_for_quorum(c, probes);
  return probes;
}

const Probe* find_reference(const std::vector<Probe>& probes) {
  const auto rank = [&](const Probe& probe) {
    bool is_asked_for = false;
    int members = 0;
    for (const Probe& other : probes) {
      if (other.cluster() != probe.cluster()) continue;
      is_asked_for |= other.is_endpoint;
      members = std::max(members, other.list.members_size());
    }
    return std::tuple(probe.has_data(), is_asked_for, members, probe.cluster(),
                      probe.status.raftappliedindex());
  };
  const Probe* best = nullptr;
  for (const Probe& probe : probes)
    if (probe.cluster() != 0 && probe.list.members_size() > 0 &&
        (best == nullptr || rank(probe) > rank(*best)))
      best = &probe;
  return best;
}

}  // namespace rallypoint::client::cli
