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
constexpr Method<v1::JobMapRequest, v1::JobMapResponse> kJobMap{"/rallypoint.v1.JobStatus/Map"};
constexpr Method<v1::JobRanksRequest, v1::JobRanksResponse> kJobRanks{"/rallypoint.v1.JobStatus/Ranks"};
constexpr Method<v1::JobBarriersRequest, v1::JobBarriersResponse> kJobBarriers{
    "/rallypoint.v1.JobStatus/Barriers"};
constexpr Method<v1::JobParamsRequest, v1::JobParamsResponse> kJobParamPage{
    "/rallypoint.v1.JobStatus/Params"};
constexpr Method<v1::SeriesRequest, v1::SeriesResponse> kReadSeries{"/rallypoint.v1.Series/Read"};

constexpr size_t kStatusPageRows = 200;
/// A list of a report is cut after so many rows. Those of nodes and ranks have the worst first.
constexpr size_t kReportRowsMax = 20'000;
constexpr int kReportEventsMax = 2000;
/// A job keeps no more diagnoses, and a member no longer series.
constexpr size_t kReportDiagnosesMax = 4;
constexpr int64_t kReportSeriesSecondsMax = 86'400;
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

template <class Request>
Request request_like(const v1::JobDetailRequest& model) {
  Request request;
  request.set_job(model.job());
  request.set_allow_stale(model.allow_stale());
  return request;
}

template <class M, class Row>
Status fetch_list(Session& session, const M& method, const v1::JobDetailRequest& model,
                  google::protobuf::RepeatedPtrField<Row>* (M::Response::*rows)(),
                  typename M::Response& list) {
  auto answer = fetch_pages(session, method, request_like<typename M::Request>(model), rows, kReportRowsMax);
  if (answer.is_ok()) list = std::move(*answer);
  return answer.status();
}

Status fetch_diagnoses(Session& session, v1::JobDetailRequest request, JobReport& report) {
  for (const v1::RoundRecord& round : report.rounds.rounds()) {
    const bool may_have_hung =
        round.end() != v1::RoundRecord::NOT_ENDED && round.verdict().kind() != v1::Verdict::FAILED;
    if (!may_have_hung || report.diagnoses.size() == kReportDiagnosesMax) continue;
    request.set_diagnosis_round(round.round());
    const auto answer = session.call(kJobDetail, request, status_call_options(request));
    if (!answer.is_ok()) return answer.status();
    if (answer->has_diagnosis()) report.diagnoses.push_back(answer->diagnosis());
  }
  return Status::ok();
}

Status fetch_events(Session& session, const std::string& job, v1::HistoryResponse& events) {
  v1::HistoryRequest request;
  request.set_job(job);
  request.set_newest_first(true);
  request.set_limit(kStatusPageRows);
  do {
    const auto page = session.call(kJobHistory, request);
    if (!page.is_ok()) return page.status();
    events.mutable_events()->MergeFrom(page->events());
    events.set_more(page->more() && !page->events().empty());
    if (events.more()) request.set_before(page->events().rbegin()->number());
  } while (events.more() && events.events_size() < kReportEventsMax);
  return Status::ok();
}

/// The report is of use without its plots, so a failure leaves them out.
v1::SeriesResponse fetch_series(Session& session, const v1::JobDetailResponse& detail) {
  const v1::JobSummary& job = detail.summary();
  const int64_t end_us = is_final(job.state()) ? job.since_wall_us() : detail.time().wall_us();
  const auto seconds = [](int64_t us) {
    return static_cast<uint32_t>(std::clamp<int64_t>(us / 1'000'000, 0, kReportSeriesSecondsMax));
  };
  v1::SeriesRequest request;
  request.add_jobs(job.id());
  request.set_window_s(seconds(end_us - job.created_wall_us() + 1'000'000));
  request.set_end_age_s(seconds(detail.time().wall_us() - end_us));
  auto series = session.call(kReadSeries, request);
  return series.is_ok() ? std::move(*series) : v1::SeriesResponse();
}

Status fetch_page_parts(Session& session, const v1::JobDetailRequest& ask, JobReport& report) {
  RALLY_RETURN_IF_ERROR(fetch_diagnoses(session, ask, report));
  RALLY_RETURN_IF_ERROR(
      fetch_list(session, kJobNodes, ask, &v1::JobNodesResponse::mutable_nodes, report.nodes));
  RALLY_RETURN_IF_ERROR(
      fetch_list(session, kJobRanks, ask, &v1::JobRanksResponse::mutable_ranks, report.ranks));
  RALLY_RETURN_IF_ERROR(
      fetch_list(session, kJobBarriers, ask, &v1::JobBarriersResponse::mutable_barriers, report.barriers));
  RALLY_RETURN_IF_ERROR(
      fetch_list(session, kJobParamPage, ask, &v1::JobParamsResponse::mutable_params, report.params));
  auto map = session.call(kJobMap, request_like<v1::JobMapRequest>(ask), status_call_options(ask));
  if (!map.is_ok()) return map.status();
  report.map = std::move(*map);
  report.series = fetch_series(session, report.detail);
  // The events need a leader.
  return report.detail.time().is_stale() ? Status::ok() : fetch_events(session, ask.job(), report.events);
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

Result<JobReport> fetch_job_report(Session& session, const std::string& job, ReportParts parts,
                                   Freshness freshness) {
  v1::JobDetailRequest ask;
  ask.set_job(job);
  ask.set_allow_stale(freshness == Freshness::kLastKnown);
  auto detail = session.call(kJobDetail, ask, status_call_options(ask));
  if (!detail.is_ok()) return detail.status();
  JobReport report;
  report.detail = std::move(*detail);
  RALLY_RETURN_IF_ERROR(
      fetch_list(session, kJobRounds, ask, &v1::JobRoundsResponse::mutable_rounds, report.rounds));
  if (parts == ReportParts::kAll) RALLY_RETURN_IF_ERROR(fetch_page_parts(session, ask, report));
  return report;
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
