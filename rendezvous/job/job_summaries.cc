// JobStatus.Summaries. For the first page, one scan selects among the unfinished jobs and one among the ended
// jobs. Ended jobs do not change, so the second scan is repeated only when a job has ended or was forgotten,
// and once a minute.
//
// All later pages share one scan that sorts all matching jobs. It has seen each change from before the first
// page. Later changes do not outdate it, or each page would visit all jobs of a busy cluster.
//
// The rows of a page are made for each answer.
#include <algorithm>
#include <array>
#include <cmath>
#include <iterator>
#include <set>

#include "rendezvous/job/job_page.h"
#include "rendezvous/job/job_status.h"
#include "rendezvous/job/job_summary.h"
#include "rendezvous/job/job_troubles.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

using SummariesRequest = v1::JobSummariesRequest;

constexpr Duration kSummariesAgeMax = Duration::seconds(5);
/// In the units of JobScan::spend().
constexpr size_t kMeasureWork = 8, kSortWork = 4;

/// Jobs with trouble come first, the worst of them first. Within a class, unfinished jobs are ordered by id,
/// so that their rows stay in place. Jobs that have just failed come after those that can still be saved.
int64_t worst_first_number(const v1::Job& job, v1::JobSummary::Trouble trouble) {
  constexpr int64_t kClass = int64_t{1} << 56;
  static_assert(kTroubleSeverityMax <= INT64_MAX / kClass);
  const int64_t changed_us = std::clamp<int64_t>(job.changed_wall_us(), 0, kClass - 2);
  if (trouble == v1::JobSummary::JUST_FAILED) return -1 - changed_us;
  if (is_final(job.state())) return INT64_MAX - changed_us;
  return job.state() == v1::JOB_QUEUED ? 1 : -trouble_severity(trouble) * kClass;
}

int64_t order_number(SummariesRequest::Order order, const Job& job, const JobFigures& figures) {
  switch (order) {
    case SummariesRequest::ID:
      return 0;
    case SummariesRequest::NEWEST:
      return -job.state_since_wall_us();
    case SummariesRequest::LOST:
      return -figures.lost.total_us();
    case SummariesRequest::RESTARTS:
      return -int64_t{figures.restarts};
    case SummariesRequest::GOODPUT:
      return figures.has_account ? std::llround(figures.goodput * 1e6) : INT64_MAX;
    case SummariesRequest::NODES:
      return -int64_t{figures.nodes};
    default:
      return worst_first_number(job.row(), figures.trouble);
  }
}

bool is_in_group(SummariesRequest::Group group, bool has_ended, bool has_trouble) {
  switch (group) {
    case SummariesRequest::ATTENTION:
      return has_trouble;
    case SummariesRequest::HEALTHY:
      return !has_ended && !has_trouble;
    case SummariesRequest::ENDED:
      return has_ended;
    case SummariesRequest::UNFINISHED:
      return !has_ended;
    default:
      return true;
  }
}

struct JobCounts {
  std::array<uint32_t, v1::JobState_ARRAYSIZE> by_state{};
  uint32_t jobs = 0;
  uint32_t attention = 0;
  uint32_t matches = 0;
};

/// Counts the jobs, and gives the position of each match to its subclass.
class SummaryScan : public JobScan {
 public:
  enum class Of : uint8_t { kUnfinished, kEnded, kAll };
  SummaryScan(const SummariesRequest& request, Of of) : request_(request), of_(of) {}

  bool advance(const JobsView& view) override {
    return of_ == Of::kUnfinished ? scan_unfinished(view) : scan_all(view);
  }
  [[nodiscard]] bool is_timeless() const override { return of_ == Of::kEnded; }

  JobCounts unfinished;
  JobCounts ended;

 private:
  virtual void add_match(int64_t number, std::string_view id) = 0;

  bool scan_all(const JobsView& view) {
    const JobBook::Jobs& all = view.jobs.all();
    auto it = all.lower_bound(next_);
    for (; it != all.end() && has_time(); ++it) {
      spend(1);
      if ((of_ == Of::kAll || is_final(it->second.state)) && is_wanted(it->first, view))
        visit(it->first, it->second.state, *it->second.job, view);
    }
    if (it != all.end()) next_ = it->first;
    return it == all.end();
  }

  bool scan_unfinished(const JobsView& view) {
    const auto& ids = view.jobs.unfinished();
    auto it = ids.lower_bound(next_);
    for (; it != ids.end() && has_time(); ++it) {
      spend(1);
      if (!is_wanted(*it, view)) continue;
      const Job& job = *view.jobs.find(*it);
      visit(*it, job.row().state(), job, view);
    }
    if (it != ids.end()) next_ = *it;
    return it == ids.end();
  }

  bool is_wanted(std::string_view id, const JobsView& view) {
    if (view.filter) spend(2);
    return contains_in_any_case(id, request_.search()) && view.may_read(id);
  }

  void visit(std::string_view id, v1::JobState state, const Job& job, const JobsView& view) {
    const bool has_ended = is_final(state);
    JobFigures figures;
    if (!has_ended) figures = measure(job, view);
    if (state == v1::JOB_FAILED && has_just_failed(job.row(), view.now, view.compat))
      figures.trouble = v1::JobSummary::JUST_FAILED;
    // No job is known to be healthy while the cluster has no leader.
    const bool has_trouble = figures.trouble != v1::JobSummary::NONE || (view.is_stale && !has_ended);
    JobCounts& counts = has_ended ? ended : unfinished;
    ++counts.jobs;
    ++counts.by_state.at(static_cast<size_t>(state));
    if (has_trouble) ++counts.attention;
    if (!is_in_group(request_.group(), has_ended, has_trouble)) return;
    if (!request_.states().empty() && std::ranges::count(request_.states(), int{state}) == 0) return;
    ++counts.matches;
    if (has_ended && request_.order() >= SummariesRequest::LOST) figures = measure(job, view);
    add_match(order_number(request_.order(), job, figures), id);
  }

  JobFigures measure(const Job& job, const JobsView& view) {
    spend(kMeasureWork);
    return measure_job(job, view.now, view.compat);
  }

  const SummariesRequest request_;
  const Of of_;
  std::string next_;  ///< the first id that was not visited yet
};

class FirstPageScan final : public SummaryScan {
 public:
  FirstPageScan(const SummariesRequest& request, Of of)
      : SummaryScan(request, of), page(std::nullopt, request.limit(), request.reverse()) {}

  PageSelection page;

 private:
  void add_match(int64_t number, std::string_view id) override { page.offer(number, id); }
};

class LaterPagesScan final : public SummaryScan {
 public:
  explicit LaterPagesScan(const SummariesRequest& request) : SummaryScan(request, Of::kAll) {}

  [[nodiscard]] size_t rows() const override { return sorted_.size(); }
  [[nodiscard]] PageSelection page_after(const Position& after, uint32_t limit, bool reverse) const {
    PageSelection page(after, limit, reverse);
    const auto offer = [&](auto it, const auto& end) {
      for (uint32_t i = 0; i <= page_rows(limit) && it != end; ++i, ++it) page.offer(it->first, it->second);
    };
    if (reverse)
      offer(std::reverse_iterator(sorted_.lower_bound({after.number, after.name})), sorted_.rend());
    else
      offer(sorted_.upper_bound({after.number, after.name}), sorted_.end());
    return page;
  }

 private:
  void add_match(int64_t number, std::string_view id) override {
    spend(kSortWork);
    sorted_.emplace_hint(sorted_.end(), number, id);
  }

  std::set<std::pair<int64_t, std::string>> sorted_;
};

std::string verdict_on_jobs(const v1::JobSummariesResponse& counts, uint32_t queued, bool is_search) {
  if (const uint32_t jobs = counts.attention(); jobs != 0)
    return count_text(jobs, "job") + (jobs == 1 ? " needs" : " need") + " attention.";
  if (const uint32_t jobs = counts.healthy() - queued; jobs != 0)
    return count_text(jobs, "job") + (jobs == 1 ? " runs" : " run") + " without trouble.";
  if (queued != 0)
    return "No job runs; " + std::to_string(queued) + (queued == 1 ? " is" : " are") + " queued.";
  if (const uint32_t jobs = counts.ended(); jobs != 0)
    return "No job runs; " + std::to_string(jobs) + (jobs == 1 ? " has" : " have") + " ended.";
  return is_search ? "No job matches the search." : "There are no jobs.";
}

void add_job_counts(const JobCounts& unfinished, const JobCounts& ended, v1::JobSummariesResponse& out) {
  out.set_matches(unfinished.matches + ended.matches);
  out.set_attention(unfinished.attention + ended.attention);
  out.set_just_failed(ended.attention);
  out.set_healthy(unfinished.jobs - unfinished.attention);
  out.set_ended(ended.jobs);
  for (size_t state = 0; state < ended.by_state.size(); ++state) {
    const uint32_t jobs = unfinished.by_state.at(state) + ended.by_state.at(state);
    if (jobs == 0) continue;
    v1::JobSummariesResponse::StateCount& count = *out.add_states();
    count.set_state(static_cast<v1::JobState>(state));
    count.set_jobs(jobs);
  }
}

SlicedAnswer answer_with_page(const SummariesRequest& request, const PageSelection& page,
                              const JobCounts& unfinished, const JobCounts& ended,
                              const ScanContext& context) {
  const JobsView& view = context.view();
  std::set<const Job*> listed;  // A job that was launched again between two scans is in both.
  v1::JobSummariesResponse response;
  response.set_next_page(page.fill(*response.mutable_jobs(), [&](const PageSelection::Row& row) {
    const Job* job = view.jobs.find(row.position.name);
    if (job == nullptr || !view.may_read(row.position.name) || !listed.insert(job).second)
      return std::optional<v1::JobSummary>();
    return std::optional(summarize_job(*job, measure_job(*job, view.now, view.compat), view.is_stale));
  }));
  add_job_counts(unfinished, ended, response);
  response.set_verdict(
      verdict_on_jobs(response, unfinished.by_state.at(v1::JOB_QUEUED), !request.search().empty()));
  if (view.is_stale) response.set_verdict("The cluster has no leader, so the state of the jobs is unknown.");
  return sliced_answer(response, context);
}

std::string summaries_key(const SummariesRequest& request, const JobsView& view) {
  return view.rights + (view.is_stale ? '\1' : '\0') + request.SerializeAsString();
}

SlicedAnswer answer_first_page(const SummariesRequest& request, ScanContext& context) {
  const JobsView& view = context.view();
  context.begin_list();
  const std::string key = summaries_key(request, view);
  const int64_t minute = view.jobs.count(v1::JOB_FAILED) == 0 ? 0 : just_failed_since_us(view.now);
  const uint64_t ended_version = view.jobs.ended_changes() + static_cast<uint64_t>(minute);
  const auto* ended = context.scan<FirstPageScan>("ended " + key, ended_version, kSummariesAgeMax, request,
                                                  SummaryScan::Of::kEnded);
  if (ended == nullptr) return needs_another_slice();
  const auto* unfinished =
      context.scan<FirstPageScan>("unfinished " + key, view.jobs.state_changes(), kSummariesAgeMax, request,
                                  SummaryScan::Of::kUnfinished);
  if (unfinished == nullptr) return needs_another_slice();
  PageSelection page = unfinished->page;
  for (const PageSelection::Row& row : ended->page.rows()) page.offer(row.position.number, row.position.name);
  return answer_with_page(request, page, unfinished->unfinished, ended->ended, context);
}

SlicedAnswer answer_later_page(const SummariesRequest& request, const Position& after, ScanContext& context) {
  SummariesRequest list = request;
  list.clear_page();
  list.clear_limit();
  list.clear_reverse();
  const auto* scan = context.scan<LaterPagesScan>("sorted " + summaries_key(list, context.view()),
                                                  context.listed_version(), kSummariesAgeMax, list);
  if (scan == nullptr) return needs_another_slice();
  return answer_with_page(request, scan->page_after(after, request.limit(), request.reverse()),
                          scan->unfinished, scan->ended, context);
}

}  // namespace

SlicedAnswer answer_call(const v1::JobSummariesRequest& request, ScanContext& context) {
  if (!SummariesRequest::Group_IsValid(request.group()) || !SummariesRequest::Order_IsValid(request.order()))
    return Status::invalid_argument(
        "group or order: this release does not know the value; see job_status.proto");
  if (request.states_size() > v1::JobState_ARRAYSIZE)
    return Status::invalid_argument("states: there are more than a job has; name each state once");
  const auto after = Position::of_token(request.page());
  if (!after.is_ok()) return after.status();
  return *after ? answer_later_page(request, **after, context) : answer_first_page(request, context);
}

}  // namespace rallypoint::rendezvous
