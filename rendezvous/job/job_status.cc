// The dispatch of JobStatus, and the calls that need no scan.
#include "rendezvous/job/job_status.h"

#include <algorithm>

#include "rendezvous/dispatch.h"
#include "rendezvous/job/job_page.h"
#include "rendezvous/job/job_summary.h"
#include "rendezvous/job/job_troubles.h"
#include "rendezvous/job_words.h"
#include "rendezvous/run/run.h"

namespace rallypoint::rendezvous {
namespace {

constexpr int kListedNamesMax = 16;
constexpr size_t kListedNameBytesMax = 128;
constexpr size_t kDetailDataBytesMax = 4096;
constexpr size_t kParamPreviewBytes = 256;
/// Of the stacks in an answer, as JSON.
constexpr size_t kDiagnosisBytesMax = 40'000;
/// Of search texts, page tokens and the like together. A longer request is a mistake.
constexpr size_t kStatusRequestBytesMax = 16 << 10;
/// Finding the missing ranks of a barrier takes up to one lookup per rank. Beyond this, an answer omits them.
constexpr uint32_t kRankLookupsMax = 4096;

void copy_first_names(const google::protobuf::RepeatedPtrField<std::string>& names,
                      google::protobuf::RepeatedPtrField<std::string>& out) {
  for (int i = 0; i < std::min(names.size(), kListedNamesMax); ++i)
    out.Add(shortened(names[i], kListedNameBytesMax));
}

v1::RoundRecord shown_round(const JobRounds::Round& round, const Lost& cost) {
  v1::RoundRecord record = round.record;
  record.clear_tally();
  if (record.has_slow_rank()) *record.mutable_slow_rank() = shown_slow_rank(round.record);
  if (record.ended_us() != 0 || cost.total_us() != 0) *record.mutable_cost() = cost.message();
  if (round.changes.in_count() + round.changes.out_count() == 0) return record;
  v1::RoundNodes& changes = *record.mutable_changes();
  changes.set_in_count(round.changes.in_count());
  changes.set_out_count(round.changes.out_count());
  copy_first_names(round.changes.nodes_in(), *changes.mutable_nodes_in());
  copy_first_names(round.changes.nodes_out(), *changes.mutable_nodes_out());
  return record;
}

void add_last_restart(const Job& job, const JobFigures& figures, v1::JobDetailResponse& response) {
  if (!figures.has_account) return;
  const auto& rounds = job.rounds().all();
  size_t index = rounds.size() - 1;
  const v1::RoundRecord& newest = rounds[index].record;
  if (newest.end() == v1::RoundRecord::NOT_ENDED || newest.end() >= v1::RoundRecord::FINISHED) {
    if (newest.restarts() == 0 || index == 0) return;
    --index;
  }
  *response.mutable_last_restart() = shown_round(rounds[index], job.rounds().costs(figures.present)[index]);
}

/// False if an exception or a lost node explains why the workers stood still, or if they have gone on.
bool has_ended_in_hang(const v1::RoundRecord& round, const v1::Diagnosis& hang) {
  if (round.has_verdict()) return round.verdict().kind() != v1::Verdict::FAILED;
  if (round.end() == v1::RoundRecord::NODE_LOST) return has_heard_all(hang);
  return round.end() == v1::RoundRecord::NODE_LEFT || round.end() == v1::RoundRecord::CLOSED;
}

/// The diagnosis of that round; with 0, the newest one of the launch.
const v1::Diagnosis* find_diagnosis(const Job& job, uint64_t round, const JobFigures& figures) {
  if (job.suspicion() != nullptr && (round == 0 || round == job.row().round())) return job.suspicion();
  if (round == 0 && !figures.has_account) return nullptr;
  const auto& records = job.rounds().all();
  for (auto kept = job.diagnoses().rbegin(); kept != job.diagnoses().rend(); ++kept) {
    if (round != 0 ? kept->round() != round : kept->round() + figures.restarts < job.row().round()) continue;
    const auto record =
        std::ranges::find(records, kept->round(), [](const auto& r) { return r.record.round(); });
    if (record != records.end() && has_ended_in_hang(record->record, *kept)) return &*kept;
  }
  return nullptr;
}

v1::Diagnosis shown_diagnosis(v1::Diagnosis diagnosis) {
  while (diagnosis.stacks_size() > 1 && json_bytes_bound(diagnosis) > kDiagnosisBytesMax) {
    diagnosis.mutable_stacks()->RemoveLast();
    diagnosis.set_stacks_left_out(diagnosis.stacks_left_out() + 1);
  }
  return diagnosis;
}

SlicedAnswer answer_call(const v1::JobDetailRequest& request, const Job& job, ScanContext& context) {
  const JobFigures figures = measure_job(job, context.view().now, context.view().compat);
  v1::JobDetailResponse response;
  *response.mutable_summary() = summarize_job(job, figures, context.view().is_stale);
  response.set_verdict(verdict_on(response.summary()));
  if (const Run* run = job.run()) {
    *response.mutable_config() = run->row().config();
    response.set_failures(run->row().failures());
    response.set_max_rounds_without_step(run->row().max_rounds_without_step());
    response.set_differences(run->compare_facts().text());
  }
  response.set_data(shortened(job.row().data(), kDetailDataBytesMax));
  response.set_events(job.row().events());
  response.set_open_barriers(static_cast<uint32_t>(job.barriers().open().size()));
  response.set_params(static_cast<uint32_t>(std::ranges::count_if(
      job.params_by_name(), [](const auto& named) { return !named.second->erased(); })));
  add_last_restart(job, figures, response);
  if (const v1::Diagnosis* diagnosis = find_diagnosis(job, request.diagnosis_round(), figures))
    *response.mutable_diagnosis() = shown_diagnosis(*diagnosis);
  return sliced_answer(response, context);
}

std::string missing_rounds_note(const Job& job) {
  const auto& rounds = job.rounds().all();
  const uint64_t missing = rounds.empty() ? job.row().round() : rounds.front().record.round() - 1;
  if (missing == 0) return {};
  return (missing == 1 ? "Round 1 has" : "Rounds 1 to " + std::to_string(missing) + " have") +
         " no record. Records need cluster version 5, and a job keeps at most " +
         std::to_string(JobRounds::kRecordsMax) + ".";
}

SlicedAnswer answer_call(const v1::JobRoundsRequest& request, const Job& job, ScanContext& context) {
  auto after = Position::of_token(request.page());
  if (!after.is_ok()) return after.status();
  const auto& rounds = job.rounds().all();
  const std::vector<Lost> costs = job.rounds().costs(measure_job(job, context.view().now).present);
  PageSelection page(std::move(*after), request.limit(), /*reverse=*/true);
  for (size_t i = rounds.size(); i-- > 0;) page.offer(static_cast<int64_t>(rounds[i].record.round()), {}, i);
  v1::JobRoundsResponse response;
  response.set_next_page(page.fill(*response.mutable_rounds(), [&](const PageSelection::Row& row) {
    return std::optional(shown_round(rounds[row.index], costs[row.index]));
  }));
  response.set_note(missing_rounds_note(job));
  return sliced_answer(response, context);
}

/// Selects from a map that is ordered by name, without visiting more than a page of it.
template <class Map, class IsListed>
Result<PageSelection> select_by_name(const Map& map, std::string_view token, uint32_t limit,
                                     IsListed&& is_listed) {
  const auto after = Position::of_token(token);
  if (!after.is_ok()) return after.status();
  PageSelection page(std::nullopt, limit);
  uint32_t offered = 0;
  for (auto it = *after ? map.upper_bound((*after)->name) : map.begin();
       it != map.end() && offered <= page_rows(limit); ++it) {
    if (!is_listed(it->second)) continue;
    page.offer(0, it->first);
    ++offered;
  }
  return page;
}

/// The client libraries name a worker's party after its rank.
void add_missing_ranks(const JobBarriers::Barrier& barrier, uint32_t& lookups,
                       v1::JobBarriersResponse::OpenBarrier& shown) {
  const auto is_number = [](const std::string& name) {
    return name.find_first_not_of("0123456789") == std::string::npos;
  };
  if (!is_number(*barrier.parties.begin()) || !is_number(*barrier.parties.rbegin())) return;
  for (uint32_t rank = 0; rank < barrier.row.size() && lookups < kRankLookupsMax; ++rank, ++lookups) {
    if (!barrier.parties.contains(std::to_string(rank))) shown.add_missing_ranks(rank);
    if (shown.missing_ranks_size() == kListedNamesMax) return;
  }
}

SlicedAnswer answer_call(const v1::JobBarriersRequest& request, const Job& job, ScanContext& context) {
  const auto& open = job.barriers().open();
  const auto page = select_by_name(open, request.page(), request.limit(), [](const auto&) { return true; });
  if (!page.is_ok()) return page.status();
  const Run* run = job.run();
  const uint32_t world_size = run != nullptr && run->round() != nullptr ? run->round()->world_size() : 0;
  uint32_t lookups = 0;
  v1::JobBarriersResponse response;
  response.set_open(static_cast<uint32_t>(open.size()));
  response.set_next_page(page->fill(*response.mutable_barriers(), [&](const PageSelection::Row& row) {
    const JobBarriers::Barrier& barrier = *open.at(row.position.name);
    v1::JobBarriersResponse::OpenBarrier shown;
    shown.set_name(row.position.name);
    shown.set_size(barrier.row.size());
    shown.set_arrived(static_cast<uint32_t>(barrier.arrived()));
    shown.set_deadline_us(barrier.row.deadline_us());
    for (const std::string& party : barrier.parties) {
      if (shown.parties_size() == kListedNamesMax) break;
      shown.add_parties(shortened(party, kListedNameBytesMax));
    }
    if (barrier.row.size() == world_size) add_missing_ranks(barrier, lookups, shown);
    return std::optional(std::move(shown));
  }));
  return sliced_answer(response, context);
}

SlicedAnswer answer_call(const v1::JobParamsRequest& request, const Job& job, ScanContext& context) {
  const auto page = select_by_name(job.params_by_name(), request.page(), request.limit(),
                                   [](const auto& param) { return !param->erased(); });
  if (!page.is_ok()) return page.status();
  v1::JobParamsResponse response;
  response.set_next_page(page->fill(*response.mutable_params(), [&](const PageSelection::Row& row) {
    const v1::Param& param = *job.find_param(row.position.name);
    v1::JobParamsResponse::Preview preview;
    preview.set_name(param.name());
    preview.set_version(param.version());
    preview.set_value(param.value().substr(0, kParamPreviewBytes));
    preview.set_value_bytes(static_cast<uint32_t>(param.value().size()));
    return std::optional(std::move(preview));
  }));
  return sliced_answer(response, context);
}

template <class Request>
SlicedAnswer parse_and_answer(const std::string& bytes, ScanContext& context) {
  if (bytes.size() > kStatusRequestBytesMax)
    return Status::invalid_argument("the request has " + std::to_string(bytes.size()) + " bytes; at most " +
                                    std::to_string(kStatusRequestBytesMax) + " are allowed");
  Request request;
  if (!request.ParseFromString(bytes)) return Status::invalid_argument("malformed request");
  if constexpr (requires { request.job(); }) {
    v1::ShowRequest show;
    show.set_job(request.job());
    RALLY_RETURN_IF_ERROR(validate(show));
    const Job* job = context.view().jobs.find(request.job());
    if (job == nullptr) return JobBook::none(request.job()).status;
    return answer_call(request, *job, context);
  } else {
    return answer_call(request, context);
  }
}

}  // namespace

size_t JobStatusCall::bytes_held() const {
  constexpr size_t kScanRowBytes = 200;
  size_t rows = 0;
  for (const auto& scan : scans_) rows += scan->rows();
  return rows * kScanRowBytes;
}

SlicedAnswer JobStatusCall::step(const JobsView& view, JobScans& shared) {
  ScanContext context(view, shared, scans_);
  SlicedAnswer answer = Status::internal("this is no call of JobStatus");
  for_each_method([&]<class Row>(Row) {
    if constexpr (Row::kRow.handler == Handler::kJobStatus)
      if (kind_ == Row::kRow.kind) answer = parse_and_answer<typename Row::Request>(request_, context);
  });
  return answer;
}

}  // namespace rallypoint::rendezvous
