#include "client/cli/job_status_calls.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <map>

#include "client/cli/job_calls.h"
#include "raft/base/json_string.h"
#include "raft/base/wrapping.h"

namespace rallypoint::client::cli {
namespace {

constexpr Method<v1::JobSummariesRequest, v1::JobSummariesResponse> kJobSummaries{
    "/rallypoint.v1.JobStatus/Summaries"};
constexpr Method<v1::JobRoundsRequest, v1::JobRoundsResponse> kJobRounds{"/rallypoint.v1.JobStatus/Rounds"};
constexpr Method<v1::JobNodesRequest, v1::JobNodesResponse> kJobNodes{"/rallypoint.v1.JobStatus/Nodes"};
constexpr Method<v1::BlamedNodesRequest, v1::BlamedNodesResponse> kBlamedNodes{
    "/rallypoint.v1.JobStatus/BlamedNodes"};
constexpr Method<v1::IncidentsRequest, v1::IncidentsResponse> kIncidents{
    "/rallypoint.v1.JobStatus/Incidents"};

constexpr size_t kStatusPageRows = 200;
/// A member of an older release ignores `allow_stale`, and delays the error by this time.
constexpr Duration kLastKnownTimeout = Duration::seconds(2);

template <class Request>
CallOptions status_call_options(const Request& request) {
  CallOptions options;
  if (request.allow_stale()) options.timeout = kLastKnownTimeout;
  options.fail_fast = request.allow_stale();
  return options;
}

/// Returns the first answer, with the rows of the following pages appended. `rows` is the accessor of those.
template <class M, class Row>
Result<typename M::Response> fetch_pages(Session& session, const M& method, typename M::Request request,
                                         google::protobuf::RepeatedPtrField<Row>* (M::Response::*rows)(),
                                         size_t rows_max = 0) {
  request.set_limit(
      static_cast<uint32_t>(rows_max == 0 ? kStatusPageRows : std::min(rows_max, kStatusPageRows)));
  auto all = session.call(method, request, status_call_options(request));
  if (!all.is_ok()) return all;
  auto& collected = *((*all).*rows)();
  while (!all->next_page().empty() && (rows_max == 0 || static_cast<size_t>(collected.size()) < rows_max)) {
    request.set_page(all->next_page());
    auto page = session.call(method, request, status_call_options(request));
    if (!page.is_ok()) return page;
    if (page->time().is_stale()) all->mutable_time()->set_is_stale(true);
    collected.MergeFrom(*((*page).*rows)());
    all->set_next_page(page->next_page());
  }
  return all;
}

template <class Value>
bool is_older_member(const Result<Value>& result) {
  return !result.is_ok() && result.status().code() == Code::kUnimplemented;
}

v1::JobSummary summary_of_older(const v1::Job& job) {
  v1::JobSummary summary;
  summary.set_id(job.id());
  summary.set_state(job.state());
  if (job.no_agents()) summary.set_trouble(v1::JobSummary::NO_AGENTS);
  summary.set_why(job.cause());
  summary.set_culprit(job.culprit());
  summary.set_round(job.round());
  summary.set_attempt(job.attempt());
  summary.set_since_wall_us(job.changed_wall_us());
  summary.set_restarts(static_cast<uint32_t>(std::max<uint64_t>(job.round(), 1) - 1));
  return summary;
}

Result<v1::JobSummariesResponse> summarize_older(Session& session, v1::JobSummariesRequest::Group group) {
  const auto jobs = list_jobs(session, group == v1::JobSummariesRequest::UNFINISHED);
  if (!jobs.is_ok()) return jobs.status();
  v1::JobSummariesResponse response;
  for (const v1::Job& job : *jobs)
    if (group != v1::JobSummariesRequest::ENDED || is_final(job.state()))
      *response.add_jobs() = summary_of_older(job);
  response.set_matches(static_cast<uint32_t>(response.jobs_size()));
  response.mutable_time()->set_wall_us(wall_now_us());
  return response;
}

v1::JobNode node_of_older(const v1::Member& member, const v1::Round& round) {
  v1::JobNode node;
  node.set_name(member.node().name());
  node.set_state(member.state());
  node.set_note(member.unhealthy() ? "not healthy: " + member.health_reason() : member.gone_reason());
  if (member.last_round() == round.number() &&
      member.last_rank() < static_cast<uint32_t>(round.seats_size())) {
    const v1::Seat& seat = round.seats(static_cast<int>(member.last_rank()));
    node.set_group_rank(seat.group_rank());
    node.set_first_rank(seat.first_rank());
    node.set_workers(seat.node().local_world_size());
  }
  return node;
}

/// Older answers do not say what time it is, so the page has no ages.
Result<JobPage> fetch_older_page(Session& session, const std::string& job) {
  const auto view = look_at_job(session, job);
  if (!view.is_ok()) return view.status();
  JobPage page;
  page.detail.mutable_time()->set_wall_us(wall_now_us());
  page.detail.set_data(view->job.data());
  v1::JobSummary& summary = *page.detail.mutable_summary() = summary_of_older(view->job);
  if (!view->run) return page;
  const v1::RunResponse& run = *view->run;
  if (!run.waiting_for().empty()) summary.set_why(run.waiting_for());
  std::map<std::string, int64_t> steps;
  for (const v1::Worker& worker : view->workers.workers()) {
    if (worker.attempt() != run.newest().attempt()) continue;
    int64_t& step = steps.try_emplace(worker.node(), worker.step()).first->second;
    step = std::min(step, worker.step());
  }
  for (const v1::Member& member : run.members()) {
    v1::JobNode& node = page.nodes.emplace_back(node_of_older(member, run.newest()));
    if (const auto it = steps.find(node.name()); it != steps.end()) {
      node.set_reporting(1);
      node.set_step(it->second);
      node.set_lag(std::max<int64_t>(wrapping_subtract(view->workers.median_step(), it->second), 0));
    }
  }
  std::ranges::stable_partition(page.nodes, [](const v1::JobNode& node) { return !node.note().empty(); });
  page.node_count = page.nodes.size();
  return page;
}

}  // namespace

bool is_unanswered(const Status& status) {
  return status.code() == Code::kUnavailable || status.code() == Code::kDeadlineExceeded;
}

Result<v1::JobSummariesResponse> summarize_jobs(Session& session, v1::JobSummariesRequest::Group group,
                                                v1::JobSummariesRequest::Order order, size_t rows_max,
                                                Freshness freshness) {
  v1::JobSummariesRequest request;
  request.set_allow_stale(freshness == Freshness::kLastKnown);
  request.set_group(group);
  request.set_order(order);
  auto jobs = fetch_pages(session, kJobSummaries, request, &v1::JobSummariesResponse::mutable_jobs, rows_max);
  if (is_older_member(jobs)) return summarize_older(session, group);
  return jobs;
}

Result<JobPage> fetch_job_page(Session& session, const std::string& job, size_t rows_max,
                               Freshness freshness) {
  v1::JobDetailRequest ask;
  ask.set_job(job);
  ask.set_allow_stale(freshness == Freshness::kLastKnown);
  auto detail = session.call(kJobDetail, ask, status_call_options(ask));
  if (is_older_member(detail)) return fetch_older_page(session, job);
  if (!detail.is_ok()) return detail.status();
  v1::JobNodesRequest request;
  request.set_job(job);
  request.set_allow_stale(ask.allow_stale());
  const auto nodes = fetch_pages(session, kJobNodes, request, &v1::JobNodesResponse::mutable_nodes, rows_max);
  if (is_older_member(nodes)) return fetch_older_page(session, job);
  if (!nodes.is_ok()) return nodes.status();
  return JobPage{std::move(*detail), {nodes->nodes().begin(), nodes->nodes().end()}, nodes->matches()};
}

Result<std::string> fetch_jobs_json(Session& session, bool only_unfinished) {
  const auto jobs = list_jobs(session, only_unfinished);
  if (!jobs.is_ok()) return jobs.status();
  v1::JobSummariesRequest request;
  request.set_group(only_unfinished ? v1::JobSummariesRequest::UNFINISHED : v1::JobSummariesRequest::ALL);
  request.set_order(v1::JobSummariesRequest::ID);
  auto judged = fetch_pages(session, kJobSummaries, request, &v1::JobSummariesResponse::mutable_jobs);
  if (is_older_member(judged)) judged = v1::JobSummariesResponse();
  if (!judged.is_ok()) return judged.status();
  std::map<std::string_view, const v1::JobSummary*> summaries;
  for (const v1::JobSummary& summary : judged->jobs()) summaries[summary.id()] = &summary;
  std::vector<std::string> rows;
  for (const v1::Job& job : *jobs) {
    std::string& row = rows.emplace_back(rally_json(job));
    if (const auto found = summaries.find(job.id()); found != summaries.end())
      add_json_field(row, "summary", rally_json(*found->second));
  }
  std::string json = "{}";
  if (!rows.empty()) add_json_field(json, "jobs", fmt::format("[{}]", fmt::join(rows, ",")));
  if (!judged->verdict().empty()) add_json_field(json, "verdict", json_quoted(judged->verdict()));
  return json;
}

Result<v1::JobRoundsResponse> fetch_rounds(Session& session, const std::string& job) {
  v1::JobRoundsRequest request;
  request.set_job(job);
  return fetch_pages(session, kJobRounds, request, &v1::JobRoundsResponse::mutable_rounds);
}

Result<v1::BlamedNodesResponse> fetch_blamed_nodes(Session& session, Duration window) {
  v1::BlamedNodesRequest request;
  request.set_window_ms((window.us + 999) / 1000);
  return fetch_pages(session, kBlamedNodes, request, &v1::BlamedNodesResponse::mutable_nodes);
}

Result<v1::IncidentsResponse> fetch_incidents(Session& session, const std::string& node, Duration window) {
  v1::IncidentsRequest request;
  request.set_node(node);
  request.set_window_ms((window.us + 999) / 1000);
  return fetch_pages(session, kIncidents, request, &v1::IncidentsResponse::mutable_incidents);
}

}  // namespace rallypoint::client::cli
