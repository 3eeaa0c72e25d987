#include "rendezvous/run/run_budget.h"

#include <algorithm>

#include "raft/base/server_bug.h"
#include "rendezvous/job_words.h"

namespace rallypoint::rendezvous {
namespace {

/// A round that runs for this long takes one failure back. It is longer than PyTorch's timeouts for
/// collectives (10 and 30 minutes), so that a job that hangs in every round still uses up its budget.
constexpr int64_t kRefillMs = 3'600'000;

/// `first` doubled with every failure after the first one, never more than `most`.
int64_t backoff_us(int64_t first_ms, int64_t most_ms, uint32_t failures) {
  int64_t ms = first_ms;
  for (uint32_t i = 1; i < failures && ms < most_ms; ++i) ms *= 2;
  return std::min(ms, most_ms) * 1000;
}

}  // namespace

void RunBudget::count_failure() {
  const v1::RunConfig& config = row_.config();
  row_.set_failures(row_.failures() + 1);
  row_.set_backoff_until_us(
      config.backoff_ms() == 0
          ? 0
          : context_.now_us() + backoff_us(config.backoff_ms(), config.backoff_max_ms(), row_.failures()));
}

void RunBudget::take_back_failure() {
  row_.set_failures(row_.failures() - 1);
  row_.clear_backoff_until_us();
  row_.clear_over_budget();
}

std::optional<std::string> RunBudget::charge_failure() {
  if (row_.failures() <= row_.config().restart_budget()) return std::nullopt;
  if (RALLY_SERVER_BUG(kBudgetOffByOne) && row_.failures() == row_.config().restart_budget() + 1)
    return std::nullopt;
  if (!context_.has(since::kProvisionalCauses)) return spent_text();
  row_.set_over_budget(true);  // see settle_budget()
  return std::nullopt;
}

std::optional<std::string> RunBudget::settle_budget() {
  if (row_.failures() <= row_.config().restart_budget()) row_.clear_over_budget();  // the budget was raised
  if (!row_.over_budget() || row_.cause_final_us() != 0) return std::nullopt;
  return spent_text();
}

void RunBudget::refill_budget() {
  if (!context_.has(since::kBudgetRefill) || row_.state() != v1::RUNNING) return;
  // The time that it takes to detect a hang is no evidence of a healthy round.
  if (row_.refill_us() == 0)
    row_.set_refill_us(context_.now_us() + (kRefillMs + row_.config().hang_ms()) * 1000);
  while (row_.failures() != 0 && row_.refill_us() <= context_.now_us()) {
    row_.set_failures(row_.failures() - 1);
    row_.set_refill_us(row_.refill_us() + kRefillMs * 1000);
  }
  if (row_.failures() == 0) row_.clear_refill_us();
}

void RunBudget::end_timers() {
  row_.clear_backoff_until_us();
  row_.clear_over_budget();
  row_.clear_refill_us();
}

void RunBudget::pause_until(int64_t until_us) {
  row_.set_backoff_until_us(std::max(row_.backoff_until_us(), until_us));
}

void RunBudget::clear_failures() {
  row_.clear_failures();
}

void RunBudget::note_failure(NodeRecord& record) {
  const v1::RunConfig& config = row_.config();
  roster_.edit(record, [&](v1::Member& row) {
    auto& failures = *row.mutable_failures_us();
    const int64_t from = context_.now_us() - config.flap_window_ms() * 1000;
    failures.erase(failures.begin(),
                   std::find_if(failures.begin(), failures.end(), [&](int64_t at) { return at > from; }));
    // Only the newest flap_failures are kept.
    if (failures.size() >= static_cast<int>(config.flap_failures()))
      failures.erase(failures.begin(),
                     failures.begin() + 1 + failures.size() - static_cast<int>(config.flap_failures()));
    failures.Add(context_.now_us());
    if (config.cool_down_ms() != 0 && failures.size() >= static_cast<int>(config.flap_failures()))
      row.set_excluded_until_us(context_.now_us() + config.cool_down_ms() * 1000);
  });
}

void RunBudget::revoke_failure(NodeRecord& record) {
  roster_.edit(record, [&](v1::Member& row) {
    if (row.failures_us_size() != 0) row.mutable_failures_us()->RemoveLast();
    if (row.failures_us_size() < static_cast<int>(row_.config().flap_failures()))
      row.clear_excluded_until_us();
  });
}

void RunBudget::set_step_limit(const v1::JoinRequest& request) {
  if (context_.has(since::kRoundsWithoutStep))
    row_.set_max_rounds_without_step(std::min(request.max_rounds_without_step(), 100U));
}

std::optional<std::string> RunBudget::check_step_limit() const {
  const uint32_t limit = row_.max_rounds_without_step();
  if (limit == 0 || context_.world().count_rounds_without_step(row_.id()) < limit) return std::nullopt;
  return count_text(limit, "round") + (limit == 1 ? "" : " in a row") +
         " made no new step (max_rounds_without_step); the last failure: " + row_.cause();
}

void RunBudget::drop_refill_and_excess() {
  row_.clear_over_budget();
  row_.clear_refill_us();
}

bool RunBudget::drop_step_limit() {
  const bool had_limit = row_.max_rounds_without_step() != 0;
  row_.clear_max_rounds_without_step();
  return had_limit;
}

std::string RunBudget::spent_text() const {
  const std::string budget = std::to_string(row_.config().restart_budget());
  const std::string text = !context_.has(since::kPlainTexts)
                               ? "the restart budget of " + budget + " is spent; at last: "
                               : "the job has used up restart_budget=" + budget + "; the last failure: ";
  return text + row_.cause();
}

}  // namespace rallypoint::rendezvous
